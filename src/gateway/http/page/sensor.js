// One sensor, or several that are compared: their latest readings and a chart for each unit.

/** @import { Alarm, Alarms, Overview, Reading } from './types.js' */
import { whyStopped } from './age.js';
import { ring } from './alarms.js';
import { askReadings } from './ask.js';
import { askBaselines, baselines } from './baselines.js';
import { askCalibrations, calibrations } from './calibrations.js';
import { chart, emptyChart } from './chart.js';
import { breakable, make } from './dom.js';
import { askHistory, extremes, onGrid, selectSensor } from './history.js';
import { need } from './now.js';
import { periodBar, periodOf } from './period.js';
import { keyOf, link } from './place.js';
import { askSensorRooms, sensorRooms } from './sensor_rooms.js';
import { askStops, isHeld, outsideStops, stopMark, stopNote } from './stops.js';
import { cell, head } from './table.js';
import { clock, number, span, sure, unit, zone } from './words.js';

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

/**
 * @param {Place} place
 * @param {Overview} overview
 */
export async function askSensor(place, overview) {
  const { from, to } = periodOf(place);
  const step = 1000 * (STEPS.find(seconds => seconds * 1000 * POINTS >= to - from) ?? 7 * 86400);
  const grid = { from: Math.floor(from / step) * step, to, step };
  const histories = from < to ? place.of.slice(0, COMPARED_MAX).map(key => askHistory(selectSensor(key), grid, step)) : [];
  const keys = place.of.slice(0, COMPARED_MAX);
  const rooms = Promise.all(keys.map(key => askSensorRooms(key, grid, overview).catch(() => null)));
  const askingStops = from < to ? askStops(keys.map(key => key.split(':')[0]), grid) : [];
  const [{ readings }, records, diagnoses, stops, ...summaries] = await Promise.all([askReadings(place), askCalibrations(keys), askBaselines(keys), askingStops, ...histories]);
  const past = summaries.map(found => ({ ...found, rows: found.rows.filter(row => !isHeld(row, stops, grid)) }));
  /** @type {(Row & Reading & { age_ms: number })[]} */
  const latest = readings;
  return { grid, latest, records, diagnoses, past, stops, rooms: await rooms };
}

/** @param {{ answer?: Answer, trouble?: Error, place: Place, alarms: Alarms, overview: Overview }} view */
export function sensor({ answer, trouble, place, alarms, overview }) {
  const keys = place.of.slice(0, COMPARED_MAX);
  const active = alarms.alarms.filter(alarm => alarm.state !== 'over' && keys.includes(alarm.sensor ?? ''));
  const waiting = trouble ? `The history is not available: ${trouble.message}` : 'Loading the history…';
  return [
    make('p', {}, make('a', { class: 'plain back', href: link({ screen: 'sensors' }) }, '← Sensors')),
    make('div', { class: 'title' }, make('h1', {}, keys.length === 1 ? breakable(keys[0]) : `${keys.length} sensors compared`),
      keys.length === 1 && make('a', { class: 'button', href: link({ screen: 'new-alarm', of: ['sensor', keys[0]] }) }, 'Add an alarm')),
    make('div', {}, answer?.rooms.map((rooms, index) => make('p', {}, keys.length > 1 && `${keys[index]}: `, place.at != null && 'Now: ', sensorRooms(rooms)))),
    make('div', {}, active.length > 0 && make('ul', { class: 'needs' }, active.map(alarm => need(ring(alarm, overview))))),
    periodBar(place, keys.map(key => selectSensor(key))),
    make('div', {}, answer ? charts(answer, keys, active) : make('p', { class: 'chart soft' }, waiting)),
    answer && table(keys, answer, overview),
    answer && baselines(answer.diagnoses),
    answer && calibrations(answer.records),
    answer && keys.length < COMPARED_MAX && others(keys, answer),
  ];
}

/** @type {(answer: Answer, keys: string[], active: Alarm[]) => unknown} */
function charts({ grid, past, stops, rooms }, keys, active) {
  if (grid.from >= grid.to) return make('p', { class: 'chart warn' }, 'The period ends before it begins.');
  const units = [...new Set(past.flatMap(({ rows }) => rows.filter(row => row.value != null).map(row => row.unit ?? '')))];
  /** @param {string} name */
  const lines = name => past.map(({ rows }, index) => ({
    name: keys[index],
    colour: index ? `s${index}` : 'link',
    sigma: rows.at(-1)?.sigma,
    values: onGrid(grid, rows.filter(row => (row.unit ?? '') === name), row => row.value),
    annotations: outsideStops(rooms[index]?.annotations ?? [], stops),
  })).filter(line => line.values.some(value => value != null));
  return [
    past.some(({ isPartial }) => isPartial) && make('p', { class: 'warn' }, 'Readings may be missing: a gateway that keeps them is unreachable.'),
    rooms.some(found => !found || found.isPartial) && make('p', { class: 'warn' }, 'Marks of alarms and rejections may be missing.'),
    units.length === 0 && emptyChart(past.some(({ isPartial }) => isPartial)),
    units.map(name => [make('p', { class: 'key' }, name && `${name}, `, zone()),
      chart({ ...grid, values: [], ...extremes(grid, past.flatMap(({ rows }) => rows.filter(row => (row.unit ?? '') === name))), sensors: lines(name) }, { unit: name,
        bounds: active.filter(alarm => (alarm.unit ?? '') === name).flatMap(alarm => alarm.limit ?? []), annotations: [...stops.map(stopMark), ...lines(name).flatMap(line => line.annotations)] })]),
    make('p', { class: 'key' }, stopNote(stops) || null),
  ];
}

/** @type {(keys: string[], answer: Answer, overview: Overview) => Element} */
function table(keys, { latest, rooms }, overview) {
  const rows = keys.map((key, index) => {
    const row = latest.find(row => keyOf(row) === key);
    const isRejected = overview.past ? overview.rooms.some(room => room.rejected.some(part => keyOf(part) === key)) : rooms[index]?.rooms.some(({ part }) => part.reason);
    const state = !row ? 'no latest reading' : whyStopped(row) ?? row.note ?? (isRejected ? 'rejected' : row.quality);
    const remove = keys.length > 1 && make('a', { href: link({ of: keys.filter(other => other !== key) }), 'aria-label': `Remove ${key}` }, 'remove');
    return make('tr', { 'data-key': key }, cell([make('span', { class: `swatch series-${index}` }), breakable(key), ' ', remove, row && whyStopped(row) && make('small', { class: 'warn' }, state)], 'name'),
      cell(row ? number(row.value, row.sigma) + sure(row) + unit(row) : '–', row?.stopped ? 'right gone' : 'right'),
      cell(row ? span(row.age_ms) : '–', 'right soft'), cell(state, row?.stopped === 'offline' || row?.unreachable ? 'wide warn' : 'wide soft'));
  });
  return make('table', {}, head([['Sensor'], [overview.past ? `At ${clock(overview.time)}` : 'Latest', 'right'], ['Age', 'right'], ['State', 'wide']]), make('tbody', {}, rows));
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
