// All sensors, those with a fault first, and the results of a search.

import { whyStopped } from './age.js';
import { breakable, make } from './dom.js';
import { folded, regionName, regionNames } from './names.js';
import { roomLine } from './now.js';
import { link, sensorLink } from './place.js';
import { cell, head } from './table.js';
import { clock, count, number, quantity, span, sure, unit } from './words.js';

/** Sensors that are listed at once. */
const SENSORS_MAX = 500;

export function sensors({ answer: { readings, silent = [] }, overview, alarms, place, selected: rooms = [] }) {
  const left = new Set(overview.rooms.flatMap(row => row.rejected).map(({ node, channel }) => `${node}:${channel}`));
  const isFaulty = row => row.quality !== 'good' || row.stopped === 'offline' || Boolean(row.unreachable) || left.has(`${row.node}:${row.channel}`);
  const byName = (a, b) => a.localeCompare(b, undefined, { numeric: true });
  const wanted = folded(place.find).split(/\s+/);
  const found = readings.filter(row => {
    const text = folded(`${row.channel} ${quantity(row.channel.split('/').at(-1))} ${row.node} ${row.region} ${regionName(overview, row.region)}`);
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
    cell(span(row.age_ms), 'right soft'), cell(fault(row), `wide ${level(row)}`)));
  const more = found.length - rows.length;
  const faults = faulty ? `${count(faulty, 'sensor')} with a fault first.` : `None ${isPast ? 'had' : 'has'} a fault.`;
  return [
    make('h1', {}, isPast && make('span', { class: 'then' }, `${clock(place.at)} `), rooms.length > 0 && `${count(rooms.length, 'room')} and `, count(found.length, 'sensor'), place.find && ` with “${place.find}”`),
    make('p', { class: 'sum' }, isPast && 'The latest readings at that time. ', found.length > 0 && faults),
    make('p', { class: 'warn' }, silent.length > 0 && `No answer from ${regionNames(silent, overview)}: sensors there may be missing.`),
    rooms.length > 0 && make('section', { class: 'rooms' }, rooms.map(row => roomLine(row, overview, alarms, { withRegion: overview.regions.length > 1 }))),
    place.find && make('p', {}, make('a', { href: link({ find: '' }) }, 'All sensors')),
    rows.length > 0 && make('table', { class: 'sensors' },
      head([['Sensor'], ['Gateway', 'wide'], ['Value', 'right'], ['Age', 'right'], ['Fault', 'wide']]), make('tbody', {}, rows)),
    more > 0 && make('p', { class: 'soft' }, `and ${more} more: search, or run sensorctl get`),
  ];
}
