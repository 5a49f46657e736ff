// A picture of the cluster: each region with its gateways around their leader, and the top-level leader above.

import { make } from './dom.js';
import { clock } from './words.js';

/** @typedef {{ id: string, region: string, liveness: string }} Gateway */
/** @typedef {{ id: string, label?: string, leader: string | null, state: string, checkpoint?: number }} Region */
/** @typedef {{ gateways: Gateway[], regions: Region[], top_leader?: string, checkpoint?: number, saved: string | null }} Overview */
/** @typedef {[number, number]} Point */

/** Size of a region's box, and the space between boxes. */
const [WIDTH, HEIGHT, GAP] = [260, 210, 20];
/** Height of the part above the regions. */
const TOP = 84;
/** In a larger region, only the leader is named. */
const NAMED_MAX = 8;
/** @type {Record<string, string>} */
const LEVELS = { alive: 'good', suspect: 'warn', dead: 'bad', left: 'soft' };
/** @type {Record<string, string>} */
const STATES = { no_leader: 'no leader', no_majority: 'no majority', unreachable: 'unreachable' };

/** @type {(kind: string, at: Point, text: string) => Element} */
const label = (kind, [x, y], text) => make('text', { class: `below ${kind}`, x, y }, text);
/** @type {(text: string, most: number) => string} */
const cut = (text, most) => (text.length > most ? `${text.slice(0, most - 1)}…` : text);
/** @type {(d: string, isUp: boolean) => Element} */
const edge = (d, isUp) => make('path', { class: isUp ? 'edge' : 'edge down', d });

/**
 * @param {Overview} overview
 * @param {number} width
 */
export function topology({ gateways, regions, top_leader: top, checkpoint, saved }, width) {
  const columns = Math.max(1, Math.min(regions.length, Math.floor((width - GAP) / (WIDTH + GAP))));
  const above = regions.length > 1 ? TOP : 0;
  const [wide, high] = [columns * (WIDTH + GAP), above + Math.ceil(regions.length / columns) * (HEIGHT + GAP)];
  const newest = saved ? `global checkpoint ${checkpoint ? `${checkpoint} ` : ''}at ${clock(saved)}` : 'no global checkpoint';
  const boxes = regions.map((region, index) => {
    const [x, y] = [GAP + (index % columns) * (WIDTH + GAP), above + GAP / 2 + Math.floor(index / columns) * (HEIGHT + GAP)];
    // The link to the top runs between the boxes.
    const uplink = `M${wide / 2} 54V${TOP - GAP / 2}H${x - GAP / 2}V${y + 18}H${x}`;
    return [above > 0 && edge(uplink, region.state === 'ok'), box(region, gateways.filter(gateway => gateway.region === region.id), [x, y])];
  });
  const summary = regions.map(region => `${region.label ?? region.id}: ${STATES[region.state] ?? `${region.leader} leads`}`).join('; ');
  return make('svg', { class: 'topology', width: wide + 1, height: high, role: 'img', 'aria-label': summary }, boxes,
    above > 0 && [frame([wide / 2 - WIDTH / 2, 4], 50, true),
      label('title', [wide / 2, 25], top ? `top-level leader ${cut(top, 16)}` : 'top level'), label('', [wide / 2, 43], newest)]);
}

/** @type {(at: Point, height: number, isWell: boolean) => Element} */
const frame = ([x, y], height, isWell) => make('path', { class: isWell ? 'frame' : 'frame down', d: `M${x} ${y}h${WIDTH}v${height}h${-WIDTH}Z` });

/** @type {(region: Region, own: Gateway[], at: Point) => unknown} */
function box(region, own, [x, y]) {
  /** @type {Point} */
  const centre = [x + WIDTH / 2, y + 104];
  const leader = own.find(gateway => gateway.id === region.leader && region.state === 'ok');
  const others = own.filter(gateway => gateway !== leader);
  const isNamed = own.length <= NAMED_MAX;
  /** @type {(index: number) => Point} */
  const place = index => {
    const angle = Math.PI * (1 + (2 * index) / others.length);
    return [centre[0] + 90 * Math.cos(angle), centre[1] + 58 * Math.sin(angle)];
  };
  /** @type {(gateway: Gateway, at: Point, radius: number, name: string | false) => unknown} */
  const node = (gateway, [cx, cy], r, name) => [
    make('circle', { class: `node ${LEVELS[gateway.liveness]}`, cx, cy, r }, make('title', {}, gateway.id)), name && label('', [cx, cy + r + 13], name)];
  const state = STATES[region.state] ?? (region.checkpoint ? `checkpoint ${region.checkpoint}` : '');
  return [
    frame([x, y], HEIGHT, region.state === 'ok'),
    label('title', [centre[0], y + 22], cut(region.label ?? region.id, 28)),
    leader && others.map((gateway, index) => edge(`M${centre}L${place(index)}`, gateway.liveness === 'alive')),
    others.map((gateway, index) => node(gateway, place(index), isNamed ? 7 : 4, isNamed && cut(gateway.id, 12))),
    leader && node(leader, centre, 11, `${cut(leader.id, 12)} leads`),
    label(region.state === 'ok' ? '' : 'bad', [centre[0], y + HEIGHT - 10], state),
  ];
}
