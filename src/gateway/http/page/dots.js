// Who says what, in one line: a dot for each sensor, around the fused value.

import { offlineCount, sensorsOf, unreachableText } from './age.js';
import { make } from './dom.js';
import { spotOf } from './names.js';
import { Count, count, number } from './words.js';

const [WIDTH, HEIGHT] = [118, 26];
const MIDDLE = HEIGHT / 2;
/** Half of the line is so many uncertainties of a single sensor long; who is further off gets an arrow at its end. */
const REACH = 6;
/** Dots of more sensors are smaller. */
const MANY = 8;

export function dots(row) {
  const line = make('path', { class: 'axis', d: `M2 ${MIDDLE}H${WIDTH - 2}` });
  const drawing = (attributes, ...children) =>
    make('svg', { class: 'dots', width: WIDTH, height: HEIGHT, viewBox: `0 0 ${WIDTH} ${HEIGHT}`, ...attributes }, line, ...children);
  if (row.old || row.status !== 'ok' || row.value == null || !(row.sigma > 0)) return drawing({ 'aria-hidden': 'true' });
  const believed = sensorsOf(row).used.filter(sensor => sensor.value != null);
  const half = REACH * row.sigma * Math.sqrt(Math.max(1, row.used));
  const x = off => WIDTH / 2 + Math.max(-1, Math.min(1, off / half)) * (WIDTH / 2 - 7);
  const [left, right] = [x(-2 * row.sigma), x(2 * row.sigma)];
  const words = [`${row.used} of ${row.n} sensors agree`, ...row.rejected.filter(isPlaced).map(far(row))].join('; ');
  return drawing({ role: 'img', 'aria-label': words }, make('title', {}, words),
    make('path', { class: 'band', d: `M${left} 3H${right}V${HEIGHT - 3}H${left}Z` }),
    believed.map(sensor => make('circle', { class: 'dot', cx: x(sensor.value - row.value), cy: MIDDLE, r: believed.length > MANY ? 2.4 : 3.2 })),
    row.rejected.filter(isPlaced).map(({ off }) => make('path', { class: 'wrong', d: wrong(x(off), off, half) })));
}

const isPlaced = sensor => sensor.off != null;

const far = row => sensor => `${spotOf(row)(sensor)} is ${number(Math.abs(sensor.off), row.sigma)} ${row.unit ?? ''} ${sensor.off > 0 ? 'above' : 'below'}`;

/** A cross where the sensor stands, or an arrow to where it would. */
function wrong(x, off, half) {
  if (Math.abs(off) <= half) return `M${x - 3} ${MIDDLE - 3}l6 6m0-6l-6 6`;
  const way = Math.sign(off);
  return `M${x - 3 * way} ${MIDDLE - 4.5}l${5 * way} 4.5l${-5 * way} 4.5`;
}

/** The number of a room's sensors that have a fresh reading and are left out. */
export function rejected(row) {
  const offline = row.rejected.length - sensorsOf(row).rejected.length;
  return (row.status === 'ok' ? Math.max(row.n - row.used, row.rejected.length) : row.rejected.length) - offline;
}

/** Whether the sensors of a room measure one value. Doors and detectors are counted instead. */
export const isCompared = row => !['state', 'alarm'].includes(row.kind);

/** What to think of a room, in a few words, and how bad it is. */
export function verdict(row, overview) {
  const [out, gone, all] = [rejected(row), offlineCount(row), row.n + row.stale];
  const offline = [gone === all ? 'all sensors offline' : `${gone} of ${all} sensors offline`, 'warn'];
  if (row.old || row.n === 0) return offline;
  const unreachable = unreachableText(row, overview);
  if (row.status === 'inconsistent') return [['the sensors disagree', unreachable].filter(Boolean).join('; '), 'bad'];
  if (unreachable) return [unreachable, 'warn'];
  if (row.status === 'apart') return [`${count(row.n, 'sensor')}, lowest to highest`, 'soft'];
  const [first] = sensorsOf(row).rejected;
  if (out === 1 && first) return [`${spotOf(row)(first)} rejected`, 'warn'];
  if (out > 0) return [`${Count(out, 'sensor')} of ${row.n} rejected`, 'warn'];
  if (gone > 0) return offline;
  if (row.value == null) return [row.kind === 'counter' ? count(row.n, 'counter') : 'accuracy unknown', 'soft'];
  if (row.n === 1) return ['one sensor', 'soft'];
  return [isCompared(row) ? `all ${row.n} agree` : count(row.n, 'sensor'), 'soft'];
}
