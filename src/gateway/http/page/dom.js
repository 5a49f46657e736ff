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
  const fresh = document.createElement('div');
  fresh.append(...children.flat(Infinity).filter(child => child != null && child !== false));
  adopt(element, fresh);
}

function adopt(old, fresh) {
  const [before, after] = [[...old.childNodes], [...fresh.childNodes]];
  after.forEach((child, place) => {
    const present = before[place];
    if (!present) old.append(child);
    else if (!isSame(present, child)) present.replaceWith(child);
    else if (present.nodeType === Node.TEXT_NODE) {
      if (present.data !== child.data) present.data = child.data;
    } else {
      copyAttributes(present, child);
      // A chart draws its own children.
      if (child.spec) present.update(child.spec);
      else adopt(present, child);
    }
  });
  before.slice(after.length).forEach(child => child.remove());
}

function isSame(a, b) {
  return a.nodeName === b.nodeName && a.dataset?.key === b.dataset?.key;
}

function copyAttributes(old, fresh) {
  for (const { name, value } of fresh.attributes) {
    // Setting the value of a field would disturb whoever is typing in it.
    if (name === 'value' && old === document.activeElement) continue;
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
    if (name === 'value' && old.value !== value) old.value = value;
  }
  for (const name of old.getAttributeNames()) {
    // Whoever reads opens and closes details.
    if (!fresh.hasAttribute(name) && name !== 'open') old.removeAttribute(name);
  }
}
