// Words for the gateway's list of what needs somebody.

import { ring, ringReported } from './alarms.js';
import { nameOf, regionName } from './names.js';
import { link, roomLink } from './place.js';
import { count, sentence } from './words.js';

const WORDS = {
  alarm: ({ alarm }, overview) => ring(alarm, overview),
  last_known: ({ last_known: row }, overview) => ringReported(row, overview),
  region: silentRegion,
  regions: silentRegions,
  gateway: lostGateway,
  contradiction,
  missing_alarms: missingAlarms,
  problem,
};

/** Entries `{key, title, more, to, act}`. */
export const needs = overview => (overview.needs ?? []).map(need => WORDS[need.kind](need, overview));

function silentRegion({ region }, overview) {
  const own = overview.gateways.filter(gateway => gateway.region === region && gateway.liveness !== 'left');
  const more = `None of its ${count(own.length, 'gateway')} answers. They may be well, and only the line to them is cut. Its last values stay here, with their age.`;
  return { key: `region ${region}`, title: `${regionName(overview, region)} cannot be reached`, more, to: link({ screen: 'gateways' }) };
}

function silentRegions({ regions }, overview) {
  const more = `${regions.map(region => regionName(overview, region)).join(', ')}. Check the uplink of this site first.`;
  return { key: 'regions', title: `${count(regions.length, 'region')} cannot be reached`, more, to: link({ screen: 'gateways' }) };
}

/** The region of an entry, to follow its name, if there are several. */
const within = (region, overview) => (region && overview.regions.length > 1 ? `, ${regionName(overview, region)}` : '');

function lostGateway(need, overview) {
  const gateway = overview.gateways.find(({ id }) => id === need.gateway);
  const region = overview.regions.find(({ id }) => id === need.region);
  const [state, advice] = gateway.unreachable ? ['unreachable', 'It may be running. Check its network, then its power.'] : ['offline', 'Look at its power and its network.'];
  const more = `Its ${count(gateway.sensors, 'sensor is', 'sensors are')} ${gateway.readings_stopped ? 'offline' : 'unreachable'}. ${spare(region)} ${advice}`;
  return { key: `gateway ${gateway.id}`, title: `Gateway ${gateway.id} is ${state}${within(need.region, overview)}`, more, to: link({ screen: 'gateway', of: [gateway.id] }) };
}

/** How many more gateways a region can lose. Only those that vote count. */
export function spare(region) {
  if (!region?.voters || region.state === 'connecting') return '';
  const more = region.voters_alive - Math.floor(region.voters / 2) - 1;
  if (more < 0) return 'No majority of the region can be reached from here.';
  return more > 0 ? `The region can lose ${count(more, 'more voter')}.` : 'The region must not lose another voter.';
}

function contradiction({ region, room }, overview) {
  const row = { ...room, region };
  const title = `${nameOf(row)}${within(region, overview)}: the sensors contradict each other`;
  const more = `There are ${count(row.n, 'sensor')}, and who is right cannot be told. Compare them with one that you trust.`;
  return { key: `group ${roomLink(row)}`, title, more, to: roomLink(row) };
}

function missingAlarms({ region }, overview) {
  return { key: `alarms of ${region}`, title: `The alarms of ${regionName(overview, region)} are not known`, more: 'None of its gateways has answered in time.', to: link({ screen: 'gateways' }) };
}

function problem({ region, problem: { text } }, overview) {
  const [, title, more] = /^(.*?): (.*)$/s.exec(text) ?? [null, text, ''];
  return { key: text, title: sentence(title) + (title.includes(region) ? '' : within(region, overview)), more: sentence(more) };
}
