// Buttons that change something, and their outcome. An error stays until it is dismissed or its action succeeds.

/** @import { Action } from './types.js' */
import { refusal } from './ask.js';
import { make, show } from './dom.js';

const TIMEOUT_MS = 60e3;
const SUCCESS_SHOWN_MS = 8000;

/** @type {Map<string, { level: string, text: string, retry?: Action }>} */
const notices = new Map();
/** The requests that wait for their answer. */
const pending = new Set();
/**
 * The last successful answer from each path.
 * @type {Map<string, unknown>}
 */
export const answers = new Map();
/** Kept until the page is closed or reloaded. */
let token = '';
/** @type {{ button: HTMLButtonElement, request: string } | null} */
let lastSubmit = null;

/** @type {(label: string, action: Action, attributes?: object) => Element} */
export const button = (label, action, attributes) => make('button', { type: 'button', 'data-action': JSON.stringify(action), ...attributes }, label);

function draw() {
  show(document.getElementById('notices'), [...notices].map(([key, { level, text, retry }]) =>
    make('div', { class: `notice ${level}`, 'data-key': key }, make('p', {}, text),
      make('button', { 'data-dismiss': key }, 'Dismiss'),
      retry && make('form', {}, make('input', { name: 'token', type: 'password', autocomplete: 'off', required: true, placeholder: 'sctl_…', 'aria-label': 'Token' }),
        button('Try again', { ...retry, question: undefined }, { type: 'submit' })))));
}

/** @type {(key: string, level: string, text: string, retry?: Action) => void} */
export function notify(key, level, text, retry) {
  const notice = { level, text, retry };
  for (const [other, { level }] of notices) if (level === 'good') notices.delete(other);
  notices.set(key, notice);
  draw();
  if (level === 'good') setTimeout(() => notices.get(key) === notice && dismiss(key), SUCCESS_SHOWN_MS);
}

/** @param {string} key */
function dismiss(key) {
  notices.delete(key);
  draw();
}

/** @type {(action: Action, key: string) => Promise<void>} */
async function send(action, key) {
  const { method, path, body, done, failed, next, help = 'It needs a token from “sensorctl token admin”.' } = action;
  const { hash } = location;
  const headers = { 'content-type': 'application/json', ...(token && { authorization: `Bearer ${encodeURI(token)}` }) };
  const answer = await fetch(path, { method, headers, body: JSON.stringify(body), signal: AbortSignal.timeout(TIMEOUT_MS) });
  if (!answer.ok) {
    const { message, hint } = await refusal(answer);
    const isDenied = answer.status === 401 || (token && [403, 429].includes(answer.status));
    if (!isDenied) return notify(key, 'bad', `${failed}: ${message.replace(/^rules:\d+: /gm, '')}${hint ? ` (${hint})` : ''}`);
    const text = `${failed}${token && `: ${message}`}. ${help}`;
    token = '';
    return isSecureContext ? notify(key, 'bad', text, action) : notify(key, 'bad', `${text} Open this page with https to enter a token.`);
  }
  /** @type {{ warnings?: string[], tests?: { gateway: string, failed: string | null }[] }} */
  const result = await answer.json();
  answers.set(path, result);
  const { warnings = [], tests = [] } = result;
  const failures = tests.filter(test => test.failed).map(test => `${test.gateway}: ${test.failed}`);
  if (failures.length) notify(key, 'bad', `${failed}: ${failures.join('; ')}`);
  else if (warnings.length) notify(key, 'warn', `${done} Note: ${warnings.join('; ')}`);
  else notify(key, 'good', done);
  if (next && location.hash === hash) location.hash = next;
}

/** @param {() => void} refresh called after each action */
export function listenToActions(refresh) {
  document.addEventListener('click', async ({ target }) => {
    if (!(target instanceof HTMLButtonElement)) return;
    if (target.dataset.dismiss) return dismiss(target.dataset.dismiss);
    // The form may have been edited since it was refused.
    const source = target.form?.token && lastSubmit?.button.isConnected && lastSubmit.request === target.dataset.action ? lastSubmit.button : target;
    const request = source.dataset.action;
    if (!request || pending.has(request) || (target.type === 'submit' && !target.form?.reportValidity())) return;
    /** @type {Action} */
    const action = JSON.parse(request);
    if (action.question && !confirm(action.question)) return;
    token = /** @type {HTMLInputElement | null} */ (document.querySelector('[name=token]:valid'))?.value.trim() ?? token;
    lastSubmit = source.closest('main form') ? { button: source, request } : null;
    target.closest('.menu')?.removeAttribute('open');
    const key = `${action.path} ${action.failed}`;
    pending.add(request);
    notify(key, 'soft', 'Waiting for the gateway…');
    await send(action, key).catch(() => notify(key, 'bad', 'The gateway does not answer. It may have made the change.'));
    pending.delete(request);
    refresh();
  });
}
