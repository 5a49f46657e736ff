// Alarms that ring: what is wrong, since when, and a button for whoever has seen it.

import { button } from './actions.js';
import { ask } from './ask.js';
import { regionName } from './names.js';
import { link, roomLink } from './place.js';
import { clock, length, number, sentence, span, sure, unit } from './words.js';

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

const isAbout = (alarm, row) => ['region', 'group', 'quantity'].every(name => alarm[name] === row[name]);

/** The alarms of a room that ring, seen or not. */
export const ringingIn = (row, { alarms }) => alarms.filter(alarm => alarm.state === 'ringing' && isAbout(alarm, row));

/** Those that wait for their delay to pass. */
export const waitingIn = (row, { alarms }) => alarms.filter(alarm => alarm.state === 'waiting' && isAbout(alarm, row));

/** When a waiting alarm rings. The gateway knows that only of a value beyond a limit. */
function ringsIn({ due }, overview) {
  if (!due) return 'rings if that lasts';
  const left = Date.parse(due) - Date.parse(overview.time);
  return left > 0 ? `rings in ${length(left)}` : 'about to ring';
}

/** A waiting alarm of a room in a few words: `above −15 °C, rings in 40 s`. */
export function waits(alarm, overview) {
  const cause = alarm.limit == null ? CAUSES[alarm.cause] ?? alarm.name : `${alarm.cause} ${number(alarm.limit)}${unit(alarm)}`;
  return `${cause}, ${ringsIn(alarm, overview)}`;
}

const CAUSES = { disagree: 'the sensors disagree', 'cannot-tell': 'no reliable value' };

/** An alarm as something that needs somebody. */
export function ring(alarm, overview) {
  const now = Date.parse(overview.time);
  const region = id => id && regionName(overview, id);
  const group = overview.rooms.find(row => row.group === alarm.group)?.label ?? alarm.group;
  const about = alarm.gateway ?? alarm.sensor ?? region(alarm.other_region) ?? [(overview.regions.length > 1 || !group) && region(alarm.region), alarm.group === alarm.region ? null : group].filter(Boolean).join(', ');
  const act = alarm.id && (!alarm.seen || alarm.changed_since_seen) && button('Acknowledge', { method: 'POST', path: `v1/alarms/${encodeURIComponent(alarm.id)}/seen`, done: `Acknowledged “${alarm.name}”.`,
    failed: 'Not acknowledged', help: 'It needs a link from “sensorctl web --share --acknowledge”, or a token from “sensorctl token write”.' });
  const screen = ['sensor', 'gateway'].find(name => alarm[name]);
  const room = overview.rooms.find(row => isAbout(alarm, row)) ?? (alarm.group && alarm.quantity && alarm);
  const since = Date.parse(alarm.since);
  const isWaiting = alarm.state === 'waiting';
  const next = isWaiting ? ` ${sentence(ringsIn(alarm, overview))}.` : '';
  return { key: `alarm ${alarm.id ?? [alarm.name, about, alarm.quantity]}`, level: isWaiting ? 'warn' : 'bad', title: [alarm.name, about].filter(Boolean).join(', '), more: `${what(alarm)} Since ${clock(since)}, ${span(Math.max(now - since, 2000))}.${next}`, act, to: room ? roomLink(room) : screen && link({ screen, of: [alarm[screen]] }) };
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
