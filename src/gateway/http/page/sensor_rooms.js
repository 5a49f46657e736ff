// The rooms that a sensor belongs to, and whether their estimates use it.

/** @import { Estimate, Member, Overview } from './types.js' */
import { askEventsOf, fromEstimates, fromEvents } from './annotations.js';
import { ask } from './ask.js';
import { make } from './dom.js';
import { nameOf, rejection } from './names.js';
import { keyOf, link, roomLink } from './place.js';
import { number, unit } from './words.js';

/**
 * @param {string} key `NODE:CHANNEL`
 * @param {{ from: number, to: number }} period
 * @param {Overview} overview
 */
export async function askSensorRooms(key, { from, to }, overview) {
  const [node, channel = ''] = key.split(':');
  const region = overview.gateways.find(({ id }) => id === node)?.region;
  /** @type {{ members: Member[], silent: string[] }} */
  const { members, silent } = await ask(`v1/rules/members?${new URLSearchParams({ pattern: key })}`);
  if (silent.length) throw new Error(`no answer from ${silent}`);
  // Without a rule, a sensor is fused with those that have the same channel.
  /** @type {Record<string, string>[]} */
  const filters = members.length ? members.map(({ group }) => ({ group })) : [{ quantity: channel }];
  const queries = filters.map(filter => new URLSearchParams({ ...filter, ...(region && { region }) }));
  const [events, past, ...answers] = await Promise.all([askEventsOf({ channel }, region, overview),
    ask(`v1/fuse/history?${queries[0]}&since=${new Date(from).toISOString()}&until=${new Date(to).toISOString()}`).catch(() => null),
    ...queries.map(query => ask(`v1/fuse?${query}&explain=true`))]);
  /** @type {Estimate[]} */
  const estimates = answers.flatMap(answer => answer.estimates);
  const rooms = estimates.flatMap(room => {
    const parts = room.contributions ?? [];
    return members.length || parts.length > 1 ? parts.filter(part => keyOf(part) === key).map(part => ({ room, part })) : [];
  });
  const annotations = [...fromEvents(events?.filter(event => event.gateway === node) ?? []), ...fromEstimates(past?.estimates ?? [], past?.every_ms, sensor => keyOf(sensor) === key)];
  return { members, rooms, annotations, isPartial: !events || !past };
}

/** @type {(found: Awaited<ReturnType<typeof askSensorRooms>> | null) => unknown} */
export function sensorRooms(found) {
  if (!found) return make('span', { class: 'warn' }, 'Its room is not available.');
  if (!found.rooms.length && found.members.length) return `In ${found.members.map(member => member.group).join(', ')}.`;
  if (!found.rooms.length) return ['It is in no ', make('a', { href: link({ screen: 'rooms' }) }, 'room'), '.'];
  return found.rooms.map(({ room, part: { reason, value, weight } }) => {
    const off = reason && value != null && room.value != null ? value - room.value : 0;
    const distance = off ? ` (${number(Math.abs(off), room.sigma)}${unit(room)} ${off > 0 ? 'above' : 'below'} the estimate)` : '';
    const problem = reason === 'stale' ? 'it is offline. ' : reason ? `it is rejected: ${rejection(reason)}${distance}. ` : room.status === 'inconsistent' && 'the sensors contradict each other. ';
    return ['In ', make('a', { href: roomLink(room) }, nameOf(room)), ' ', problem ? make('b', { class: 'warn' }, problem) : weight > 0 ? `it has a weight of ${Math.round(weight * 100)} %. ` : 'it is used. '];
  });
}
