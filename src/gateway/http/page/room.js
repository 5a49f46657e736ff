// One room: its value, what that proves, its past, and who says what.

import { ring, ringingIn } from './alarms.js';
import { askEventsOf, fromEstimates, fromEvents, isAboutRoom } from './annotations.js';
import { ask } from './ask.js';
import { boundsOf, chart, sketch } from './chart.js';
import { breakable, make } from './dom.js';
import { gapNotes, outageMark, withHoles } from './gaps.js';
import { askHistory, extremes, onGrid } from './history.js';
import { isAutomatic, nameOf, regionName, rejection, spotOf } from './names.js';
import { need, value } from './now.js';
import { periodBar, periodOf } from './period.js';
import { keyOf, link, roomOf, sensorLink } from './place.js';
import { cell, head } from './table.js';
import { trial } from './trial.js';
import { count, number, quantity, sentence, unit, zone } from './words.js';

/** Sensors that are drawn one by one. */
const DRAWN = 8;

export const find = (overview, of) => overview.rooms.find(row => roomOf(row).every((part, place) => part === of[place]));

/** The past of a room as the chart wants it. */
export async function askPast(row, place, overview) {
  const { from, to } = periodOf(place);
  if (from >= to) throw new Error('the period ends before it begins');
  const times = { since: new Date(from).toISOString(), until: new Date(to).toISOString() };
  const of = { quantity: row.quantity, group: row.group, ...(row.region && { region: row.region }) };
  const [fused, events] = await Promise.all([ask(`v1/fuse/history?${new URLSearchParams({ ...of, ...times })}`), askEventsOf({ room: row.group }, row.region, overview)]);
  const step = fused.every_ms;
  const grid = { from: Math.floor(Date.parse(fused.since) / step) * step, to: Date.parse(fused.until), step };
  const isOwn = one => (one.unit ?? '') === (row.unit ?? '');
  const own = fused.estimates.filter(one => isOwn(one) && one.status === 'ok');
  const sensors = [...row.rejected.map(sensor => ({ ...sensor, isWrong: true })), ...row.sensors].slice(0, DRAWN);
  const ranges = fused.estimates.filter(one => isOwn(one) && one.sensors_min != null).map(one => ({ time: one.time, min: one.sensors_min, max: one.sensors_max }));
  const gaps = fused.gaps ?? [];
  const outages = (fused.outages ?? []).filter(one => one.quantity === row.quantity && one.region === (row.region ?? null));
  const drawn = await Promise.all(sensors.map(async sensor => {
    const { rows, ...flags } = await askHistory(keyOf(sensor), { from: Date.parse(fused.since), to: grid.to }, step);
    const values = withHoles(onGrid(grid, rows.filter(isOwn), one => one.value), grid, gaps.filter(gap => gap.sensor === keyOf(sensor)));
    return { name: spotOf(row)(sensor), ...flags, isWrong: sensor.isWrong, values };
  }));
  const isPartial = fused.silent?.length > 0 || drawn.some(sensor => sensor.isPartial);
  const annotations = [...outages.map(outageMark), ...fromEvents(events?.filter(event => isAboutRoom(event, row)) ?? []), ...fromEstimates(own, step)];
  const values = withHoles(onGrid(grid, own, one => one.value), grid, outages);
  return { ...grid, isPartial, gaps, notes: fused.notes ?? [], annotations, lacksEvents: !events, values, ...extremes(grid, ranges), sensors: drawn };
}

function limitText({ name, above, below }, row) {
  const sides = [above != null && `above ${number(above)}${unit(row)}`, below != null && `below ${number(below)}${unit(row)}`];
  return `The alarm “${name}” rings ${sides.filter(Boolean).join(' or ')}. `;
}

export function room({ overview, alarms, answer, trouble, place, redraw }) {
  const row = find(overview, place.of);
  const back = make('p', {}, make('a', { class: 'plain back', href: link({ screen: 'now' }) }, '← Now'));
  if (!row) return [back, make('h1', {}, 'There is no such room.'), make('p', { class: 'sum' }, 'It may have had another name, or be grouped in another way.')];
  const [past, limits] = [answer ?? (row.past && place.from == null && place.to == null ? sketch(row) : null), row.limits ?? []];
  const [listed, all] = [[...row.rejected, ...row.sensors], row.n + row.stale];
  const ringing = ringingIn(row, alarms).map(alarm => ring(alarm, overview));
  const tried = answer && row.kind === 'amount' ? trial(row, periodOf(place), redraw) : { bounds: [], marks: [] };
  const bounds = [...tried.bounds, ...boundsOf(row)];
  const region = overview.regions.length > 1 && row.region && row.region !== row.group ? `, ${regionName(overview, row.region)}` : '';
  const kind = nameOf(row) === quantity(row.quantity) ? '' : `, ${quantity(row.quantity)}`;
  return [
    back,
    make('div', { class: 'title' }, make('h1', {}, `${nameOf(row)}${kind}${region}`), make('div', { class: 'buttons' },
      make('a', { class: 'button', href: link({ screen: 'new-alarm', of: ['group', row.group, row.quantity] }) }, 'Add an alarm'),
      !isAutomatic(row) && make('a', { class: 'button', href: link({ screen: 'edit-room', of: [row.group] }) }, 'Edit the room'))),
    make('div', { class: 'big' }, value(row), make('p', {}, proof(row))),
    make('div', {}, ringing.length > 0 && make('ul', { class: 'needs' }, ringing.map(need))),
    periodBar(place, listed.map(keyOf), 'The download has the sensors that are listed below. “sensorctl get ROOM --since 7d -o csv” also has former ones.'),
    make('p', { class: 'warn' }, answer?.isPartial && 'Readings may be missing: a gateway that keeps them is unreachable. ',
      answer?.notes.map(note => `${sentence(note)}. `),
      answer?.lacksEvents && 'Marks of alarms may be missing. ',
      listed.length < all && `The download has only the sensors that are listed below: ${listed.length} of ${all}.`),
    past ? chart(past, { unit: row.unit, sigma: row.sigma, isPartial: past.isPartial ?? Boolean(overview.history_missing), bounds, annotations: [...(past.annotations ?? []), ...tried.marks] }) : make('p', { class: 'chart soft' }, !trouble && 'Loading the history…'),
    make('p', { class: 'key' }, trouble && `The full history is not available: ${trouble.message}. `, limits.map(limit => limitText(limit, row)),
      answer?.sensors.some(sensor => sensor.isCalibrated) && 'The lines of sensors and the download are raw, without their calibration. ',
      row.unit && `Values in ${row.unit}, `, zone()),
    make('p', { class: 'key' }, answer && gapNotes(answer.gaps)),
    tried.form,
    table(row),
  ];
}

/** What can be said for certain, and what would make it more certain. */
function proof(row) {
  const spot = spotOf(row);
  const out = row.rejected.map(sensor => `${spot(sensor)} is rejected${sensor.value == null ? '' : `: it reads ${number(sensor.value, row.sigma)}`}. `);
  const doubted = out.length > 0 && make('span', { class: 'warn' }, out.slice(0, 2).join(''), out.length > 2 && `And ${out.length - 2} more. `);
  if (row.status === 'inconsistent') return 'The sensors contradict each other, so there is no single value.';
  if (!row.interval || row.value == null) return doubted;
  const [low, high] = row.interval.map(end => number(end, (row.interval[1] - row.interval[0]) / PARTS));
  if (row.spare > 0) {
    const any = row.spare === 1 ? 'any one' : `any ${row.spare}`;
    return [doubted, `Even if ${any} of the ${out.length ? 'other ' : ''}${row.used} sensors ${row.spare === 1 ? 'is' : 'are'} wrong, the rest put it between ${low} and ${high}${unit(row)}.`];
  }
  const more = LEAST_FOR_ONE * (out.length + 1) + 1 - row.n;
  return [doubted, more > 0 && `With ${count(more, 'more sensor')} here, the safe interval would hold even if ${out.length ? 'another' : 'one'} were wrong.`];
}

/** An interval's ends are as exact as a tenth of it. */
const PARTS = 10;
/** For each sensor that may be wrong there must be more than so many in all. */
const LEAST_FOR_ONE = 3;

function table(row) {
  const signed = off => `${off > 0 ? '+' : ''}${number(off, row.sigma)}`;
  const [spot, verdict] = [spotOf(row), reason => (reason ? `rejected: ${rejection(reason)}` : 'used')];
  const line = ({ node, channel, value: says, weight, off, reason }) => make('tr', { 'data-key': `${node}:${channel}`, title: channel },
    cell([make('a', { href: sensorLink({ node, channel }) }, breakable(spot({ node, channel }))), make('small', {}, node), reason && make('small', { class: 'warn' }, verdict(reason))], 'name'), cell(node, 'wide soft'), cell(says == null ? '–' : number(says, row.sigma) + unit(row), 'right'),
    cell(off == null && (says == null || row.value == null) ? '–' : signed(off ?? says - row.value), 'right'),
    cell(reason ? '–' : `${Math.round(weight * 100)} %`, 'right'), cell(verdict(reason), `wide ${reason ? 'warn' : 'soft'}`));
  const rows = [...row.rejected, ...row.sensors];
  const more = row.n - rows.length;
  return rows.length > 0 && make('section', {},
    make('table', { class: 'says' }, head([['Sensor'], ['Gateway', 'wide'], ['Value', 'right'], ['Off by', 'right'], ['Weight', 'right'], ['State', 'wide']]), make('tbody', {}, rows.map(line))),
    more > 0 && make('p', { class: 'soft' }, `and ${count(more, 'more sensor')}`));
}
