// Readings of the past: summed up for a chart, or all of them as CSV.

import { ask } from './ask.js';
import { keyOf } from './place.js';
import { list } from './words.js';

/** @typedef {{ time: string, node: string, region: string, channel: string, value: number | null, unit: string | null, sigma: number | null, quality: string, note: string | null, summary?: string, count?: number, last?: number, min?: number, max?: number, interval_s?: number, kind?: string, kind_by_rule?: string }} Row */
/** @typedef {{ from: number, to: number }} Period */
/** @typedef {Record<string, string>} Selection a `pattern`, or a `room` and its `region` */

/** Most rows of a download. The browser holds all of them in memory. */
const ROWS_MAX = 500000;
/** @type {(keyof Row)[]} */
const COLUMNS = ['time', 'region', 'node', 'channel', 'value', 'unit', 'sigma', 'quality', 'note', 'interval_s', 'kind'];

/**
 * The parameters that select a sensor `NODE:CHANNEL`, or with a region a channel on all its gateways.
 * @type {(name: string, region?: string) => Selection}
 */
export const selectSensor = (name, region) => ({ pattern: (region ? `${region}/*:` : '') + name.replace(/[[\]*?]/g, '[$&]') });

/**
 * The readings of some sensors, the gateways that may have more and could not be asked, and whether estimates correct them.
 * @param {Selection} selection
 * @param {Period} period
 * @param {number} [step] milliseconds that each row sums up; single readings without it
 * @returns {Promise<{ rows: Row[], silent: string[], isPartial: boolean, isCalibrated: boolean }>}
 */
export async function askHistory(selection, { from, to }, step) {
  const query = { ...selection, until: new Date(to).toISOString(), ...(step && { every: `${step}ms` }) };
  /** @type {{ rows: Row[], silent: string[], isPartial: boolean, isCalibrated: boolean }} */
  const found = { rows: [], silent: [], isPartial: false, isCalibrated: false };
  for (let since = new Date(from).toISOString(); since;) {
    const page = await ask(`v1/history?${new URLSearchParams({ ...query, since })}`);
    // A chart shows what a counter reads, as the estimates beside it do.
    found.rows.push(...page.rows.map((/** @type {Row} */ row) => (row.summary === 'increase' ? { ...row, value: row.last ?? null } : row)));
    found.silent.push(...page.silent);
    found.isPartial ||= page.silent.length > 0;
    found.isCalibrated ||= page.calibrated != null;
    if (found.rows.length > ROWS_MAX) throw new Error('There are too many readings. Choose a shorter period, or run sensorctl get --since.');
    since = page.next;
  }
  return found;
}

/**
 * One value for each step of a period, null where no row has one.
 * @template {{ time: string }} T
 * @param {Period & { step: number }} grid
 * @param {T[]} rows
 * @param {(row: T) => number | null} read
 * @returns {(number | null)[]}
 */
export function onGrid({ from, to, step }, rows, read) {
  const values = Array(Math.ceil((to - from) / step)).fill(null);
  rows.forEach(row => (values[Math.floor((Date.parse(row.time) - from) / step)] = read(row)));
  return values;
}

/**
 * The lowest and the highest reading behind the means of each step.
 * @type {(grid: Period & { step: number }, rows: { time: string, summary?: string, min?: number, max?: number }[]) => Record<'min' | 'max', (number | null)[]>}
 */
export function extremes(grid, rows) {
  const means = rows.filter(row => row.min != null && (row.summary ?? 'mean') === 'mean');
  // Of several rows in a step, the last one counts.
  return {
    min: onGrid(grid, means.toSorted((a, b) => Number(b.min) - Number(a.min)), row => Number(row.min)),
    max: onGrid(grid, means.toSorted((a, b) => Number(a.max) - Number(b.max)), row => Number(row.max)),
  };
}

/**
 * A field of CSV. Text that a spreadsheet would take for a formula gets an apostrophe first.
 * @param {string | number | null | undefined} value
 */
function field(value) {
  if (typeof value !== 'string') return value ?? '';
  const text = /^[=+\-@\t\r]/.test(value) ? `'${value}` : value;
  return /[",;\r\n]/.test(text) ? `"${text.replaceAll('"', '""')}"` : text;
}

/** @param {{ rows: Row[] }[]} answers */
const sensorsIn = answers => new Set(answers.flatMap(answer => answer.rows.map(keyOf)));

/**
 * Lets the browser save all readings of these sensors as a file. Returns sentences about what may be missing in it.
 * @param {Selection[]} selections
 * @param {string[]} listed the sensors that a room lists
 * @param {Period} period
 */
export async function download(selections, listed, period) {
  // A room of another region may be made by a rule in the files of its gateways, which this gateway does not have.
  const askSelected = async () => (await Promise.all(selections.map(selection =>
    askHistory(selection, period).catch(error => (selection.room && error.status === 404 ? [] : Promise.reject(error)))))).flat();
  const selected = await askSelected();
  const found = sensorsIn(selected);
  const further = await Promise.all(listed.filter(key => !found.has(key)).map(key => askHistory(selectSensor(key), period)));
  const answers = [...selected, ...further];

  // A sensor's first reading may have arrived between these requests. Only a later answer shows that the rule omits it.
  const added = [...sensorsIn(further)];
  const omitsAdded = () => askSelected().then(sensorsIn).then(later => added.some(key => !later.has(key)), () => true);
  const lacksRule = selected.length < selections.length || (added.length > 0 && await omitsAdded());

  const silent = [...new Set(answers.flatMap(answer => answer.silent))];
  const lacks = [];
  if (silent.length) lacks.push(`The download may lack readings of ${list(silent)}: a gateway that keeps them is unreachable.`);
  if (lacksRule) {
    lacks.push('This gateway does not have the rule of the room, so the download may lack sensors that are not listed below. A gateway of its region has all.');
  }

  const rows = answers.flatMap(answer => answer.rows).sort((a, b) => Date.parse(a.time) - Date.parse(b.time));
  const lines = [COLUMNS, ...rows.map(row => COLUMNS.map(name => field((name === 'kind' && row.kind_by_rule) || row[name])))].map(fields => `${fields.join(',')}\r\n`);
  const anchor = document.createElement('a');
  // Without the byte order mark, Excel does not read UTF-8.
  anchor.href = URL.createObjectURL(new Blob(['\uFEFF', ...lines], { type: 'text/csv' }));
  anchor.download = lacks.length ? 'readings-incomplete.csv' : 'readings.csv';
  anchor.click();
  setTimeout(() => URL.revokeObjectURL(anchor.href), 60e3);
  return lacks;
}
