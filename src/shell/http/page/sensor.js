// One sensor, or several that are compared: their latest readings and a chart for each unit.

import { ask } from './ask.js';
import { askBaselines, baselines } from './baselines.js';
import { askCalibrations, calibrations } from './calibrations.js';
import { chart } from './chart.js';
import { make } from './dom.js';
import { askHistory, onGrid } from './history.js';
import { periodBar, periodOf } from './period.js';
import { link } from './place.js';
import { cell, head } from './table.js';
import { number, span, sure, unit, zone } from './words.js';

/** @typedef {import('./history.js').Row} Row */
/** @typedef {import('./period.js').Place & { of: string[] }} Place */
/** @typedef {Awaited<ReturnType<typeof askSensor>>} Answer */

/** Sensors in one view: each has a colour. */
const COMPARED_MAX = 6;
/** A chart has at most so many points, of one of these lengths in seconds. */
const POINTS = 400;
const STEPS = [1, 5, 10, 30, 60, 300, 900, 1800, 3600, 3 * 3600, 6 * 3600, 86400];
/** Sensors that are offered for comparison. */
const OFFERED_MAX = 500;

/** @param {{ node: string, channel: string }} row */
export const keyOf = row => `${row.node}:${row.channel}`;
/** @param {{ node: string, channel: string }} row */
export const sensorLink = row => link({ screen: 'sensor', of: [keyOf(row)] });

/** @param {Place} place */
export async function askSensor(place) {
  const { from, to } = periodOf(place);
  const step = 1000 * (STEPS.find(seconds => seconds * 1000 * POINTS >= to - from) ?? 7 * 86400);
  const grid = { from: Math.floor(from / step) * step, to, step };
  const histories = from < to ? place.of.slice(0, COMPARED_MAX).map(key => askHistory(key, grid, step)) : [];
  const keys = place.of.slice(0, COMPARED_MAX);
  const [{ readings }, records, diagnoses, ...past] = await Promise.all([ask('v1/readings'), askCalibrations(keys), askBaselines(keys), ...histories]);
  /** @type {(Row & { age_ms: number, liveness?: string })[]} */
  const latest = readings;
  return { grid, latest, records, diagnoses, past };
}

/** @param {{ answer?: Answer, trouble?: Error, place: Place, width: number }} view */
export function sensor({ answer, trouble, place, width }) {
  const keys = place.of.slice(0, COMPARED_MAX);
  const waiting = trouble ? `The history is not available: ${trouble.message}` : 'Loading the history…';
  return [
    make('p', {}, make('a', { class: 'plain back', href: link({ screen: 'sensors' }) }, '← Sensors')),
    make('h1', {}, keys.length === 1 ? keys[0] : `${keys.length} sensors compared`),
    periodBar(place, keys),
    make('div', {}, answer ? charts(answer, width) : make('p', { class: 'chart soft' }, waiting)),
    answer && table(keys, answer),
    answer && baselines(answer.diagnoses),
    answer && calibrations(answer.records),
    answer && keys.length < COMPARED_MAX && others(keys, answer),
  ];
}

/** @type {(answer: Answer, width: number) => unknown} */
function charts({ grid, past }, width) {
  if (grid.from >= grid.to) return make('p', { class: 'chart warn' }, 'The period ends before it begins.');
  const units = [...new Set(past.flatMap(({ rows }) => rows.filter(row => row.value != null).map(row => row.unit ?? '')))];
  /** @param {string} name */
  const lines = name => past.map(({ rows }, index) => ({
    kind: `series series-${index}`,
    values: onGrid(grid, rows.filter(row => (row.unit ?? '') === name), row => row.value),
  }));
  return [
    past.some(({ isPartial }) => isPartial) && make('p', { class: 'warn' }, 'Readings may be missing: a gateway that keeps them is offline.'),
    units.length === 0 && make('p', { class: 'chart soft' }, 'There are no readings in this period.'),
    units.map(name => [make('p', { class: 'key' }, name && `${name}, `, zone()),
      chart({ ...grid, values: [], low: [], high: [], sensors: lines(name) }, { width, sigma: 0, isNamed: false })]),
  ];
}

/** @type {(keys: string[], answer: Answer) => Element} */
function table(keys, { latest }) {
  const rows = keys.map((key, index) => {
    const row = latest.find(row => keyOf(row) === key);
    const state = !row ? 'no latest reading' : row.liveness === 'dead' ? 'gateway offline' : row.note ?? row.quality;
    const remove = keys.length > 1 && make('a', { href: link({ of: keys.filter(other => other !== key) }), 'aria-label': `Remove ${key}` }, 'remove');
    return make('tr', { 'data-key': key }, cell([make('span', { class: `swatch series-${index}` }), key, ' ', remove], 'name'),
      cell(row ? number(row.value, row.sigma) + sure(row) + unit(row) : '–', 'right'), cell(row ? span(row.age_ms) : '–', 'right soft'), cell(state, 'wide soft'));
  });
  return make('table', {}, head([['Sensor'], ['Latest', 'right'], ['Age', 'right'], ['Quality', 'wide']]), make('tbody', {}, rows));
}

/** @type {(keys: string[], answer: Answer) => Element} */
function others(keys, { latest }) {
  const first = latest.find(row => keyOf(row) === keys[0]);
  const offered = latest.filter(row => !keys.includes(keyOf(row)));
  offered.sort((a, b) => Number(b.unit === first?.unit) - Number(a.unit === first?.unit) || a.channel.localeCompare(b.channel, undefined, { numeric: true }));
  return make('p', {}, make('select', { id: 'compare', 'aria-label': 'Compare with another sensor', 'data-key': keys.join() },
    make('option', { value: '' }, 'Compare with…'),
    offered.slice(0, OFFERED_MAX).map(row => make('option', { value: link({ of: [...keys, keyOf(row)] }) }, `${row.channel} (${row.node})`))));
}
