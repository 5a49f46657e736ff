// Saves a room or an alarm among the rules that the cluster agrees on.

import { refusal } from './ask.js';
import { make } from './dom.js';

/**
 * What has come of the last change, and at which address of the page it was made.
 * @type {{ hash: string, text: string, isRefused: boolean } | null}
 */
let last = null;
/** Whether the gateway has refused a change for lack of the role `admin`. The session of a browser may only read. */
let needsToken = false;

/** @param {string} id */
const typed = id => /** @type {HTMLInputElement | null} */ (document.getElementById(id))?.value.trim() ?? '';

/**
 * A button that sends a change to `PATCH /v1/rules`, and what has come of it.
 * @param {string} label
 * @param {{ table: string, keys: object, create?: boolean } | null} change Null until enough is typed.
 */
export function saveButton(label, change) {
  const outcome = last?.hash === location.hash ? last : null;
  return make('p', {}, make('button', { type: 'button', 'data-save': change && JSON.stringify(change), disabled: !change }, label), ' ',
    make('span', { 'aria-live': 'polite', class: outcome?.isRefused ? 'bad' : 'soft' }, outcome?.text), ' ',
    needsToken && isSecureContext && make('label', {}, 'Admin token ', make('input', { id: 'admin-token', type: 'password', autocomplete: 'off' })));
}

/** @param {string} body The change of a button. */
export async function save(body) {
  const { hash } = location;
  try {
    const token = typed('admin-token');
    const headers = { 'content-type': 'application/json', ...(token && { authorization: `Bearer ${encodeURI(token)}` }) };
    const answer = await fetch('v1/rules', { method: 'PATCH', headers, body });
    const [isRefused, isDenied] = [!answer.ok, [401, 403].includes(answer.status)];
    needsToken ||= isDenied;
    const why = async () => (isDenied && !token ? `it needs a token of “sensorctl token admin”${isSecureContext ? '' : ', and https'}.` : (await refusal(answer)).message);
    last = { hash, isRefused, text: isRefused ? `Not saved: ${await why()}` : `Saved as rules ${(await answer.json()).number}.` };
  } catch {
    last = { hash, isRefused: true, text: 'The gateway does not answer. It may have saved the change.' };
  }
}

/** A form that makes a room of some channels. */
export function newRoom() {
  const [name, channels] = [typed('room-name'), typed('room-channels').split(',').map(text => text.trim()).filter(Boolean)];
  return make('details', {}, make('summary', {}, 'Make a room'), make('form', { class: 'try' },
    make('p', { class: 'fields' }, make('label', {}, 'Name ', make('input', { id: 'room-name', placeholder: 'cold-store' })), ' ',
      make('label', {}, 'Sensors ', make('input', { id: 'room-channels', placeholder: 'cold/*/temp, probe/temp' }))),
    saveButton('Save the room', name && channels.length > 0 ? { table: 'fusion.group', keys: { name, channels }, create: true } : null)));
}
