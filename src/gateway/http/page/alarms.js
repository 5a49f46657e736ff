// Alarms that ring: what is wrong, since when, and a button for whoever has seen it.

import { button } from './actions.js';
import { ageOf } from './age.js';
import { nameOf, regionName } from './names.js';
import { link, roomLink } from './place.js';
import { clock, count, length, moment, number, sentence, sure, unit } from './words.js';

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

/** Who has dealt with an alarm, if anybody. */
export const handling = ({ seen, silenced }) => [seen && `acknowledged at ${clock(seen)}`, silenced && 'silenced'].filter(Boolean).join(' and ');

const lastKnown = ({ region, as_of: time }, overview) =>
  `Last known${time ? `, ${ageOf(time, overview)} ago` : ''}: ${regionName(overview, region)} does not answer.`;

/** The alarms of which only the rule and the number are known, as something that needs somebody. */
export function ringReported(row, overview) {
  const numbers = [row.ringing > 0 && `${count(row.ringing, 'alarm was', 'alarms were')} ringing.`, row.acknowledged > 0 && `${count(row.acknowledged, 'was', 'were')} acknowledged.`,
    row.silenced > 0 && `${count(row.silenced, 'alarm was', 'alarms were')} silenced.`];
  return { key: `reported ${row.region} ${row.name}`, title: `${row.name}, ${regionName(overview, row.region)}`,
    more: [...numbers, lastKnown(row, overview)].filter(Boolean).join(' '), to: link({ screen: 'gateways' }) };
}

/** Those of them whose rule watches a room, as entries of its screen. */
export function reportedIn(room, overview) {
  const watching = [...(room.watched_by ?? []), ...(room.limits ?? []).map(({ name }) => name)];
  return (overview.alarms.last_known ?? []).filter(({ name, region }) => region === room.region && watching.includes(name)).map(row =>
    ({ ...ringReported(row, overview), title: `“${row.name}” was ringing somewhere in ${regionName(overview, row.region)}`, level: row.ringing > row.acknowledged ? 'bad' : 'warn' }));
}

/** An alarm as something that needs somebody. */
export function ring(alarm, overview) {
  const region = id => id && regionName(overview, id);
  const room = overview.rooms.find(row => isAbout(alarm, row)) ?? (alarm.group && alarm.quantity && alarm);
  const group = room ? nameOf(room) : alarm.group;
  const about = alarm.gateway ?? alarm.sensor ?? region(alarm.other_region) ?? [(overview.regions.length > 1 || !group) && region(alarm.region), group].filter(Boolean).join(', ');
  const screen = ['sensor', 'gateway'].find(name => alarm[name]);
  const to = room ? roomLink(room) : screen && link({ screen, of: [alarm[screen]] });
  const since = `Since ${moment(alarm.since)}, ${ageOf(alarm.since, overview)}.`;
  const handled = handling(alarm) && `It ${alarm.seen ? 'was' : 'is'} ${handling(alarm)}.`;
  const key = `alarm ${alarm.id ?? [alarm.name, about, alarm.quantity]}`;
  // The record of a past alarm is one sentence.
  if (overview.past) return { key, title: alarm.name, more: [since, handled].filter(Boolean).join(' '), act: null, to };

  const act = alarm.id && (!alarm.seen || alarm.changed_since_seen) && button('Acknowledge', { method: 'POST', path: `v1/alarms/${encodeURIComponent(alarm.id)}/seen`, done: `Acknowledged “${alarm.name}”.`,
    failed: 'Not acknowledged', help: 'It needs a link from “sensorctl web --share --acknowledge”, or a token from “sensorctl token write”.' });
  const isWaiting = alarm.state === 'waiting';
  const isSilent = overview.alarms.silent?.includes(alarm.region);
  const more = [what(alarm, overview), since, isWaiting && `${sentence(ringsIn(alarm, overview))}.`, handled, isSilent && lastKnown(alarm, overview)];
  return { key, level: isWaiting ? 'warn' : 'bad', title: [alarm.name, about].filter(Boolean).join(', '), more: more.filter(Boolean).join(' '), act, to };
}

function what(alarm, overview) {
  const measured = `${number(alarm.value, alarm.sigma)}${sure(alarm)}${unit(alarm)}`;
  const value = alarm.value == null ? '' : alarm.last_known ? `Last known value ${measured}, ${ageOf(alarm.last_known, overview)} ago` : measured;
  // The gateway's words have unrounded values, and may end with the one that is shown already.
  const words = (alarm.sensor && value ? alarm.detail?.replace(/, last -?\d[^,]*$/, '') : alarm.detail)?.replace(/(?<=^| )-?\d+\.\d{3,}(?= |;|,|$)/g, raw => number(Number(raw), alarm.sigma));
  const detail = words ? ` (${words})` : '';
  const beyond = `${value}, limit ${alarm.limit}${detail}.`;
  const told = { above: beyond, below: beyond, silent: `The sensor is offline${detail}.`,
    disagree: 'The sensors contradict each other.', lost: 'Offline.', 'cannot-tell': `${value || 'There is no reliable value'}${detail}.`, overflow: `${alarm.value} more are not listed.`,
    unhealthy: `The gateway reports: ${alarm.detail}.` };
  return told[alarm.cause] ?? 'It is over by now.';
}
