// Reads the rules in effect, and makes the buttons that save and delete one.

/** @import { Overview, Rule, RuleKeys, Rules } from './types.js' */
import { button } from './actions.js';
import { ask } from './ask.js';
import { make } from './dom.js';
import { regionNames } from './names.js';

/** @type {() => Promise<Rules>} */
export const askRules = () => ask('v1/rules/effective');

/**
 * The rules with what each alarm watches, which takes longer.
 * @type {() => Promise<Rules>}
 */
export const askWatched = () => ask('v1/rules/effective?watches=true');

/**
 * The keys that differ from those of the saved rule. Sending the others too could undo what somebody else has just changed.
 * @type {(keys: object, saved?: Record<string, unknown>) => object}
 */
export const changedKeys = (keys, saved = {}) => Object.fromEntries(Object.entries(keys).filter(([name, value]) => String(value ?? '') !== String(saved[name] ?? '')));

/** @type {(label: string, body: { table: string, keys: RuleKeys, create?: boolean }, options?: { next?: string, question?: string, disabled?: boolean, fields?: Record<string, string> }) => Element} */
export const saveButton = (label, body, { next, question, disabled, fields } = {}) =>
  button(label, { method: 'PATCH', path: 'v1/rules', body, next, question, fields, done: `Saved “${body.keys.name}”.`, failed: 'Not saved' }, { type: 'submit', class: 'primary', disabled });

/** @type {(table: string, rule: Rule<RuleKeys>, overview: Overview, consequence?: string) => Element | null} */
export function deleteButton(table, { keys: { name, regions }, agreed, in_file: isInFile }, overview, consequence = '') {
  if (!agreed) return null;
  const request = { method: 'PATCH', path: 'v1/rules', body: { table, keys: { name, regions }, remove: true } };
  const named = `“${name}”${regions ? ` in ${regionNames(regions, overview)}` : ''}`;
  if (isInFile) return button('Revert', { ...request, question: `Go back to ${named} as the gateways' files have it?`, done: `Reverted ${named}.`, failed: 'Not reverted' });
  return button('Delete', { ...request, question: `Delete ${named}? ${consequence}`, done: `Deleted ${named}.`, failed: 'Not deleted' });
}

/** @param {Rule<RuleKeys>} rule */
export function origin(rule) {
  if (rule.built_in) return make('small', {}, 'Built in. It watches each site that no other alarm watches.');
  return rule.in_file && make('small', {}, "From the gateways' configuration files. To delete it, remove it there.");
}
