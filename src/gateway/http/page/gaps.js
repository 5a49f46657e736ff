// The times in which a room's sensors have no readings: as words, and as holes in lines.

/** @import { Annotation } from './types.js' */
import { list, moment, period } from './words.js';

/** @typedef {{ from: string, until: string }} Time */
/** @typedef {Time & { sensor: string }} Gap */

/** Sentences, and times or sensors in one sentence. */
const NAMED_MAX = 5;

/**
 * Leaves out the values whose points would be drawn within one of these times.
 * @type {(values: (number | null)[], grid: { from: number, to: number, step: number }, times: Time[]) => (number | null)[]}
 */
export function withHoles(values, { from, to, step }, times) {
  const holes = times.map(time => [Date.parse(time.from), Date.parse(time.until)]);
  return values.map((value, index) => {
    const point = Math.min(from + (index + 0.5) * step, to);
    return holes.some(([start, end]) => start < point && point < end) ? null : value;
  });
}

/** @type {(outage: Time) => Annotation} */
export const outageMark = ({ from, until }) => ({ kind: 'outage', label: 'no readings', from: Date.parse(from), to: Date.parse(until) });

/** @type {(parts: string[]) => string} */
const firstFew = parts => list(parts.length > NAMED_MAX ? [...parts.slice(0, NAMED_MAX), `${parts.length - NAMED_MAX} more`] : parts);

/**
 * Sentences about the gaps of a period. A sensor whose readings begin within it may be new, and lack none.
 * @type {(gaps: Gap[], period: { from: number, to: number, step: number }) => string[]}
 */
export function gapNotes(gaps, { from, to, step }) {
  const first = gaps.filter(gap => Date.parse(gap.from) < from + step && Date.parse(gap.until) < to);
  const beginnings = first.length ? [`First readings in this period: ${firstFew(first.map(gap => `${gap.sensor} from ${moment(gap.until)}`))}. `] : [];
  return [...beginnings, ...missingNotes(gaps.filter(gap => !first.includes(gap)))];
}

/**
 * A sentence for each set of sensors that have the same gaps.
 * @type {(gaps: Gap[]) => string[]}
 */
function missingNotes(gaps) {
  /** @type {Map<string, string[]>} */
  const bySensor = new Map();
  for (const { sensor, from, until } of gaps) {
    if (!bySensor.has(sensor)) bySensor.set(sensor, []);
    bySensor.get(sensor)?.push(period(from, until));
  }

  /** @type {Map<string, string[]>} */
  const byTimes = new Map();
  for (const [sensor, times] of bySensor) {
    const text = firstFew(times);
    byTimes.set(text, [...(byTimes.get(text) ?? []), sensor]);
  }

  const notes = [...byTimes].slice(0, NAMED_MAX).map(([times, sensors]) => `No usable readings of ${firstFew(sensors)}, at least ${times}. `);
  const others = [...byTimes.values()].slice(NAMED_MAX).flat();
  return others.length ? [...notes, `Also with gaps: ${firstFew(others)}.`] : notes;
}
