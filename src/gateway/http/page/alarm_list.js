// The Alarms screen: active alarms, their rules, silences and receivers.

/** @import { Alarm, AlarmKeys, Alarms, Overview, Receiver, Reported, Rule, Rules, Silence } from './types.js' */
import { button, endSilence } from './actions.js';
import { ring, ringReported } from './alarms.js';
import { make } from './dom.js';
import { patternText, regionName, regionNames, silenceSubject } from './names.js';
import { link } from './place.js';
import { deleteButton, origin } from './rules.js';
import { silenceMenu, silencesOf } from './silences.js';
import { entries, entry } from './table.js';
import { Count, clock, list, moment, sentence, unit } from './words.js';

/** @type {Record<string, string>} */
const CONDITIONS = { silent: 'offline', lost: 'offline', disagree: 'the sensors disagree', unhealthy: 'reports a problem' };

/** @param {{ answer: Rules, alarms: Alarms, overview: Overview }} view */
export function alarmList({ answer: rules, alarms, overview }) {
  const active = alarms.alarms.filter(alarm => ['ringing', 'waiting'].includes(alarm.state));
  const ringing = active.filter(alarm => alarm.state === 'ringing' && !alarms.silent?.includes(alarm.region)).length;
  const missing = alarms.silent && `No answer from ${regionNames(alarms.silent, overview)}: alarms there are as last known, and may be missing.`;
  const listed = [...active.map(alarm => activeAlarm(alarm, overview, alarms)), ...(alarms.last_known ?? []).map(row => reportedAlarm(row, overview))];
  const problems = [missing, alarms.omitted && `${alarms.omitted} more alarms are not listed.`, ...rules.problems.map(sentence)].filter(Boolean);
  const names = [...new Set(rules.receivers.map(receiver => receiver.name))];
  return [
    make('div', { class: 'title' }, make('h1', {}, ringing || !missing ? `${Count(ringing, 'alarm is', 'alarms are')} ringing.` : 'Alarms'),
      make('a', { class: 'button primary', href: link({ screen: 'new-alarm' }) }, 'Add an alarm')),
    make('div', {}, problems.map(text => make('p', { class: 'warn' }, text))),
    make('div', {}, listed.length > 0 && entries('Active', listed, '')),
    entries('Rules', rules.alarms.map(rule => alarmRule(rule, overview, alarms)), 'No alarm is set up, so nobody is notified when something goes wrong.'),
    make('div', {}, alarms.silences && entries('Silences', alarms.silences.map(one => silence(one, overview)), '')),
    entries('Receivers', names.map(name => receiver(name, rules.receivers.filter(other => other.name === name))),
      ['There are none, so alarms are only shown here. For messages on a phone, run this on a gateway: ', make('code', {}, 'sensorctl alarms add-receiver ntfy https://ntfy.sh/MY-TOPIC')]),
  ];
}

/** @type {(alarm: Alarm, overview: Overview, alarms: Alarms) => Element} */
function activeAlarm(alarm, overview, alarms) {
  const { key, title, more, act, to } = ring(alarm, overview);
  const state = alarms.silent?.includes(alarm.region) ? 'last known' : alarm.seen ? 'acknowledged' : alarm.silenced ? 'silenced' : alarm.state;
  const deliveries = alarm.told.map(({ to, at, failed }) => `${to}: ${failed ?? (at ? `sent at ${clock(at)}` : 'not sent yet')}`);
  // The alarm of a room's member names both. Silencing the room would hide its other members.
  return entry(key, to ? make('a', { href: to }, title) : title, [state, state === 'ringing' ? 'bad' : 'warn'], [more, ...deliveries], act,
    alarm.group && silenceMenu({ name: alarm.name, room: alarm.sensor ?? alarm.group, region: alarm.region }, overview, alarms));
}

/** @type {(row: Reported, overview: Overview) => Element} */
function reportedAlarm(row, overview) {
  const { key, title, more } = ringReported(row, overview);
  return entry(key, title, ['last known', 'warn'], [more]);
}

/** @type {(keys: AlarmKeys, overview: Overview) => string} */
function describe(keys, overview) {
  /** @param {string} [id] */
  const region = id => regionName(overview, id);
  const target = keys.group ? `Room ${region(keys.group)}` : keys.sensor ? `Sensor ${keys.sensor}` : keys.gateway ? `Gateway ${keys.gateway}` : `Region ${region(keys.region)}`;
  const limits = [keys.above != null && `above ${keys.above}`, keys.below != null && `below ${keys.below}`].filter(Boolean).join(' or ');
  return [target, keys.quantity && `, ${patternText(keys.quantity)}`, keys.regions && ` in ${list(keys.regions.map(region))}`, ': ', keys.when ? CONDITIONS[keys.when] : limits + unit(keys),
    keys.for && ` for ${keys.for}`, keys.until != null && `, clears at ${keys.until}`, keys.send && `. Notifies ${list(keys.send)}`, '.'].filter(Boolean).join('');
}

/** @param {Rule<AlarmKeys>} rule */
function watched({ watches }) {
  if (!watches) return null;
  const more = watches.count - watches.first.length;
  return watches.count ? `Watches ${watches.first.join(', ')}${more ? ` and ${more} more` : ''}.` : make('small', {}, make('b', { class: 'bad' }, 'Watches nothing now.'));
}

/** @type {(rule: Rule<AlarmKeys>, overview: Overview, alarms: Alarms) => Element} */
function alarmRule(rule, overview, alarms) {
  const { name, regions = [], severity } = rule.keys;
  const ringing = [...alarms.alarms.filter(alarm => alarm.state === 'ringing'), ...(alarms.last_known ?? [])]
    .filter(alarm => alarm.name === name && (!regions.length || regions.includes(alarm.region)));
  const isRinging = ringing.some(alarm => !alarms.silent?.includes(alarm.region));
  // A silence names the region of its subject, and a rule about lost gateways or regions also reports those elsewhere.
  const only = regions.length && rule.keys.when !== 'lost' ? regions : undefined;
  const leftOver = silencesOf(name, alarms).length ? 'Its silence stays until it ends, and mutes any new alarm of this name.' : '';
  return entry([name, ...regions].join(), name, isRinging ? ['ringing', 'bad'] : ringing.length ? ['was ringing', 'warn'] : [severity, 'soft'], [describe(rule.keys, overview), watched(rule), origin(rule)],
    silenceMenu({ name, only }, overview, alarms),
    make('a', { class: 'button', href: link({ screen: 'edit-alarm', of: [name, ...regions] }) }, 'Edit'), deleteButton('alarm', rule, overview, leftOver));
}

/** @type {(one: Silence, overview: Overview) => Element} */
function silence(one, overview) {
  const { id, from, until, comment, by } = one;
  return entry(id, silenceSubject(one, overview).join(', '), ['', ''], [`From ${moment(from)} until ${moment(until)}, by ${by}.`, comment],
    button('End', endSilence(one)));
}

/** @type {(name: string, senders: Receiver[]) => Element} */
function receiver(name, senders) {
  const failures = senders.filter(sender => sender.failed).map(sender => `${sender.gateway}: ${sender.failed}`);
  const state = !senders.some(sender => sender.online) ? ['offline', 'bad'] : failures.length ? ['failing', 'bad'] : ['no failure', 'good'];
  return entry(name, name, [state[0], state[1]], [`Sent by ${list(senders.map(sender => sender.gateway + (sender.online ? '' : ' (offline)')))}.`, ...failures],
    button('Send a test', { method: 'POST', path: `v1/receivers/${encodeURIComponent(name)}/test`, done: `Sent a test to “${name}”.`, failed: 'The test failed' }));
}
