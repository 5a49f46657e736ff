// Form fields. What was typed outlasts redrawing, until the address changes.

import { make } from './dom.js';

/** @type {Record<string, string>} */
let edits = {};

/** @type {(initial: Record<string, unknown>) => Record<string, string>} */
export const draft = initial => ({ ...Object.fromEntries(Object.entries(initial).map(([name, value]) => [name, String(value ?? '')])), ...edits });

/** @type {(label: string, name: string, values: Record<string, string>, attributes?: object) => Element} */
export const field = (label, name, values, attributes) =>
  make('label', { 'data-key': name }, label, make('input', { name, value: values[name] ?? '', autocomplete: 'off', autocapitalize: 'none', ...attributes }));

/** @type {(label: string, name: string, values: Record<string, string>, options: string[][]) => Element} */
export const choice = (label, name, values, options) => make('label', { 'data-key': name }, label,
  make('select', { name }, options.map(([value, text = value]) => make('option', { value, selected: value === values[name], 'data-key': value }, text))));

/** @param {() => void} draw */
export function listenToForms(draw) {
  addEventListener('hashchange', () => (edits = {}));
  document.addEventListener('input', ({ target }) => {
    if (!(target instanceof HTMLInputElement || target instanceof HTMLSelectElement) || !target.closest('.editor')) return;
    edits[target.name] = target.matches('[type=checkbox]:not(:checked)') ? '' : target.value;
    draw();
  });
}
