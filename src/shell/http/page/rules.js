// Saves a room or an alarm among the rules that the cluster agrees on.

import { refusal } from './ask.js';
import { make } from './dom.js';

/**
 * What has come of the last change, and at which address of the page it was made.
 * @type {{ hash: string, text: string, isRefused: boolean } | null}
 */
let last = null;

/**
 * A button that sends a change to `PATCH /v1/rules`, and what has come of it.
 * @param {string} label
 * @param {{ table: string, keys: object, create?: boolean } | null} change Null until enough is typed.
 */
export function saveButton(label, change) {
  const outcome = last?.hash === location.hash ? last : null;
  return make('p', {}, make('button', { type: 'button', 'data-save': change && JSON.stringify(change), disabled: !change }, label), ' ',
    make('span', { 'aria-live': 'polite', class: outcome?.isRefused ? 'bad' : 'soft' }, outcome?.text));
}

/** @param {string} body The change of a button. */
export async function save(body) {
  const { hash } = location;
  try {
    const answer = await fetch('v1/rules', { method: 'PATCH', headers: { 'content-type': 'application/json' }, body });
    const isRefused = !answer.ok;
    last = { hash, isRefused, text: isRefused ? `Not saved: ${(await refusal(answer)).message}` : `Saved as rules ${(await answer.json()).number}.` };
  } catch {
    last = { hash, isRefused: true, text: 'The gateway does not answer. It may have saved the change.' };
  }
}

/** A form that makes a room of some channels. */
export function newRoom() {
  /** @param {string} id */
  const typed = id => /** @type {HTMLInputElement | null} */ (document.getElementById(id))?.value.trim() ?? '';
  const [name, channels] = [typed('room-name'), typed('room-channels').split(',').map(text => text.trim()).filter(Boolean)];
  return make('details', {}, make('summary', {}, 'Make a room'), make('form', { class: 'try' },
    make('p', { class: 'fields' }, make('label', {}, 'Name ', make('input', { id: 'room-name', placeholder: 'cold-store' })), ' ',
      make('label', {}, 'Sensors ', make('input', { id: 'room-channels', placeholder: 'cold/*/temp, probe/temp' }))),
    saveButton('Save the room', name && channels.length > 0 ? { table: 'fusion.group', keys: { name, channels }, create: true } : null)));
}
