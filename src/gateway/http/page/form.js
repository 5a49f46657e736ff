// Form fields. What was typed outlasts redrawing, until the address changes, or a field that names it in `data-resets`.

import { make } from './dom.js';

/** @type {Record<string, string>} */
let edits = {};

/** @type {(initial: Record<string, unknown>) => Record<string, string>} */
export const draft = initial => ({ ...Object.fromEntries(Object.entries(initial).map(([name, value]) => [name, String(value ?? '')])), ...edits });

/** @param {string} name */
export const isEdited = name => Object.hasOwn(edits, name);

/** @type {(label: string, name: string, values: Record<string, string>, attributes?: object) => Element} */
export const field = (label, name, values, attributes) =>
  make('label', { 'data-key': name }, label, make('input', { name, value: values[name] ?? '', autocomplete: 'off', autocapitalize: 'none', ...attributes }));

/** @type {(label: string, name: string, values: Record<string, string>, options: string[][], attributes?: object) => Element} */
export const choice = (label, name, values, options, attributes) => make('label', { 'data-key': name }, label,
  make('select', { name, ...attributes }, options.map(([value, text = value]) => make('option', { value, selected: value === (values[name] ?? ''), 'data-key': value }, text))));

/**
 * The attributes of a field for a number with a decimal point or comma. Some browsers drop the comma in a field of the type `number`.
 * `1,000` could be either, and is refused.
 */
export const NUMERIC = { pattern: String.raw`\s*(?![+\-−]?[1-9]\d{0,2},\d{3}\s*$)[+\-−]?(\d+[.,]?\d*|[.,]\d+)([eE][+\-]?\d{1,2})?\s*`, title: 'A number such as -2.5, without thousands separators' };

/** @type {(text?: string) => number | null} */
export const parseNumber = (text = '') => (new RegExp(`^${NUMERIC.pattern}$`).test(text) ? Number(text.replace(',', '.').replace('−', '-')) : null);

/** @param {() => void} draw */
export function listenToForms(draw) {
  addEventListener('hashchange', () => (edits = {}));
  document.addEventListener('input', ({ target }) => {
    if (!(target instanceof HTMLInputElement || target instanceof HTMLSelectElement) || !target.closest('.editor')) return;
    edits[target.name] = target.matches('[type=checkbox]:not(:checked)') ? '' : target.value;
    for (const name of target.dataset.resets?.split(' ') ?? []) delete edits[name];
    draw();
  });
}
