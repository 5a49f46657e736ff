// The first screen: whether anything needs you, what to do then, and what is measured.

import { ageOf, offlineCount, unreachableCount, unreachableText } from './age.js';
import { ringingIn, waitingIn, waits } from './alarms.js';
import { fromEvents, isAboutRoom } from './annotations.js';
import { boundsOf, chart, sketch } from './chart.js';
import { breakable, make } from './dom.js';
import { dots, rejected, verdict } from './dots.js';
import { happened } from './events.js';
import { mark } from './marks.js';
import { isAutomatic, nameOf, regionName } from './names.js';
import { SPANS, link, roomLink, roomOf } from './place.js';
import { spark } from './spark.js';
import { Count, clock, count, number, quantity, sure, unit, length } from './words.js';

export function now({ overview, alarms, wanted, place }) {
  const step = overview.rooms[0]?.past?.step_ms;
  return [
    make('h1', {}, overview.past && make('span', { class: 'then' }, `${clock(overview.time)} `), headline(wanted.length, overview, alarms, overview.past)),
    make('p', { class: 'sum' }, summary(overview, overview.past), !alarms.rules && !alarms.silent && !overview.past && ' No alarm is set up.'),
    make('div', { class: 'columns' },
      make('div', {},
        wanted.length > 0 && make('ul', { class: 'needs' }, wanted.map(need)),
        rooms(overview, alarms),
        overview.history_missing && make('p', { class: 'soft' }, `Past readings of ${overview.history_missing.join(', ')} may be missing.`),
        overview.more_rooms > 0 && make('p', { class: 'soft' }, `and ${overview.more_rooms} more: search for a name or a label, or run `, make('code', {}, 'sensorctl fuse')),
        overview.rooms.length === 0 && nothing(overview)),
      make('aside', {},
        make('h2', {}, 'What happened'),
        make('p', { class: 'soft' }, `As ${overview.answered_by} saw it`),
        happened(overview.events ?? [], 9, overview),
        make('p', {}, make('a', { class: 'plain', href: link({ screen: 'events' }) }, 'All events →')),
        overview.rooms.length > 0 && make('p', { class: 'key' }, `Lines show ${SPANS[place.span]}${step ? `, as means of ${length(step)}` : ''}. `
          + 'Shaded: from the lowest to the highest reading. '
          + (overview.rooms.length > CARDS_MAX ? 'Each dot is one sensor; a red mark is one that is rejected.' : 'The latest alarms are red, and rejections yellow. Drag to zoom.')))),
  ];
}

/** Whether the gateway has just started, and cannot tell yet that all is well. */
export const isConnecting = (problems = []) => problems.some(({ code }) => code === 'connecting');

/** The worst that the screen shows. */
function headline(wanted, { rooms, gateways, problems }, { alarms, last_known: reported = [] }, isPast) {
  if (wanted) return `${isPast ? `${Count(wanted, 'thing')} needed` : Count(wanted, 'thing needs', 'things need')} you.`;
  const [is, are] = isPast ? ['was', 'were'] : ['is', 'are'];
  const found = [
    [alarms.filter(alarm => alarm.state === 'ringing').length + sum(reported, row => row.ringing + row.silenced), 'alarm', 'ringing'],
    [gateways.filter(gateway => gateway.connecting).length, 'gateway', 'connecting'],
    [alarms.filter(alarm => alarm.state === 'waiting').length, 'alarm', 'waiting to ring'],
    [rooms.filter(row => row.status === 'inconsistent' && !row.old).length, 'group', 'inconsistent'],
    [sum(rooms, rejected), 'sensor', 'rejected'],
    [sum(rooms, offlineCount), 'sensor', 'offline'],
    [sum(rooms, unreachableCount), 'sensor', 'unreachable'],
  ].find(([n]) => n > 0);
  if (!found && isConnecting(problems)) return 'This gateway is connecting to the others.';
  if (!found) return isPast ? 'No problem is on record.' : 'Nothing needs you.';
  const [n, what, state] = found;
  return `${Count(n, `${what} ${is}`, `${what}s ${are}`)} ${state}.`;
}

const sum = (rows, of) => rows.reduce((total, row) => total + of(row), 0);

function summary({ gateways, rooms, answered_by: recorder }, isPast) {
  const [is, are] = isPast ? ['was', 'were'] : ['is', 'are'];
  if (isPast && !gateways.length) return `${recorder} has no record of gateways at that time.`;
  const there = gateways.filter(gateway => gateway.liveness !== 'left');
  const up = there.filter(gateway => gateway.liveness === 'alive').length;
  const sensors = sum(there, gateway => gateway.sensors);
  const out = sum(rooms, rejected);
  const all = there.length === 1 ? `The gateway ${is} up` : `All ${there.length} gateways ${are} up`;
  const left = out > 0 && [' ', make('a', { href: link({ screen: 'sensors' }) }, `${Count(out, `sensor ${is}`, `sensors ${are}`)} left out`), ' of the estimates.'];
  return [`${count(sensors, 'sensor')}. ${up === there.length ? all : `${up} of ${there.length} gateways ${are} up`}${isPast ? `, as far as ${recorder} has recorded` : ''}.`, left];
}

export const need = ({ key, level = 'bad', title, more, to, act }) => make('li', { 'data-key': key, 'data-level': level }, mark(level),
  make(to ? 'a' : 'div', { href: to, class: 'plain' }, make('b', {}, title), more && make('small', {}, more)), act);

const nothing = overview => make('p', {}, overview.past ? 'There are no rooms with readings at that time.' : overview.gateways.some(gateway => gateway.sensors > 0)
  ? ['No two sensors measure the same, so there is nothing to compare. ', make('a', { href: link({ screen: 'sensors' }) }, 'All sensors')]
  : ['There are no readings yet. ', make('code', {}, 'sensorctl config example node'), ' shows how to add a sensor.']);

/* Rooms by region. */

/** Up to this many rooms have a chart each. */
const CARDS_MAX = 6;
/** A region with more rooms folds away those that are fine. */
const ROWS_MAX = 14;

const isBeyondLimit = ({ value, limits = [] }) => value != null && limits.some(({ above, below }) => value > (above ?? Infinity) || value < (below ?? -Infinity));

function rooms(overview, alarms) {
  const { rooms, regions, gateways, events, history_missing: missing } = overview;
  const urgency = row => (ringingIn(row, alarms).length ? 5 : waitingIn(row, alarms).length ? 4 : isBeyondLimit(row) ? 3 : { bad: 2, warn: 1 }[verdict(row, overview)[1]] ?? 0);
  const sorted = rooms.toSorted((a, b) => urgency(b) - urgency(a) || byName(a, b));
  const sections = [...regions, null].map(region => ({ region, rows: sorted.filter(row => (regions.find(({ id }) => id === row.region) ?? null) === region) }));
  return sections.filter(({ rows }) => rows.length).sort((a, b) => urgency(b.rows[0]) - urgency(a.rows[0])).map(({ region, rows }) => {
    const title = region ? region.label ?? (regions.length > 1 ? region.id : 'Measured') : 'Everywhere';
    const line = (row, before) => roomLine(row, overview, alarms, { before });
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
  if (region.state === 'connecting') return make('span', { class: 'soft' }, 'connecting');
  const own = gateways.filter(gateway => gateway.region === region.id && gateway.liveness !== 'left');
  if (!own.length) return null;
  const up = own.filter(gateway => gateway.liveness === 'alive').length;
  return make('span', { class: up < own.length ? 'bad' : 'soft' }, up < own.length ? `${up} of ${count(own.length, 'gateway')}` : count(up, 'gateway'));
}

/** A room in one line. Its name is left out after the room `before`, if that has the same. */
export function roomLine(row, overview, alarms, { before, withRegion }) {
  const isSame = before && !isAutomatic(row) && nameOf(before) === nameOf(row);
  const [[ringing], [waiting]] = [ringingIn(row, alarms), waitingIn(row, alarms)];
  const alarm = ringing ? (overview.past ? 'alarm' : `alarm: ${ringing.name}`) : waiting && waits(waiting, overview);
  const [words, level] = alarm ? [[unreachableText(row, overview), alarm].filter(Boolean).join('; '), ringing ? 'bad' : 'warn'] : verdict(row, overview);
  const kind = [nameOf(row) !== quantity(row.quantity) && quantity(row.quantity), withRegion && regionName(overview, row.region)];
  return make('a', { class: `room${isSame ? ' same' : ''}${ringing ? ' ringing' : waiting ? ' waiting' : ''}`, href: roomLink(row), 'data-key': roomLink(row) },
    make('div', { class: 'what' }, breakable(nameOf(row))),
    make('div', { class: 'kind' }, kind.filter(Boolean).join(', ')),
    value(row, overview), dots(row), spark(row.past, row.sigma),
    make('div', { class: `note ${level}` }, words));
}

/** A room's value. If it has no current one, its last in grey, with the age. */
export function value(row, overview) {
  const [kind, main, more] = parts({ ...row, ...row.old });
  const age = row.old && ageOf(row.old.time, overview);
  const old = main === '–' ? ` no reading${age ? ` for ${age}` : ''}` : `${unit(row)}, old${age ? ` (${age})` : ''}`;
  return make('div', { class: `value ${kind}${row.old ? ' gone' : ''}` }, make('b', {}, main), make('span', {}, row.old ? old : more));
}

/** The style of an estimate, its number, and what follows that. */
function parts(row) {
  if (row.status === 'inconsistent' && row.interval) {
    const [low, high] = row.interval;
    const sigma = (high - low) / 8;
    return ['wide', `${number(low, sigma)} to ${number(high, sigma)}`, unit(row)];
  }
  if (row.value == null) return ['gone', '–', ''];
  if (row.kind === 'state') return ['', row.used > 1 ? `${row.value} of ${row.used} on` : row.value ? 'on' : 'off', ''];
  return ['', number(row.value, row.sigma), sure(row) + unit(row)];
}
