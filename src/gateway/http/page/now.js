// The first screen: whether anything needs you, what to do then, and what is measured.

import { ringingIn } from './alarms.js';
import { fromEvents, isAboutRoom } from './annotations.js';
import { boundsOf, chart, sketch } from './chart.js';
import { breakable, make } from './dom.js';
import { dots, offline, rejected, verdict } from './dots.js';
import { happened } from './events.js';
import { mark } from './marks.js';
import { isAutomatic, nameOf } from './names.js';
import { SPANS, link, roomLink, roomOf } from './place.js';
import { spark } from './spark.js';
import { Count, clock, count, number, quantity, sure, unit, length } from './words.js';

export function now({ overview, alarms, wanted, place }) {
  const step = overview.rooms[0]?.past?.step_ms;
  return [
    make('h1', {}, place.at && make('span', { class: 'then' }, `${clock(overview.time)} `), headline(wanted.length, overview, alarms, place.at)),
    make('p', { class: 'sum' }, summary(overview, place.at), !alarms.rules && !alarms.unavailable && !place.at && ' No alarm is set up.'),
    make('div', { class: 'columns' },
      make('div', {},
        wanted.length > 0 && make('ul', { class: 'needs' }, wanted.map(need)),
        rooms(overview, alarms),
        overview.history_missing && make('p', { class: 'soft' }, `Past readings of ${overview.history_missing.join(', ')} may be missing.`),
        overview.more_rooms > 0 && make('p', { class: 'soft' }, `and ${overview.more_rooms} more: `, make('code', {}, 'sensorctl fuse'), ' lists all'),
        overview.rooms.length === 0 && nothing(overview)),
      make('aside', {},
        make('h2', {}, 'What happened'),
        make('p', { class: 'soft' }, `As ${overview.answered_by} saw it`),
        happened(overview.events ?? [], 9),
        make('p', {}, make('a', { class: 'plain', href: link({ screen: 'events' }) }, 'All events →')),
        overview.rooms.length > 0 && make('p', { class: 'key' }, `Lines show ${SPANS[place.span]}${step ? `, as means of ${length(step)}` : ''}. `
          + 'Shaded: from the lowest to the highest reading. '
          + (overview.rooms.length > CARDS_MAX ? 'Each dot is one sensor; a red mark is one that is rejected.' : 'The latest alarms are red, and rejections yellow. Drag to zoom.')))),
  ];
}

/** The worst that the screen shows. */
function headline(wanted, { rooms, gateways }, { alarms }, isPast) {
  if (wanted) return `${isPast ? `${Count(wanted, 'thing')} needed` : Count(wanted, 'thing needs', 'things need')} you.`;
  const [is, are] = isPast ? ['was', 'were'] : ['is', 'are'];
  const found = [
    [alarms.filter(alarm => alarm.state === 'ringing').length, 'alarm', 'ringing'],
    [rooms.filter(row => row.status === 'inconsistent').length, 'group', 'inconsistent'],
    [sum(rooms, rejected), 'sensor', 'rejected'],
    [sum(rooms, row => offline(row, gateways)), 'sensor', 'offline'],
  ].find(([n]) => n > 0);
  if (!found) return isPast ? 'No problem is on record.' : 'Nothing needs you.';
  const [n, what, state] = found;
  return `${Count(n, `${what} ${is}`, `${what}s ${are}`)} ${state}.`;
}

const sum = (rows, of) => rows.reduce((total, row) => total + of(row), 0);

function summary({ gateways, rooms, answered_by: recorder }, isPast) {
  const [is, are] = isPast ? ['was', 'were'] : ['is', 'are'];
  const there = gateways.filter(gateway => gateway.liveness !== 'left');
  const up = there.filter(gateway => gateway.liveness === 'alive').length;
  const sensors = sum(there, gateway => gateway.sensors);
  const out = sum(rooms, rejected);
  const all = there.length === 1 ? `The gateway ${is} up` : `All ${there.length} gateways ${are} up`;
  const left = out > 0 && [' ', make('a', { href: link({ screen: 'sensors' }) }, `${Count(out, `sensor ${is}`, `sensors ${are}`)} left out`), ' of the estimates.'];
  return [`${count(sensors, 'sensor')}. ${up === there.length ? all : `${up} of ${there.length} gateways ${are} up`}${isPast ? `, as far as ${recorder} has recorded` : ''}.`, left];
}

export const need = ({ key, title, more, to, act }) => make('li', { 'data-key': key }, mark('bad'),
  make(to ? 'a' : 'div', { href: to, class: 'plain' }, make('b', {}, title), more && make('small', {}, more)), act);

const nothing = overview => make('p', {}, overview.gateways.some(gateway => gateway.sensors > 0)
  ? ['No two sensors measure the same, so there is nothing to compare. ', make('a', { href: link({ screen: 'sensors' }) }, 'All sensors')]
  : ['There are no readings yet. ', make('code', {}, 'sensorctl config example node'), ' shows how to add a sensor.']);

/* Rooms by region. */

/** Up to this many rooms have a chart each. */
const CARDS_MAX = 6;
/** A region with more rooms folds away those that are fine. */
const ROWS_MAX = 14;

const isBeyondLimit = ({ value, limits = [] }) => value != null && limits.some(({ above, below }) => value > (above ?? Infinity) || value < (below ?? -Infinity));

function rooms({ rooms, regions, gateways, events, history_missing: missing }, alarms) {
  const urgency = row => (ringingIn(row, alarms).length ? 4 : isBeyondLimit(row) ? 3 : { bad: 2, warn: 1 }[verdict(row, gateways)[1]] ?? 0);
  const sorted = rooms.toSorted((a, b) => urgency(b) - urgency(a) || byName(a, b));
  const sections = [...regions, null].map(region => ({ region, rows: sorted.filter(row => (regions.find(({ id }) => id === row.region) ?? null) === region) }));
  return sections.filter(({ rows }) => rows.length).sort((a, b) => urgency(b.rows[0]) - urgency(a.rows[0])).map(({ region, rows }) => {
    const title = region ? region.label ?? (regions.length > 1 ? region.id : 'Measured') : 'Everywhere';
    const line = (row, before) => room(row, before, region?.state === 'unreachable', gateways, alarms);
    const lines = some => some.map((row, index) => line(row, some[index - 1]));
    const card = row => make('div', { class: 'card', 'data-key': roomLink(row) }, line(row), row.past && chart(sketch(row), { unit: row.unit, sigma: row.sigma, isPartial: Boolean(missing),
      bounds: boundsOf(row), annotations: fromEvents(events.filter(event => isAboutRoom(event, row))), isSmall: true, zoomTo: { screen: 'room', of: roomOf(row) } }));
    const shown = Math.max(ROWS_MAX, rows.filter(urgency).length);
    return make('section', { class: 'rooms', 'data-key': `region ${region?.id}` },
      make('div', { class: 'head' }, make('h2', {}, title), region && state(region, gateways)),
      rooms.length <= CARDS_MAX ? make('div', { class: 'cards' }, rows.map(card)) : lines(rows.slice(0, shown)),
      rows.length > shown && make('details', {}, make('summary', {}, count(rows.length - shown, 'more room')), lines(rows.slice(shown))));
  });
}

/** By name, and what is asked for most often first. */
function byName(a, b) {
  const [left, right] = [a, b].map(row => (isAutomatic(row) ? '' : nameOf(row)));
  return left.localeCompare(right, undefined, { numeric: true }) || (b.quantity === 'temp') - (a.quantity === 'temp') || a.quantity.localeCompare(b.quantity);
}

function state(region, gateways) {
  if (region.state === 'unreachable') return make('span', { class: 'bad' }, 'cannot be reached');
  const own = gateways.filter(gateway => gateway.region === region.id && gateway.liveness !== 'left');
  const up = own.filter(gateway => gateway.liveness === 'alive').length;
  return make('span', { class: up < own.length ? 'bad' : 'soft' }, up < own.length ? `${up} of ${count(own.length, 'gateway')}` : count(up, 'gateway'));
}

function room(row, before, isGone, gateways, alarms) {
  const isSame = before && !isAutomatic(row) && nameOf(before) === nameOf(row);
  const [alarm] = ringingIn(row, alarms);
  const [words, level] = isGone ? ['unreachable', 'soft'] : alarm ? [`alarm: ${alarm.name}`, 'bad'] : verdict(row, gateways);
  return make('a', { class: `room${isSame ? ' same' : ''}${alarm ? ' ringing' : ''}`, href: roomLink(row), 'data-key': roomLink(row) },
    make('div', { class: 'what' }, breakable(nameOf(row))),
    make('div', { class: 'kind' }, nameOf(row) === quantity(row.quantity) ? '' : quantity(row.quantity)),
    value(row, isGone), isGone ? make('div') : dots(row), spark(row.past, row.sigma),
    make('div', { class: `note ${level}` }, words));
}

/** What a room's value is; where none is known, the last one in grey. */
export function value(row, isGone = false) {
  const shown = (kind, main, more) => make('div', { class: `value ${kind}` }, make('b', {}, main), make('span', {}, more));
  if (!isGone && row.status === 'inconsistent' && row.interval) {
    const [low, high] = row.interval;
    const sigma = (high - low) / 8;
    return shown('wide', `${number(low, sigma)} to ${number(high, sigma)}`, unit(row));
  }
  if (isGone || row.value == null) {
    const last = row.past?.values.findLast(value => value != null) ?? row.value;
    return shown('gone', number(last, row.sigma), last == null ? '' : `${unit(row)}, old`);
  }
  if (row.kind === 'state') return shown('', row.used > 1 ? `${row.value} of ${row.used} on` : row.value ? 'on' : 'off', '');
  return shown('', number(row.value, row.sigma), sure(row) + unit(row));
}
