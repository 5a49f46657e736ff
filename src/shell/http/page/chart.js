// The past of one room at its full size: the fused value with its uncertainty, each sensor, and when a limit would have rung.

import { make } from './dom.js';
import { area, limits, path, stroke } from './line.js';
import { LEAST_SIGMAS } from './spark.js';
import { clock, date, number } from './words.js';

/** Room for the numbers at the left, for names at the right, and for times below; narrow screens name nothing at the right. */
const [LEFT, RIGHT, BELOW, ABOVE] = [46, 150, 26, 8];
const NARROW = 600;
/** Height of a line of text. */
const TEXT = 15;

const STEPS_MS = [1, 2, 5, 10, 15, 30, 60, 120, 180, 360, 720, 1440, 2880, 7200, 14400].map(minutes => minutes * 60e3);

/**
 * `past` is `{from, to, step, values, low, high, sensors: [{name, isWrong, values}]}`; `bounds` are the limits of alarms, and
 * `rings` are times `[from, to]`. A sensor's `kind` is the class of its line.
 */
export function chart(past, { width, sigma, bounds = [], rings = [], isNamed = width >= NARROW }) {
  const [height, right] = [width < NARROW ? 250 : 330, isNamed ? RIGHT : 8];
  const drawn = past.sensors.flatMap(sensor => sensor.values);
  const seen = limits([...past.values, ...past.low, ...past.high, ...drawn], LEAST_SIGMAS * (sigma || 0));
  if (!seen) return make('p', { class: 'chart soft' }, 'There are no readings in this period.');
  const [low, high] = withLimits(seen, bounds);
  const shown = bounds.filter(limit => limit >= low && limit <= high);
  const [inner, floor] = [width - LEFT - right, height - BELOW];
  const at = time => LEFT + ((time - past.from) / (past.to - past.from)) * inner;
  const x = place => at(past.from + (place + 0.5) * past.step);
  const y = value => ABOVE + ((high - value) / (high - low)) * (floor - ABOVE);
  const text = (kind, x, y, ...words) => make('text', { class: kind, x, y }, ...words);
  const ends = isNamed ? names(past, y, shown.map(limit => [limit, `limit ${number(limit)}`, 'bad'])) : [];
  return make('svg', { class: 'chart', width, height, viewBox: `0 0 ${width} ${height}`, role: 'img', 'aria-label': words(past, sigma) },
    rings.map(([from, to]) => make('path', { class: 'ring', d: `M${at(from)} ${ABOVE}H${Math.max(at(to), at(from) + 2)}V${floor}H${at(from)}Z` })),
    values(low, high).map(value => [make('path', { class: 'axis', d: `M${LEFT} ${y(value)}H${LEFT + inner}` }), text('left', LEFT - 8, y(value) + 4, number(value))]),
    times(past, inner).map(time => text('below', at(time), height - 6, clock(time) === clock(new Date(time).setHours(0, 0)) || past.to - past.from > 20 * 86400e3 ? date(time) : clock(time))),
    make('path', { class: 'band', d: area(past.low, past.high, x, y) }),
    past.sensors.map(sensor => stroke(sensor.kind ?? (sensor.isWrong ? 'wrong' : 'sensor'), path(sensor.values, x, y))),
    shown.map(limit => make('path', { class: 'line limit', d: `M${LEFT} ${y(limit)}H${LEFT + inner}` })),
    stroke('fused', path(past.values, x, y)),
    ends.map(([place, name, level]) => text(`name ${level}`, LEFT + inner + 8, place + 4, name)));
}

/** A limit that is near is part of the picture. */
function withLimits([low, high], bounds) {
  const reach = (high - low) * 0.8;
  const near = bounds.filter(limit => limit > low - reach && limit < high + reach);
  const [from, to] = [Math.min(low, ...near), Math.max(high, ...near)];
  const margin = (to - from) * 0.05;
  return [from - margin, to + margin];
}

/** Round numbers between two values. */
function values(low, high) {
  const raw = (high - low) / 7;
  const power = 10 ** Math.floor(Math.log10(raw));
  const step = [1, 2, 5, 10].find(factor => factor * power >= raw) * power;
  const [first, last] = [Math.ceil(low / step), Math.floor(high / step)];
  return Array.from({ length: last - first + 1 }, (_, place) => Number(((first + place) * step).toPrecision(12)));
}

/** Round times of the reader's clock. */
function times({ from, to }, width) {
  const step = STEPS_MS.find(step => (to - from) / step <= width / 90) ?? Math.ceil((to - from) / (width / 90) / 86400e3) * 86400e3;
  const zone = new Date(from).getTimezoneOffset() * 60e3;
  const first = Math.ceil((from - zone) / step) * step + zone;
  return Array.from({ length: Math.max(0, Math.floor((to - first) / step) + 1) }, (_, place) => first + place * step);
}

/** What the lines are called, at their ends and without overlaps: `[height, name, level]`. */
function names(past, y, bounds) {
  const end = values => values.slice(-values.length / 10 - 2).findLast(value => value != null);
  const wrong = past.sensors.filter(sensor => sensor.isWrong).slice(0, 6).map(sensor => [end(sensor.values), `${sensor.name}, rejected`, 'bad']);
  const all = [[end(past.values), 'estimate', 'fused'], ...wrong, ...bounds].filter(line => line[0] != null);
  let free = -Infinity;
  return all.map(([value, ...rest]) => [y(value), ...rest]).sort((a, b) => a[0] - b[0]).map(([place, ...rest]) => {
    free = Math.max(place, free + TEXT);
    return [free, ...rest];
  });
}

function words(past, sigma) {
  const there = past.values.filter(value => value != null);
  if (!there.length) return 'Chart of the sensors';
  const [low, high] = [Math.min(...there), Math.max(...there)].map(value => number(value, sigma));
  return `From ${clock(past.from)} to ${clock(past.to)} between ${low} and ${high}`;
}
