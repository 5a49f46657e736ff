// The past of a room as a small line, with its highest and lowest value.

import { make } from './dom.js';
import { area, limits, path, stroke } from './line.js';
import { number } from './words.js';

const [WIDTH, HEIGHT, MARGIN] = [200, 32, 3];
/** The scale spans at least so many uncertainties, so that noise looks small. */
export const LEAST_SIGMAS = 12;

/** `past` has `values`, and the `min` and `max` of the readings behind them. */
export function spark(past, sigma) {
  const values = past?.values ?? [];
  const there = [values, past?.min, past?.max].flat().filter(value => value != null);
  const seen = limits(there, LEAST_SIGMAS * (sigma || 0));
  if (!seen) return make('div', { class: 'spark' });
  const [low, high] = seen;
  const x = place => (place / Math.max(1, values.length - 1)) * WIDTH;
  const y = value => MARGIN + ((high - value) / (high - low)) * (HEIGHT - 2 * MARGIN);
  const newest = values.findLastIndex(value => value != null);
  const isNow = newest >= values.length - 3;
  const ends = [Math.max(...there), Math.min(...there)].map(value => number(value, (high - low) / LEAST_SIGMAS));
  return make('div', { class: 'spark', 'aria-hidden': 'true' },
    make('svg', { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: 'none' },
      past.min && make('path', { class: 'band', d: area(past.min, past.max, past.step_ms, x, y) }),
      stroke('fused', path(values, past.step_ms, x, y)),
      isNow && stroke('tip', `M${x(newest)} ${y(values[newest])}h.01`)),
    make('div', { class: 'ends' }, [...new Set(ends)].map(end => make('span', {}, end))));
}
