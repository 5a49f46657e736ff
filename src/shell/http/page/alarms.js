// Alarms that ring: what is wrong, since when, and a button for whoever has seen it.

import { ask, refusal } from './ask.js';
import { make } from './dom.js';
import { regionName } from './names.js';
import { roomLink } from './place.js';
import { clock, number, span, sure, unit } from './words.js';

/** The newest answer about alarms. Gateways that are cut off are waited for, so it may come later than the rest. */
let known = { rules: 0, alarms: [], silent: [] };
let isAsked = false;

/** What is known by now; at first it is waited for, but no longer than `patience` milliseconds. */
export async function askAlarms(patience) {
  const answer = isAsked ? null : fetchAlarms();
  await Promise.race([answer, new Promise(done => setTimeout(done, patience))]);
  return known;
}

async function fetchAlarms() {
  isAsked = true;
  try {
    known = await ask('v1/alarms');
  } catch {
    // Gateways of earlier versions know no alarms, and one that is silent is told of by the page.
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
  const button = !alarm.seen && make('button', { 'data-seen': alarm.id, 'aria-label': `Mark as seen: ${alarm.name}` }, 'Seen');
  const room = overview.rooms.find(row => ringingIn(row, { alarms: [alarm] }).length > 0);
  const since = Date.parse(alarm.since);
  return { key: `alarm ${alarm.id}`, title: [alarm.name, about].filter(Boolean).join(', '), more: `${what(alarm)} Since ${clock(since)}, ${span(Math.max(now - since, 2000))}.`, act: button, to: room && roomLink(room) };
}

function what(alarm) {
  const value = alarm.value == null ? '' : `${number(alarm.value, alarm.sigma)}${sure(alarm)}${unit(alarm)}`;
  const told = { above: `${value}, limit ${alarm.limit}.`, below: `${value}, limit ${alarm.limit}.`, silent: 'The sensor is offline.',
    disagree: 'The sensors contradict each other.', lost: 'Offline.', 'cannot-tell': 'There is no reliable value.', overflow: `${alarm.value} more are not listed.`,
    unhealthy: `The gateway reports: ${alarm.detail}.` };
  return told[alarm.cause] ?? 'It is over by now.';
}

/** Tells the gateway that somebody has seen the alarm. Returns why not, if that was refused. */
export async function see(id) {
  const answer = await fetch(`v1/alarms/${encodeURIComponent(id)}/seen`, { method: 'POST' });
  if (!answer.ok) return (await refusal(answer)).message;
  await fetchAlarms();
  return null;
}
