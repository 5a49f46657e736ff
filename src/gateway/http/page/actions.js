// Buttons that change something, and their outcome. An error stays until it is dismissed or its action succeeds.

/** @import { Action, Overview, Silence } from './types.js' */
import { gatewayNow } from './age.js';
import { refusal } from './ask.js';
import { make, show } from './dom.js';
import { silenceSubject, withRegionLabels } from './names.js';
import { moment } from './words.js';

const TIMEOUT_MS = 60e3;
const SUCCESS_SHOWN_MS = 8000;

/** @type {Map<string, { level: string, text: string, retry?: Action, offer?: [string, Action] }>} */
const notices = new Map();
/** The requests that wait for their answer. */
const pending = new Set();
/**
 * The last successful answer from each path, with the time at which its request was `sent`.
 * @type {Map<string, unknown>}
 */
export const answers = new Map();
/** Kept until the page is closed or reloaded. */
let token = '';
/** @type {{ button: HTMLButtonElement, request: string } | null} */
let lastSubmit = null;
/** @type {() => Pick<Overview, 'regions'>} */
let known = () => ({ regions: [] });

/** @type {(label: string, action: Action, attributes?: object) => Element} */
export const button = (label, action, attributes) => make('button', { type: 'button', 'data-action': JSON.stringify(action), ...attributes }, label);

/** @type {(silence: Silence) => Action} */
export const endSilence = ({ id }) => ({ method: 'DELETE', path: `v1/silences/${id}`, done: 'The silence has ended.', failed: 'Not ended' });

/** @param {Action} action */
const noticeKey = ({ path, failed }) => `${path} ${failed}`;

function draw() {
  show(document.getElementById('notices'), [...notices].map(([key, { level, text, retry, offer }]) =>
    make('div', { class: `notice ${level}`, 'data-key': key }, make('p', {}, text),
      make('button', { 'data-dismiss': key }, 'Dismiss'),
      offer && make('div', { class: 'buttons' }, button(...offer)),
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

/** @type {(done: string, silence: Silence) => void} */
function warnOfSilence(done, silence) {
  const { from, until } = silence;
  const [alarm, ...rest] = silenceSubject(silence, known());
  const when = `${Date.parse(from) > gatewayNow() ? `from ${moment(from)} ` : ''}until ${moment(until)}`;
  const text = `${done} The silence of ${[`“${alarm}”`, ...rest].join(', ')} mutes it ${when}.`;
  const end = endSilence(silence);
  notices.set(noticeKey(end), { level: 'warn', text, offer: ['End the silence', end] });
  draw();
}

/**
 * An error about a file of rules, in the terms of the form.
 * @type {(message: string, action: Action) => string}
 */
const inFormTerms = (message, { fields = {} }) =>
  withRegionLabels(message.replace(/^rules:\d+: /gm, '').replace(/\b(?:alarm|fusion\.group)\.(\w+)/g, (key, name) => (fields[name] ? `“${fields[name]}”` : key)), known());

/** @type {(action: Action, key: string) => Promise<void>} */
async function send(action, key) {
  const { method, path, body, done = '', failed, then = [], next, keep, help = 'It needs a token from “sensorctl token admin”.' } = action;
  const { hash } = location;
  const headers = { 'content-type': 'application/json', ...(token && { authorization: `Bearer ${encodeURI(token)}` }) };
  const sent = gatewayNow();
  const answer = await fetch(path, { method, headers, body: JSON.stringify(body), signal: AbortSignal.timeout(TIMEOUT_MS) });
  if (!answer.ok) {
    const { message, hint } = await refusal(answer);
    const isDenied = answer.status === 401 || (token && [403, 429].includes(answer.status));
    if (!isDenied) return notify(key, 'bad', `${failed}: ${inFormTerms(message, action)}${hint ? ` (${hint})` : ''}`);
    // The gateway ignores what is not one of its tokens, since that may be meant for a proxy.
    const why = /^sctl_/i.test(token) ? message : 'this is not a token, which begins with “sctl_”';
    const text = `${failed}${token && `: ${why}`}. ${help}`;
    token = '';
    return isSecureContext ? notify(key, 'bad', text, action) : notify(key, 'bad', `${text} Open this page with https to enter a token.`);
  }
  /** @type {{ warnings?: string[], muted_by?: Silence[], tests?: { gateway: string, failed: string | null }[] }} */
  const result = await answer.json();
  answers.set(path, { ...result, ...keep, sent });
  for (const further of then) await send({ ...further, isQuiet: true }, noticeKey(further));
  const { warnings = [], muted_by: silences = [], tests = [] } = result;
  const failures = tests.filter(test => test.failed).map(test => `${test.gateway}: ${test.failed}`);
  if (failures.length) notify(key, 'bad', `${failed}: ${failures.join('; ')}`);
  else if (action.isQuiet) dismiss(key);
  else if (warnings.length) notify(key, 'warn', `${done} Note: ${withRegionLabels(warnings.join('; '), known())}`);
  else if (silences.length || !done) dismiss(key);
  else notify(key, 'good', done);
  for (const silence of silences) warnOfSilence(done, silence);
  if (next && location.hash === hash) location.hash = next;
}

/**
 * @param {() => void} refresh called after each action
 * @param {() => Pick<Overview, 'regions'>} overview gives the labels of regions
 */
export function listenToActions(refresh, overview) {
  known = overview;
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
    const key = noticeKey(action);
    pending.add(request);
    notify(key, 'soft', 'Waiting for the gateway…');
    await send(action, key).catch(() => notify(key, 'bad', 'The gateway does not answer. It may have made the change.'));
    pending.delete(request);
    refresh();
  });
}
