// One room: its value, what that proves, its past, and who says what.

import { ageOf, offlineCount, sensorsOf, unreachableText } from './age.js';
import { reportedIn, ring, ringingIn, waitingIn } from './alarms.js';
import { askEventsOf, fromEstimates, fromEvents, isAboutRoom } from './annotations.js';
import { ask } from './ask.js';
import { boundsOf, chart, sketch } from './chart.js';
import { breakable, make } from './dom.js';
import { isCompared } from './dots.js';
import { gapNotes, outageMark, withHoles } from './gaps.js';
import { askHistory, extremes, onGrid, selectSensor } from './history.js';
import { isAutomatic, regionName, rejection, spotOf, titleOf } from './names.js';
import { need, value } from './now.js';
import { periodBar, periodOf } from './period.js';
import { keyOf, link, roomOf, sensorLink } from './place.js';
import { silenceMenu } from './silences.js';
import { askStops, isHeld, outsideStops, stopMark, stopNote, withoutHeld } from './stops.js';
import { cell, head } from './table.js';
import { alarmLink, trial } from './trial.js';
import { count, moment, number, sentence, unit, zone } from './words.js';

/** Sensors that are drawn one by one. */
const DRAWN = 8;

/** The room at an address. That of an alarm may have another unit than its room. */
export function find({ rooms }, of) {
  const matching = parts => rooms.find(row => roomOf(row).slice(0, parts).every((part, place) => part === of[place]));
  return matching(4) ?? matching(3);
}

/** The past of a room as the chart wants it. */
export async function askPast(row, place, overview) {
  const { from, to } = periodOf(place);
  if (from >= to) throw new Error('the period ends before it begins');
  const times = { since: new Date(from).toISOString(), until: new Date(to).toISOString() };
  const of = { quantity: row.quantity, group: row.group, ...(row.region && { region: row.region }) };
  const { rejected, used, offline } = sensorsOf(row);
  const listed = [...rejected.map(sensor => ({ ...sensor, isWrong: true })), ...offline, ...used];
  const [fused, events, stops] = await Promise.all([ask(`v1/fuse/history?${new URLSearchParams({ ...of, ...times })}`), askEventsOf({ room: row.group }, row.region, overview),
    askStops(listed.map(({ node }) => node), { from, to })]);
  const step = fused.every_ms;
  const grid = { from: Math.floor(Date.parse(fused.since) / step) * step, to: Date.parse(fused.until), step };
  const isOwn = one => (one.unit ?? '') === (row.unit ?? '');
  const sensors = listed.slice(0, DRAWN);
  const ranges = fused.estimates.filter(one => isOwn(one) && one.sensors_min != null).map(one => ({ time: one.time, min: one.sensors_min, max: one.sensors_max }));
  const gaps = fused.gaps ?? [];
  const outages = (fused.outages ?? []).filter(one => one.quantity === row.quantity && one.region === (row.region ?? null));
  const drawn = await Promise.all(sensors.map(async sensor => {
    const { rows, ...flags } = await askHistory({ ...selectSensor(keyOf(sensor)), ...(row.unit && { unit: row.unit }) }, { from: Date.parse(fused.since), to: grid.to }, step);
    const values = withHoles(onGrid(grid, rows.filter(one => isOwn(one) && !isHeld(one, stops, grid)), one => one.value), grid, gaps.filter(gap => gap.sensor === keyOf(sensor)));
    return { name: spotOf(row)(sensor), ...flags, isWrong: sensor.isWrong, values };
  }));
  const isPartial = fused.silent?.length > 0 || drawn.some(sensor => sensor.isPartial);
  const members = { sensors: listed, unlisted: Math.max(0, row.n + row.stale - listed.length), measured: new Map(drawn.map(({ values }, index) => [keyOf(sensors[index]), values])) };
  const own = withoutHeld(fused.estimates.filter(one => isOwn(one) && one.status === 'ok'), members, stops, grid);
  const logged = outsideStops(fromEvents(events?.filter(event => isAboutRoom(event, row)) ?? []), stops);
  const annotations = [...outages.map(outageMark), ...stops.map(stopMark), ...logged, ...fromEstimates(own, step)];
  const values = withHoles(onGrid(grid, own, one => one.value), grid, outages);
  return { ...grid, isPartial, gaps, stops, notes: fused.notes ?? [], annotations, lacksEvents: !events, values, ...extremes(grid, ranges), sensors: drawn };
}

function limitText({ name, above, below }, row) {
  const sides = [above != null && `above ${number(above)}${unit(row)}`, below != null && `below ${number(below)}${unit(row)}`];
  return `The alarm “${name}” rings ${sides.filter(Boolean).join(' or ')}. `;
}

/** Why a room is not shown. It is said not to exist only if all rooms of its region are known. */
function absence({ regions, problems = [] }, [id], isSearching) {
  if (isSearching) return make('p', { class: 'first' }, 'Looking for the room…');
  const why = problems.find(({ region }) => region === id)?.text ?? (regions.some(region => region.id === id && region.state === 'unreachable') && `${regionName({ regions }, id)} cannot be reached`);
  if (why) return [make('h1', {}, 'This room is not available.'), make('p', { class: 'sum' }, sentence(why))];
  return [make('h1', {}, 'There is no such room.'), make('p', { class: 'sum' }, 'It may have had another name, or be grouped in another way.')];
}

export function room({ overview, alarms, answer, trouble, place, redraw, isSearching }) {
  const row = find(overview, place.of);
  const back = make('p', {}, make('a', { class: 'plain back', href: link({ screen: 'now' }) }, '← Now'));
  if (!row) return [back, absence(overview, place.of, isSearching)];
  const [past, limits] = [answer ?? (row.past && place.from == null && place.to == null ? sketch(row) : null), row.limits ?? []];
  const active = [...ringingIn(row, alarms), ...waitingIn(row, alarms)];
  const entries = [...active.map(alarm => ring(alarm, overview)), ...reportedIn(row, overview)];
  const watching = place.at == null ? [...new Set([...limits, ...active].map(({ name }) => name))] : [];
  const silence = name => silenceMenu({ name, label: watching.length > 1 ? `Silence “${name}”` : 'Silence', room: row.group, region: row.region }, overview, alarms);
  const listed = Object.values(sensorsOf(row)).flat();
  // A rule may give its room the name of the region, which automatic rooms have too.
  const isOfChannel = isAutomatic(row) && listed.every(({ channel }) => channel === row.quantity);
  const selection = isOfChannel ? selectSensor(row.quantity, row.region) : { room: row.group, ...(row.region && { region: row.region }) };
  const tried = answer && row.kind === 'amount' ? trial(row, overview, periodOf(place), redraw) : { bounds: [], marks: [] };
  const bounds = [...tried.bounds, ...boundsOf(row)];
  return [
    back,
    make('div', { class: 'title' }, make('h1', {}, titleOf(row, overview)), make('div', { class: 'buttons' }, watching.map(silence),
      make('a', { class: 'button', href: alarmLink(row, overview) }, 'Add an alarm'),
      !isAutomatic(row) && make('a', { class: 'button', href: link({ screen: 'edit-room', of: [row.group, row.region ?? ''] }) }, 'Edit the room'))),
    make('div', { class: 'big' }, value(row, overview), make('p', {}, row.unreachable && make('span', { class: 'warn' }, `${row.unreachable.n < row.n ? '' : 'This room is '}${unreachableText(row, overview)}. `), proof(row))),
    make('div', {}, entries.length > 0 && make('ul', { class: 'needs' }, entries.map(need))),
    periodBar(place, [selection], listed.map(keyOf)),
    make('p', { class: 'warn' }, answer?.isPartial && 'Readings may be missing: a gateway that keeps them is unreachable. ',
      answer?.notes.map(note => `${sentence(note)}. `),
      answer?.lacksEvents && 'Marks of alarms may be missing. '),
    past ? chart(past, { unit: row.unit, sigma: row.sigma, isPartial: past.isPartial ?? Boolean(overview.history_missing), bounds, annotations: [...(past.annotations ?? []), ...tried.marks] }) : make('p', { class: 'chart soft' }, !trouble && 'Loading the history…'),
    make('p', { class: 'key' }, trouble && `The full history is not available: ${trouble.message}. `, limits.map(limit => limitText(limit, row)),
      answer?.sensors.some(sensor => sensor.isCalibrated) && 'The lines of sensors and the download are raw, without their calibration. ',
      row.unit && `Values in ${row.unit}, `, zone()),
    make('p', { class: 'key' }, answer && [stopNote(answer.stops) || null, gapNotes(answer.gaps, answer)]),
    tried.form,
    table(row, overview),
  ];
}

/** What can be said for certain, and what would make it more certain. */
function proof(row) {
  if (row.old) return make('span', { class: 'warn' }, 'There is no current value.', ` The last reading is from ${moment(row.old.time)}.`);
  const [spot, gone] = [spotOf(row), offlineCount(row)];
  const out = sensorsOf(row).rejected.map(sensor => `${spot(sensor)} is rejected${sensor.value == null ? '' : `: it reads ${number(sensor.value, row.sigma)}`}. `);
  const doubted = make('span', { class: 'warn' }, gone > 0 && `${gone} of ${row.n + row.stale} sensors ${gone === 1 ? 'is' : 'are'} offline. `,
    out.slice(0, 2).join(''), out.length > 2 && `And ${out.length - 2} more. `);
  if (row.status === 'inconsistent') return 'The sensors contradict each other, so there is no single value.';
  if (!row.interval || row.value == null) return doubted;
  const [low, high] = row.interval.map(end => number(end, (row.interval[1] - row.interval[0]) / PARTS));
  if (row.spare > 0) {
    const any = row.spare === 1 ? 'any one' : `any ${row.spare}`;
    return [doubted, `Even if ${any} of the ${out.length ? 'other ' : ''}${row.used} sensors ${row.spare === 1 ? 'is' : 'are'} wrong, the rest put it between ${low} and ${high}${unit(row)}.`];
  }
  const more = LEAST_FOR_ONE * (out.length + 1) + 1 - row.n;
  return [doubted, `The safe interval is ${low} to ${high}${unit(row)}, if no ${out.length ? 'other ' : ''}sensor is wrong. `,
    more > 0 && `With ${count(more, 'more sensor')} here, it would hold even if ${out.length ? 'another' : 'one'} were wrong.`];
}

/** An interval's ends are as exact as a tenth of it. */
const PARTS = 10;
/** For each sensor that may be wrong there must be more than so many in all. */
const LEAST_FOR_ONE = 3;

function table(row, overview) {
  const [spot, sigma] = [spotOf(row), row.old?.sigma ?? row.sigma];
  const signed = off => `${off > 0 ? '+' : ''}${number(off, sigma)}`;
  const line = ({ node, channel, value: says, weight, off, reason, time }) => {
    const fault = time ? `offline, last reading ${ageOf(time, overview)} ago` : reason && `rejected: ${rejection(reason)}`;
    const last = row.unreachable?.sensors.find(other => keyOf(other) === keyOf({ node, channel }))?.time;
    const doubt = [last && `unreachable, last reading ${ageOf(last, overview)} ago`, fault].filter(Boolean).join('; ');
    const distance = time || row.old || !isCompared(row) ? null : off ?? (says == null || row.value == null ? null : says - row.value);
    return make('tr', { 'data-key': `${node}:${channel}`, title: channel },
      cell([make('a', { href: sensorLink({ node, channel }) }, breakable(spot({ node, channel }))), make('small', {}, node), doubt !== '' && make('small', { class: 'warn' }, doubt)], 'name'),
      cell(node, 'wide soft'), cell(says == null ? '–' : number(says, sigma) + unit(row), time ? 'right gone' : 'right'), cell(distance == null ? '–' : signed(distance), 'right'),
      cell(fault || !isCompared(row) ? '–' : `${Math.round(weight * 100)} %`, 'right'), cell(doubt || 'used', `wide ${doubt ? 'warn' : 'soft'}`));
  };
  const { offline, rejected, used } = sensorsOf(row);
  const rows = [...offline, ...rejected, ...used];
  const more = row.n + row.stale - rows.length;
  return rows.length > 0 && make('section', {},
    make('table', { class: 'says' }, head([['Sensor'], ['Gateway', 'wide'], ['Value', 'right'], ['Off by', 'right'], ['Weight', 'right'], ['State', 'wide']]), make('tbody', {}, rows.map(line))),
    more > 0 && make('p', { class: 'soft' }, `and ${count(more, 'more sensor')}`));
}
