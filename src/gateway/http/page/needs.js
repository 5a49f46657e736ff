// What needs somebody: one entry for each cause, with what to do.

import { isRinging, ring } from './alarms.js';
import { isAutomatic, nameOf } from './names.js';
import { link, roomLink } from './place.js';
import { count, sentence } from './words.js';

/** More unreachable regions than this are one entry, since they usually have one cause. */
const SILENT_IN_FULL = 3;

/** Entries `{key, title, more, to, act}`. `before` are the reasons that the last answer gave. */
export function needs(overview, { alarms }, before) {
  const { regions, gateways, rooms, reasons, problems = reasons.map(text => ({ text })) } = overview;
  const silent = regions.filter(region => region.state === 'unreachable');
  const isGone = name => silent.some(region => region.id === name);
  const ringing = alarms.filter(isRinging);
  const rings = what => ringing.some(alarm => Object.entries(what).every(([name, value]) => alarm[name] === value));
  const lost = gateways.filter(gateway => gateway.liveness === 'dead' && !isGone(gateway.region) && !rings({ gateway: gateway.id }));
  // The numbers in a reason change while it lasts, as the share of a history that is being copied does.
  const isLasting = text => !before || before.some(earlier => withoutNumbers(earlier) === withoutNumbers(text));
  return [
    ...ringing.map(alarm => ring(alarm, overview)),
    ...(silent.length > SILENT_IN_FULL ? [silentRegions(silent)] : silent.map(region => silentRegion(region, gateways))),
    ...lost.map(gateway => lostGateway(gateway, regions)),
    ...rooms.filter(row => row.status === 'inconsistent' && !isAutomatic(row) && !row.old && !isGone(row.region)
      && !rings({ group: row.group, quantity: row.quantity })).map(contradiction),
    // Dead gateways and unreachable regions have their entries above, and a suspect gateway is dead or back within seconds.
    ...problems.filter(({ text, region, offline }) => !offline && !isGone(region) && isLasting(text)).map(other),
  ];
}

/** Digits that are part of a name, as in `gw-2`, stay. */
const withoutNumbers = text => text.replace(/[ (]\d+/g, ' ');

function silentRegion(region, gateways) {
  const own = gateways.filter(gateway => gateway.region === region.id && gateway.liveness !== 'left');
  const more = `None of its ${count(own.length, 'gateway')} answers. They may be well, and only the line to them is cut. Its last values stay here in grey.`;
  return { key: `region ${region.id}`, title: `${region.label ?? region.id} cannot be reached`, more, to: link({ screen: 'gateways' }) };
}

function silentRegions(silent) {
  const more = `${silent.map(region => region.label ?? region.id).join(', ')}. Check the uplink of this site first.`;
  return { key: 'regions', title: `${count(silent.length, 'region')} cannot be reached`, more, to: link({ screen: 'gateways' }) };
}

function lostGateway(gateway, regions) {
  const region = regions.find(region => region.id === gateway.region);
  const [state, advice] = gateway.unreachable ? ['unreachable', 'It may be running. Check its network, then its power.'] : ['offline', 'Look at its power and its network.'];
  const more = `Its ${count(gateway.sensors, 'sensor is', 'sensors are')} ${state}. ${spare(region)} ${advice}`;
  return { key: `gateway ${gateway.id}`, title: `Gateway ${gateway.id} is ${state}`, more, to: link({ screen: 'gateway', of: [gateway.id] }) };
}

/** How many more gateways a region can lose. Only those that vote count. */
export function spare(region) {
  if (!region?.voters) return '';
  const more = region.voters_alive - Math.floor(region.voters / 2) - 1;
  if (more < 0) return 'No majority of the region can be reached from here.';
  return more > 0 ? `The region can lose ${count(more, 'more voter')}.` : 'The region must not lose another voter.';
}

function contradiction(row) {
  const title = `${nameOf(row)}: the sensors contradict each other`;
  const more = `There are ${count(row.n, 'sensor')}, and who is right cannot be told. Compare them with one that you trust.`;
  return { key: `group ${roomLink(row)}`, title, more, to: roomLink(row) };
}

function other({ text }) {
  const [, title, more] = /^(.*?): (.*)$/s.exec(text) ?? [null, text, ''];
  return { key: text, title: sentence(title), more: sentence(more) };
}
