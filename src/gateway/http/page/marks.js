// Signs that have a shape besides their colour.

import { make } from './dom.js';

const SHAPES = { bad: 'M5 0 10 9.5H0z', warn: 'M5 0 10 5 5 10 0 5z', lost: 'M0 2 2 0 5 3 8 0 10 2 7 5 10 8 8 10 5 7 2 10 0 8 3 5z', good: 'M5 0a5 5 0 1 0 .01 0z', info: 'M5 3a2 2 0 1 0 .01 0z' };

export const mark = level =>
  make('svg', { viewBox: '0 0 10 10', class: `mark ${level}`, 'aria-hidden': 'true' }, make('path', { d: SHAPES[level] ?? SHAPES.info }));

/** The sign of the browser's tab. */
export function icon(level) {
  const colour = { bad: '#c9372c', warn: '#d98e04', lost: '#808080', good: '#2c8a4b' }[level];
  const drawn = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 10 10"><path d="${SHAPES[level]}" fill="${colour}"/></svg>`;
  return `data:image/svg+xml,${encodeURIComponent(drawn)}`;
}
