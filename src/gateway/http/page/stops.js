// The times in which the readings of a gateway had stopped. The history holds its last values through them, and charts do not.

/** @import { Annotation, PastEstimate, Sensor } from './types.js' */
/** @import { Row } from './history.js' */
import { ask } from './ask.js';
import { keyOf } from './place.js';
import { list, period } from './words.js';

/** @typedef {{ gateway: string, from: number, to: number }} Stop */
/** @typedef {{ from: number, to: number, step: number }} Grid */

/** Stops that are named below a chart. */
const NAMED_MAX = 5;

/**
 * The stops of these gateways in a period, by the events of the gateway that serves the page.
 * @type {(gateways: string[], period: { from: number, to: number }) => Promise<Stop[]>}
 */
export async function askStops(gateways, { from, to }) {
  /** @type {{ stops: { gateway: string, from: string, until: string }[] }} */
  const { stops } = await ask(`v1/overview/stops?${new URLSearchParams({ since: new Date(from).toISOString(), until: new Date(to).toISOString() })}`);
  return stops.filter(stop => gateways.includes(stop.gateway)).map(stop => ({ gateway: stop.gateway, from: Date.parse(stop.from), to: Date.parse(stop.until) }));
}

/**
 * Whether the point of the span that begins at `time` is drawn within a stop of a gateway.
 * @type {(stops: Stop[], gateway: string, time: string, grid: Grid) => boolean}
 */
function isStopped(stops, gateway, time, { step, to }) {
  const point = Math.min(Date.parse(time) + step / 2, to);
  return stops.some(stop => stop.gateway === gateway && stop.from <= point && point <= stop.to);
}

/**
 * Whether a summary within a stop has only a value from before.
 * @type {(row: Row, stops: Stop[], grid: Grid) => boolean}
 */
export const isHeld = (row, stops, grid) => row.count === 0 && isStopped(stops, row.node, row.time, grid);

/**
 * The estimates that rest on more than held values, and their rejections of other values. `measured` has the lines of the sensors that are
 * drawn, by key. Any other sensor is taken to be held within the stops of its gateway.
 * @type {(estimates: PastEstimate[], room: { sensors: Sensor[], unlisted: number, measured: Map<string, (number | null)[]> }, stops: Stop[], grid: Grid) => PastEstimate[]}
 */
export function withoutHeld(estimates, { sensors, unlisted, measured }, stops, grid) {
  return estimates.flatMap(estimate => {
    const index = Math.floor((Date.parse(estimate.time) - grid.from) / grid.step);
    /** @param {Sensor} sensor */
    const isMissing = sensor => isStopped(stops, sensor.node, estimate.time, grid) && measured.get(keyOf(sensor))?.[index] == null;
    const missing = sensors.filter(isMissing).length;
    const isHole = missing > 0 && estimate.sensors_min == null && estimate.n <= missing + (missing === sensors.length ? unlisted : 0);
    return isHole ? [] : [{ ...estimate, rejected: estimate.rejected.filter(sensor => !isMissing(sensor)) }];
  });
}

/**
 * The parts of these marks that lie outside the stops of the gateways whose sensors they call rejected.
 * @type {(marks: Annotation[], stops: Stop[]) => Annotation[]}
 */
export const outsideStops = (marks, stops) => stops.reduce((parts, stop) => parts.flatMap(mark => (mark.gateway === stop.gateway
  ? [{ ...mark, to: Math.min(mark.to, stop.from) }, { ...mark, from: Math.max(mark.from, stop.to) }].filter(({ from, to }) => from < to)
  : [mark])), marks);

/** @type {(stop: Stop) => Annotation} */
export const stopMark = ({ gateway, from, to }) => ({ kind: 'outage', label: `${gateway} offline or unreachable`, from, to });

/**
 * A sentence that names the latest stops.
 * @type {(stops: Stop[]) => string}
 */
export function stopNote(stops) {
  const named = stops.toSorted((a, b) => a.from - b.from).slice(-NAMED_MAX).map(({ gateway, from, to }) => `${gateway} ${period(from, to)}`);
  const more = stops.length > NAMED_MAX ? [`${stops.length - NAMED_MAX} earlier`] : [];
  return stops.length ? `Offline or unreachable: ${list([...named, ...more])}. ` : '';
}
