// Makes elements. Text becomes text nodes and attributes alone, so that nothing a sensor says can become markup.

const SVG = 'http://www.w3.org/2000/svg';
const DRAWN = new Set(['svg', 'path', 'circle', 'text', 'title', 'g', 'svg:a']);

/** An element with these attributes and children; those that are null or false are left out. */
export function make(tag, attributes = {}, ...children) {
  const element = DRAWN.has(tag) ? document.createElementNS(SVG, tag.replace('svg:', '')) : document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (value != null && value !== false) element.setAttribute(name, value === true ? '' : value);
  }
  element.append(...children.flat(Infinity).filter(child => child != null && child !== false));
  return element;
}

/** A sensor's name, which may wrap after each of its parts. */
export const breakable = name => name.split(/(?<=[/:_])/).map(part => [part, make('wbr')]);

/** Gives `element` these children, and keeps those that are the same: focus, selection and scrolling survive. */
export function show(element, ...children) {
  const [fresh, focused] = [document.createElement('div'), document.activeElement];
  fresh.append(...children.flat(Infinity).filter(child => child != null && child !== false));
  adopt(element, fresh);
  // An element that has moved has lost the focus.
  if (focused?.isConnected && focused !== document.activeElement) focused.focus({ preventScroll: true });
}

const identity = node => (node.dataset?.key == null ? null : `${node.nodeName} ${node.dataset.key}`);

/** A child with a key is found wherever it stands, and any other by its place. */
function adopt(old, fresh) {
  const after = [...fresh.childNodes];
  const wanted = new Set(after.map(identity));
  const keyed = new Map();
  for (const child of [...old.childNodes].filter(identity)) {
    if (wanted.has(identity(child)) && !keyed.has(identity(child))) keyed.set(identity(child), child);
    else child.remove();
  }

  let next = old.firstChild;
  for (const child of after) {
    const key = identity(child);
    const unkeyed = !key && next && !identity(next) ? next : null;
    if (unkeyed && unkeyed.nodeName !== child.nodeName) {
      next = unkeyed.nextSibling;
      unkeyed.replaceWith(child);
      continue;
    }

    const present = unkeyed ?? keyed.get(key);
    keyed.delete(key);
    if (present && present === next) next = next.nextSibling;
    else old.insertBefore(present ?? child, next);
    if (present) update(present, child);
  }
  while (old.childNodes.length > after.length) old.lastChild.remove();
}

function update(old, fresh) {
  if (old.nodeType === Node.TEXT_NODE) {
    if (old.data !== fresh.data) old.data = fresh.data;
    return;
  }
  // Setting the value of a field would disturb whoever is typing in it, so that needs a new value.
  const isTyping = old === document.activeElement && old.getAttribute('value') === fresh.getAttribute('value');
  const chosen = old.nodeName === 'SELECT' && fresh.querySelector('[selected]')?.value;
  copyAttributes(old, fresh);
  // A chart draws its own children.
  if (fresh.spec) old.update(fresh.spec);
  else adopt(old, fresh);

  // Attributes only give the first state of a field. A list also changes its choice when options are moved.
  const value = old.nodeName === 'INPUT' && !isTyping ? fresh.getAttribute('value') : chosen;
  if (typeof value === 'string' && old.value !== value) old.value = value;
  if (old.type === 'checkbox') old.checked = fresh.hasAttribute('checked');
}

function copyAttributes(old, fresh) {
  for (const { name, value } of fresh.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  for (const name of old.getAttributeNames()) {
    // Whoever reads opens and closes details.
    if (!fresh.hasAttribute(name) && name !== 'open') old.removeAttribute(name);
  }
}
