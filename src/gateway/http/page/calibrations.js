// The calibration records of the sensors in view, and whether they still hold.

import { ask } from './ask.js';
import { make } from './dom.js';

/** @typedef {{ node: string, channel: string, unit?: string, offset: number, gain: number, date?: string, origin?: string, holds: boolean, note?: string }} Calibration */

/** @type {(keys: string[]) => Promise<Calibration[]>} */
export async function askCalibrations(keys) {
  const answers = await Promise.all(keys.map(key => ask(`v1/calibrations?pattern=${encodeURIComponent(key)}`)));
  return answers.flatMap(answer => answer.calibrations);
}

/** @param {Calibration[]} records */
export function calibrations(records) {
  if (!records.length) return make('p', { class: 'soft' }, 'Not calibrated: estimates use the raw values. See “sensorctl calibrate --help”.');
  return records.map(({ node, channel, unit, offset, gain, date, origin, holds, note }) => {
    const line = `${gain} × value ${offset < 0 ? '−' : '+'} ${Math.abs(offset)}${unit ? ` ${unit}` : ''}`;
    const made = [date, origin].filter(Boolean).join(', ');
    return make('p', { class: holds ? 'soft' : 'warn' },
      `${node}:${channel} is calibrated: estimates use ${line}${made && ` (${made})`}. The values above are raw.`,
      !holds && ' The calibration no longer holds.', note && ` Note: ${note}.`);
  });
}
