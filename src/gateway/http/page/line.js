// Values over time as the path of a sparkline. Where nothing was measured, nothing is drawn.

import { make } from './dom.js';

/** A line has a gap where two values are more than so many times as far apart as usual. */
const GAP = 2.5;
/** With steps of this length or more, a single missing value is a gap too. */
const [LONG_STEP_MS, LONG_GAP] = [15 * 60e3, 1.9];
/** Drawn for a value without a neighbour. */
const DOT = 'm-1.5 0a1.5 1.5 0 1 0 3 0a1.5 1.5 0 1 0-3 0';

/** Draws `values`, with null for none, where `x(place)` and `y(value)` say. */
export function path(values, step, x, y) {
  return runs(values, step).map(run => `M${run.map(place => point(place, values[place], x, y)).join('L')}${run.length > 1 ? '' : DOT}`).join('');
}

/** The area between two lines that have their holes at the same places. */
export function area(low, high, step, x, y) {
  const there = runs(high, step).filter(run => run.length > 1);
  return there.map(run => {
    const [over, under] = [run.map(place => point(place, high[place], x, y)), run.map(place => point(place, low[place], x, y))];
    return `M${[...over, ...under.reverse()].join('L')}Z`;
  }).join('');
}

const point = (place, value, x, y) => `${round(x(place))} ${round(y(value))}`;
const round = number => Number(number.toFixed(1));

/** The places that have values, divided where there are none. */
export function runs(values, step) {
  const places = values.flatMap((value, place) => (value == null ? [] : [place]));
  // The distances on one side tell what is usual: a sensor may have been read at several rates.
  const usual = (...indexes) => {
    const distances = indexes.map(index => places[index] - places[index - 1]).filter(distance => distance > 0);
    return distances.length ? Math.min(...distances) : 1;
  };
  const found = [];
  places.forEach((place, index) => {
    const most = (step >= LONG_STEP_MS ? LONG_GAP : GAP) * Math.max(usual(index - 2, index - 1), usual(index + 1, index + 2));
    if (index === 0 || place - places[index - 1] > most) found.push([]);
    found.at(-1).push(place);
  });
  return found;
}

/** The lowest and highest of all that is given, no nearer to each other than `least`. */
export function limits(values, least) {
  const there = values.filter(value => value != null);
  if (!there.length) return null;
  const [low, high] = there.reduce(([low, high], value) => [Math.min(low, value), Math.max(high, value)], [Infinity, -Infinity]);
  const wanting = Math.max(0, (least || Math.abs(high) * 1e-3 || 1) - (high - low)) / 2;
  return [low - wanting, high + wanting];
}

/** A line that is as thin however the drawing is stretched. */
export const stroke = (kind, d) => make('path', { class: `line ${kind}`, d, 'vector-effect': 'non-scaling-stroke' });
