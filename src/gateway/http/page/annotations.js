// The time spans in which alarms rang and sensors were rejected.

/** @import { Annotation, LogEvent, Overview, PastEstimate, Room, Sensor } from './types.js' */
import { ask } from './ask.js';

const EVENTS_MAX = 5000;

/**
 * The events of a room or channel, or null if they are not available. Only a region's own gateways log its alarms.
 * @type {(filter: Record<string, string>, region: string | null | undefined, overview: Overview) => Promise<LogEvent[] | null>}
 */
export function askEventsOf(filter, region, { gateways, answered_by: own }) {
  const there = gateways.filter(gateway => gateway.region === region);
  const other = there.some(({ id }) => id === own) ? null : there.find(gateway => gateway.liveness === 'alive') ?? there[0];
  const query = new URLSearchParams({ ...filter, limit: String(EVENTS_MAX) });
  return ask(`${other ? `via/${encodeURIComponent(other.id)}/` : ''}v1/events?${query}`).then(answer => answer.events, () => null);
}

/** @type {(event: LogEvent, row: Room & { sensors: Sensor[], rejected: Sensor[] }) => boolean} */
export function isAboutRoom(event, row) {
  if (event.room !== row.group || (row.region && event.region !== row.region)) return false;
  if (event.alarm) return (event.quantity ?? row.quantity) === row.quantity;
  return [...row.sensors, ...row.rejected].some(({ node, channel }) => node === event.gateway && channel === event.channel);
}

/** @type {(events: LogEvent[]) => Annotation[]} */
export function fromEvents(events) {
  /** @type {Annotation[]} */
  const found = [];
  /** @type {Map<string, Annotation>} */
  const open = new Map();
  for (const { kind, time, text, alarm, room, gateway, channel } of events.toReversed()) {
    const key = alarm ?? `${room} ${gateway}:${channel}`;
    const begun = open.get(key);
    if (begun && ['alarm_over', 'sensor_believed', 'unlisted'].includes(kind)) {
      begun.to = Date.parse(time);
      open.delete(key);
    } else if (!begun && ['alarm_rings', 'sensor_doubted'].includes(kind)) {
      found.push({ kind: alarm ? 'alarm' : 'rejected', label: alarm ? text : `${gateway}:${channel} rejected`, from: Date.parse(time), to: Infinity, gateway: alarm ? undefined : gateway });
      open.set(key, found[found.length - 1]);
    }
  }
  return found;
}

/**
 * Rejections in estimates that were computed from the history, which also covers imported readings.
 * @type {(estimates: PastEstimate[], step: number, isWanted?: (sensor: Sensor) => boolean) => Annotation[]}
 */
export const fromEstimates = (estimates, step, isWanted = () => true) => estimates.flatMap(({ time, rejected }) => rejected.filter(isWanted).map(({ node, channel }) =>
  ({ kind: 'rejected', label: `${node}:${channel} rejected`, from: Date.parse(time), to: Date.parse(time) + step, gateway: node })));
