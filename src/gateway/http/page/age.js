// Old values, and offline and unreachable sensors. The gateway decides which they are, and the page only shows that.

/** @import { Part, Reading, RoomRow } from './types.js' */
import { keyOf } from './place.js';
import { span } from './words.js';

/** How far the gateway's clock is ahead of the browser's. */
let offsetMs = 0;

/** @type {(time: string, askedAt: number) => void} */
export function setClock(time, askedAt) {
  offsetMs = Date.parse(time) - askedAt;
}

/** The present by the gateway's clock, which readings and events have. The browser's may be wrong. */
export const gatewayNow = () => Date.now() + offsetMs;

/**
 * The age of something at the time that an overview shows.
 * @type {(time: string, overview: { time: string }) => string}
 */
export const ageOf = (time, overview) => span(Math.max(2000, Date.parse(overview.time) - Date.parse(time)));

/** @param {RoomRow} row */
export const offlineCount = row => row.stale + (row.lost ?? 0);

/** @param {RoomRow} row */
export const unreachableCount = row => row.unreachable?.n ?? 0;

/**
 * Says which sensors of a room are unreachable, and how old the newest of their values is.
 * @type {(row: RoomRow, overview: { time: string }) => string | undefined}
 */
export function unreachableText(row, overview) {
  if (!row.unreachable) return undefined;
  const newest = row.unreachable.sensors.map(({ time }) => time ?? '').sort().at(-1);
  const which = row.unreachable.n < row.n ? `${row.unreachable.n} of ${row.n + row.stale} sensors ` : '';
  return `${which}unreachable${newest ? `, ${ageOf(newest, overview)} old` : ''}`;
}

/**
 * The sensors that a room lists, each once. Those that are offline have the time of their last reading.
 * @type {(row: RoomRow) => Record<'offline' | 'rejected' | 'used', Part[]>}
 */
export function sensorsOf(row) {
  // Of a region that is lost as a whole, only the room's time may be known.
  const offline = row.offline ?? [];
  const isUnlisted = (/** @type {Part} */ part) => !offline.some(other => keyOf(other) === keyOf(part));
  const [rejected, used] = [row.rejected.filter(isUnlisted), row.sensors.filter(isUnlisted)];
  if (row.old && row.lost === row.n) {
    return { offline: [...offline, ...[...rejected, ...used].map(part => ({ ...part, time: row.old?.time }))], rejected: [], used: [] };
  }
  return { offline, rejected, used };
}

/**
 * Why a latest reading is not current. One that is unreachable still counts.
 * @param {Reading} reading
 */
export function whyStopped({ stopped, liveness, unreachable }) {
  if (stopped === 'replaced') return 'read by another gateway';
  if (stopped) return liveness === 'dead' || liveness === 'left' ? 'gateway offline' : 'offline';
  return unreachable ? 'unreachable' : undefined;
}
