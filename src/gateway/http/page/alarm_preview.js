// What the gateway says that an alarm would watch. It is asked when the choice in the form changes.

/** @import { AlarmPreview, Overview } from './types.js' */
import { ask } from './ask.js';
import { make } from './dom.js';
import { regionNames } from './names.js';
import { list, number, sentence, unit } from './words.js';

/** @typedef {{ query: string, answer?: AlarmPreview, error?: Error }} Preview */

const TYPING_PAUSE_MS = 200;
/** The gateway waits for regions that do not answer. */
const PATIENCE_MS = 20e3;

/** @type {Preview} */
let latest = { query: '' };
addEventListener('hashchange', () => (latest = { query: '' }));

/** @type {(keys: Record<string, unknown>, redraw: () => void) => Preview} */
export function askPreview(keys, redraw) {
  const query = String(new URLSearchParams(Object.entries(keys).filter(([name, value]) => value || name === 'unit').map(([name, value]) => [name, String(value)])));
  if (latest.query === query) return latest;

  const own = (latest = { query });
  setTimeout(async () => {
    if (latest !== own) return;
    Object.assign(own, await ask(`v1/rules/preview?${query}`, PATIENCE_MS).then(answer => ({ answer }), error => ({ error })));
    redraw();
  }, TYPING_PAUSE_MS);
  return own;
}

/** @type {(preview: Preview, overview: Overview) => string[]} */
function doubts({ answer, error }, overview) {
  if (!answer) return error ? [`What it watches is not known: ${error.message}.`] : [];
  const { count, silent, has_mixed_units: hasMixedUnits } = answer;
  return [
    count === 0 && 'It watches nothing now.',
    silent.length > 0 && `No answer from ${regionNames(silent, overview)}: the alarm arrives there when the link is back.`,
    hasMixedUnits && 'Without a unit, the limit applies to values of different kinds.',
  ].filter(text => typeof text === 'string');
}

/** @type {(preview: Preview, overview: Overview) => string | undefined} */
export function questionOf(preview, overview) {
  const all = doubts(preview, overview);
  return all.length ? `${all.join(' ')} Save it anyway?` : undefined;
}

/** @type {(preview: Preview, overview: Overview) => unknown} */
export function previewText(preview, overview) {
  if (!preview.answer && !preview.error) return 'Asking what it watches…';
  const { count = 0, first = [], refusal } = preview.answer ?? {};
  const named = first.map(one => (one.value == null ? one.name : `${one.name} (now ${number(one.value, one.sigma)}${unit(one)})`));
  const more = count > first.length ? [`${count - first.length} more`] : [];
  return [count > 0 && `Watches ${list([...named, ...more])}. `, make('span', { class: 'warn' }, doubts(preview, overview).join(' ')),
    refusal && make('b', { class: 'bad' }, ` ${sentence(refusal)}.`)];
}
