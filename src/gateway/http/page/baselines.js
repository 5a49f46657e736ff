// The baselines of the sensors in view, and the reasons for their marks.

import { ask } from './ask.js';
import { make } from './dom.js';

/** @typedef {{ offset: number, distance: number, limit?: number, levels?: number[], learning: boolean }} Baseline */
/** @typedef {{ key: string, unit?: string, baseline?: Baseline, mark?: string, isMissing?: boolean }} Diagnosis */

/** @type {(keys: string[]) => Promise<Diagnosis[]>} */
export function askBaselines(keys) {
  return Promise.all(keys.map(async key => {
    const [node, ...channel] = key.split(':');
    try {
      const { sensors } = await ask(`v1/baselines?${new URLSearchParams({ node, channel: channel.join(':') })}`);
      return { key, ...sensors[0] };
    } catch {
      return { key, isMissing: true };
    }
  }));
}

/** @type {(baseline: Baseline, unit?: string) => string} */
function describe({ offset, distance, limit, levels, learning }, unit) {
  const places = limit ? Math.min(Math.max(1 - Math.floor(Math.log10(limit)), 0), 9) : 2;
  /** @param {number} value */
  const amount = value => `${value.toFixed(places)}${unit ? ` ${unit}` : ''}`;
  /** @param {number} value */
  const apart = value => `${amount(Math.abs(value))} ${value < 0 ? 'below' : 'above'}`;
  const range = levels && levels[0] !== levels[1] ? `, between ${levels.map(amount).join(' and ')}` : '';
  const usual = `usually reads ${apart(offset)} its peers${limit ? `, give or take ${amount(limit)}` : ''}`;
  return `${usual} (${learning ? 'still learning' : 'learned'}${range}). Lately it reads ${apart(distance)}.`;
}

/** @param {Diagnosis[]} found */
export function baselines(found) {
  return found.map(({ key, unit, baseline, mark, isMissing }) => [
    isMissing && make('p', { class: 'soft' }, `The baseline of ${key} is not available from its gateway.`),
    baseline && make('p', { class: 'soft' }, `${key} ${describe(baseline, unit)}`),
    mark && make('p', { class: 'warn' }, `${key} is marked: ${mark}.`,
      mark.startsWith('drift') && ' That may be a true local change. If it was moved or replaced, run “sensorctl calibrate” with --moved or --replaced.'),
  ]);
}
