// One room: its value, what that proves, its past, and who says what.

import { ask } from './ask.js';
import { chart } from './chart.js';
import { make } from './dom.js';
import { rings, trial, typed } from './limit.js';
import { nameOf, regionName, spotOf } from './names.js';
import { value } from './now.js';
import { SPANS, link, roomOf, spanMs } from './place.js';
import { cell, head } from './table.js';
import { count, number, quantity, unit } from './words.js';

/** Sensors that are drawn one by one. */
const DRAWN = 8;

export const find = (overview, of) => overview.rooms.find(row => roomOf(row).every((part, place) => part === of[place]));

/** The past of a room as the chart wants it. */
export async function askPast(row, { at, span }) {
  const until = at ?? Date.now();
  const times = { since: new Date(until - spanMs(span)).toISOString(), until: new Date(until).toISOString() };
  const of = { quantity: row.quantity, group: row.group, ...(row.region && { region: row.region }) };
  const fused = await ask(`v1/fuse/history?${new URLSearchParams({ ...of, ...times })}`);
  const [from, to, step] = [Date.parse(fused.since), Date.parse(fused.until), fused.every_ms];
  const first = Math.floor(from / step) * step;
  const grid = (rows, read) => {
    const values = Array(Math.ceil((to - first) / step)).fill(null);
    rows.forEach(one => (values[Math.floor((Date.parse(one.time) - first) / step)] = read(one)));
    return values;
  };
  const own = fused.estimates.filter(one => (one.unit ?? '') === (row.unit ?? '') && one.status === 'ok');
  const edge = sign => one => (one.value == null ? null : one.value + sign * 2 * (one.sigma ?? 0));
  const sensors = [...row.rejected.map(sensor => ({ ...sensor, isWrong: true })), ...row.sensors].slice(0, DRAWN);
  const drawn = await Promise.all(sensors.map(async sensor => {
    const pattern = `${sensor.node}:${escaped(sensor.channel)}`;
    const { rows } = await ask(`v1/history?${new URLSearchParams({ pattern, every: `${step}ms`, ...times })}`);
    return { name: spotOf(row)(sensor), isWrong: sensor.isWrong, values: grid(rows.filter(one => (one.unit ?? '') === (row.unit ?? '')), one => one.value) };
  }));
  return { from: first, to, step, values: grid(own, one => one.value), low: grid(own, edge(-1)), high: grid(own, edge(1)), sensors: drawn };
}

/** A channel as a pattern that names it alone. */
const escaped = channel => channel.replace(/[[\]*?]/g, '[$&]');

export function room({ overview, answer: past, trouble, place, width }) {
  const row = find(overview, place.of);
  const back = make('p', {}, make('a', { class: 'plain back', href: link({ screen: 'now' }) }, '← Now'));
  if (!row) return [back, make('h1', {}, 'There is no such room.'), make('p', { class: 'sum' }, 'It may have had another name, or be grouped in another way.')];
  const wish = typed();
  const region = overview.regions.length > 1 && row.region && row.region !== row.group ? `, ${regionName(overview, row.region)}` : '';
  const kind = nameOf(row) === quantity(row.quantity) ? '' : `, ${quantity(row.quantity)}`;
  return [
    back,
    make('h1', {}, `${nameOf(row)}${kind}${region}`),
    make('div', { class: 'big' }, value(row), make('p', {}, proof(row))),
    make('div', { class: 'spans', role: 'group', 'aria-label': 'Length of time' },
      Object.entries(SPANS).map(([span, name]) => make('a', { href: link({ span }), 'aria-current': span === place.span && 'true' }, name)),
      make('span', { class: 'soft wide' }, `${row.unit ? `${row.unit}, ` : ''}times in ${Intl.DateTimeFormat().resolvedOptions().timeZone}`)),
    past ? chart(past, { width, sigma: row.sigma, limit: wish && wish.above, rings: wish ? rings(past, wish) : [] }) : make('p', { class: 'chart soft' }, trouble ? `Nothing is known of the past: ${trouble.message}` : 'Asking for the past…'),
    past && row.kind === 'amount' && trial(row, past, wish),
    table(row),
  ];
}

/** What can be said for certain, and what would make it more certain. */
function proof(row) {
  const spot = spotOf(row);
  const out = row.rejected.map(sensor => `${spot(sensor)} is not believed${sensor.value == null ? '' : `: it says ${number(sensor.value, row.sigma)}`}. `);
  const doubted = out.length > 0 && make('span', { class: 'warn' }, out.slice(0, 2).join(''), out.length > 2 && `And ${out.length - 2} more. `);
  if (row.status === 'inconsistent') return 'The sensors contradict each other, so there is no single value.';
  if (!row.interval || row.value == null) return doubted;
  const [low, high] = row.interval.map(end => number(end, (row.interval[1] - row.interval[0]) / PARTS));
  if (row.spare > 0) {
    const any = row.spare === 1 ? 'any one' : `any ${row.spare}`;
    return [doubted, `Even if ${any} of the ${out.length ? 'other ' : ''}${row.used} sensors ${row.spare === 1 ? 'is' : 'are'} wrong, it is between ${low} and ${high}${unit(row)}.`];
  }
  const more = LEAST_FOR_ONE * (out.length + 1) + 1 - row.n;
  return [doubted, more > 0 && `With ${count(more, 'more sensor')} here, ${out.length ? 'another' : 'one'} could be wrong and nobody misled.`];
}

/** An interval's ends are as exact as a tenth of it. */
const PARTS = 10;
/** For each sensor that may be wrong there must be more than so many in all. */
const LEAST_FOR_ONE = 3;

/** Words for what gateways say in one. */
const REASONS = { outlier: 'too far from the others', range: 'more or less than it can measure', failed: 'gives no value' };

function table(row) {
  const signed = off => `${off > 0 ? '+' : ''}${number(off, row.sigma)}`;
  const [spot, verdict] = [spotOf(row), reason => (reason ? `not believed: ${REASONS[reason] ?? reason}` : 'believed')];
  const line = ({ node, channel, value: says, weight, off, reason }) => make('tr', { 'data-key': `${node}:${channel}`, title: channel },
    cell([spot({ node, channel }), make('small', {}, node), reason && make('small', { class: 'warn' }, verdict(reason))], 'name'), cell(node, 'wide soft'), cell(says == null ? '–' : number(says, row.sigma) + unit(row), 'right'),
    cell(off == null && (says == null || row.value == null) ? '–' : signed(off ?? says - row.value), 'right'),
    cell(reason ? '–' : `${Math.round(weight * 100)} %`, 'right'), cell(verdict(reason), `wide ${reason ? 'warn' : 'soft'}`));
  const rows = [...row.rejected, ...row.sensors];
  const more = row.n - rows.length;
  return rows.length > 0 && make('section', {},
    make('table', { class: 'says' }, head([['Sensor'], ['Gateway', 'wide'], ['Says', 'right'], ['Off by', 'right'], ['Counts', 'right'], ['Verdict', 'wide']]), make('tbody', {}, rows.map(line))),
    more > 0 && make('p', { class: 'soft' }, `and ${count(more, 'more sensor')}`));
}
