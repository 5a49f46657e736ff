// All sensors, those with a fault first, and the results of a search.

import { whyStopped } from './age.js';
import { ask } from './ask.js';
import { breakable, make } from './dom.js';
import { roomLine } from './now.js';
import { link, sensorLink } from './place.js';
import { cell, head } from './table.js';
import { clock, count, list, number, span, sure, unit } from './words.js';

/** Sensors that are listed at once. */
const SENSORS_MAX = 500;
/** Of the past, what they said last within this time. Long ago there are only hours. */
const LATELY = [['5m', 5 * 60e3], ['1h', 3600e3]];
/** Rows of an answer, at most. */
const ROWS_MAX = 100000;

/** What all sensors said last, now or at another time, and the regions that could not be asked. */
export async function askSensors({ at }) {
  if (at == null) {
    const { readings, forwarded = [] } = await ask('v1/readings');
    return { readings, silent: forwarded.filter(({ error }) => error).map(({ region }) => region) };
  }
  const until = new Date(at).toISOString();
  for (const [every, ms] of LATELY) {
    const { rows } = await ask(`v1/history?${new URLSearchParams({ since: new Date(at - ms).toISOString(), until, every, limit: ROWS_MAX })}`);
    // Later rows come later. A row without readings only repeats an earlier value.
    const newest = new Map(rows.filter(row => row.count || row.excluded).map(row => [`${row.node}:${row.channel}`, { ...row, value: row.last ?? row.value }]));
    if (newest.size) return { readings: [...newest.values()] };
  }
  return { readings: [] };
}

export function sensors({ answer: { readings, silent = [] }, overview, alarms, place, selected: rooms = [] }) {
  const left = new Set(overview.rooms.flatMap(row => row.rejected).map(({ node, channel }) => `${node}:${channel}`));
  const isFaulty = row => row.quality !== 'good' || row.stopped === 'offline' || left.has(`${row.node}:${row.channel}`);
  const byName = (a, b) => a.localeCompare(b, undefined, { numeric: true });
  const wanted = place.find.toLowerCase().split(/\s+/);
  const found = readings.filter(row => {
    const text = `${row.channel} ${row.node} ${row.region ?? ''}`.toLowerCase();
    return wanted.every(word => text.includes(word));
  });
  found.sort((a, b) => isFaulty(b) - isFaulty(a) || byName(a.node, b.node) || byName(a.channel, b.channel));
  const faulty = found.filter(isFaulty).length;
  const fault = row => whyStopped(row) ?? (isFaulty(row) ? row.note ?? (row.quality === 'good' ? 'rejected' : row.quality) : '');
  const level = row => (isFaulty(row) ? 'warn' : 'soft');
  const isPast = place.at != null;
  const rows = found.slice(0, SENSORS_MAX).map(row => make('tr', { 'data-key': `${row.node}:${row.channel}` },
    cell([make('a', { href: sensorLink(row) }, breakable(row.channel)), make('small', {}, row.node), make('small', { class: level(row) }, fault(row))], 'name'), cell(row.node, 'wide soft'),
    cell(row.value == null ? '–' : [number(row.value, row.sigma), make('span', { class: 'wide soft' }, sure(row)), make('span', { class: 'soft' }, unit(row))], row.stopped ? 'right gone' : 'right'),
    !isPast && cell(span(row.age_ms), 'right soft'), cell(fault(row), `wide ${level(row)}`)));
  const more = found.length - rows.length;
  const faults = faulty ? `${count(faulty, 'sensor')} with a fault first.` : `None ${isPast ? 'had' : 'has'} a fault.`;
  return [
    make('h1', {}, isPast && make('span', { class: 'then' }, `${clock(place.at)} `), rooms.length > 0 && `${count(rooms.length, 'room')} and `, count(found.length, 'sensor'), place.find && ` with “${place.find}”`),
    make('p', { class: 'sum' }, isPast && 'The latest readings at that time. ', faults),
    make('p', { class: 'warn' }, silent.length > 0 && `No answer from ${list(silent)}: sensors there may be missing.`),
    rooms.length > 0 && make('section', { class: 'rooms' }, rooms.map(row => roomLine(row, overview, alarms, { withRegion: overview.regions.length > 1 }))),
    place.find && make('p', {}, make('a', { href: link({ find: '' }) }, 'All sensors')),
    rows.length > 0 && make('table', { class: 'sensors' },
      head([['Sensor'], ['Gateway', 'wide'], ['Value', 'right'], !isPast && ['Age', 'right'], ['Fault', 'wide']].filter(Boolean)), make('tbody', {}, rows)),
    more > 0 && make('p', { class: 'soft' }, `and ${more} more: search, or run sensorctl get`),
  ];
}
