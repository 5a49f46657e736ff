// Alarms that ring: what is wrong, since when, and a button for whoever has seen it.

import { button } from './actions.js';
import { ask } from './ask.js';
import { regionName } from './names.js';
import { link, roomLink } from './place.js';
import { clock, number, span, sure, unit } from './words.js';

/** The newest answer about alarms. Gateways that are cut off are waited for, so it may come later than the rest. */
let known = { rules: 0, alarms: [], unavailable: 'Loading the active alarms…' };
let isAsked = false;

/** What is known by now; at first it is waited for, but no longer than `patience` milliseconds. `isFresh` asks every site. */
export async function askAlarms(patience, isFresh) {
  const answer = isAsked ? null : fetchAlarms(isFresh);
  await Promise.race([answer, new Promise(done => setTimeout(done, patience))]);
  return known;
}

async function fetchAlarms(isFresh) {
  isAsked = true;
  try {
    const answer = await (isFresh ? ask('v1/alarms') : ask('v1/alarms?cached=true'));

    // Silence ends no alarm. The gateway lists those of a region again only once that counts as lost.
    const isMissing = ({ region }) => answer.silent?.includes(region) && !answer.alarms.some(alarm => alarm.region === region);
    known = { ...answer, alarms: [...answer.alarms, ...known.alarms.filter(isMissing)] };
  } catch (error) {
    known = { ...known, unavailable: `The list of active alarms may be out of date: ${error.message}` };
  } finally {
    isAsked = false;
  }
}

export const isRinging = alarm => alarm.state === 'ringing' && !alarm.seen && !alarm.silenced;

/** The alarms of a room that ring, seen or not. */
export const ringingIn = (row, { alarms }) =>
  alarms.filter(alarm => alarm.state === 'ringing' && ['region', 'group', 'quantity'].every(name => alarm[name] === row[name]));

/** An alarm as something that needs somebody. */
export function ring(alarm, overview) {
  const now = Date.parse(overview.time);
  const region = id => id && regionName(overview, id);
  const group = overview.rooms.find(row => row.group === alarm.group)?.label ?? alarm.group;
  const about = alarm.gateway ?? alarm.sensor ?? region(alarm.other_region) ?? [(overview.regions.length > 1 || !group) && region(alarm.region), alarm.group === alarm.region ? null : group].filter(Boolean).join(', ');
  const act = alarm.id && (!alarm.seen || alarm.changed_since_seen) && button('Acknowledge', { method: 'POST', path: `v1/alarms/${encodeURIComponent(alarm.id)}/seen`, done: `Acknowledged “${alarm.name}”.`,
    failed: 'Not acknowledged', help: 'It needs a link from “sensorctl web --share --acknowledge”, or a token from “sensorctl token write”.' });
  const screen = ['sensor', 'gateway'].find(name => alarm[name]);
  const room = overview.rooms.find(row => ringingIn(row, { alarms: [alarm] }).length > 0);
  const since = Date.parse(alarm.since);
  return { key: `alarm ${alarm.id}`, title: [alarm.name, about].filter(Boolean).join(', '), more: `${what(alarm)} Since ${clock(since)}, ${span(Math.max(now - since, 2000))}.`, act, to: room ? roomLink(room) : screen && link({ screen, of: [alarm[screen]] }) };
}

function what(alarm) {
  const value = alarm.value == null ? '' : `${number(alarm.value, alarm.sigma)}${sure(alarm)}${unit(alarm)}`;
  const detail = alarm.detail ? ` (${alarm.detail})` : '';
  const beyond = `${value}, limit ${alarm.limit}${detail}.`;
  const told = { above: beyond, below: beyond, silent: `The sensor is offline${detail}.`,
    disagree: 'The sensors contradict each other.', lost: 'Offline.', 'cannot-tell': `${value || 'There is no reliable value'}${detail}.`, overflow: `${alarm.value} more are not listed.`,
    unhealthy: `The gateway reports: ${alarm.detail}.` };
  return told[alarm.cause] ?? 'It is over by now.';
}
