// A picture of the cluster: the gateways of each region in a ring, their gossip links, and the leaders of both levels.

/** @import { Cluster, Gateway, Region } from './types.js' */
import { make } from './dom.js';
import { probeFrom, reports } from './links.js';
import { link } from './place.js';
import { clock } from './words.js';

/** @typedef {[number, number]} Point */

/** Least and greatest width of a region's box, its height, and the space between boxes. */
const [WIDTH_MIN, WIDTH_MAX, HEIGHT, GAP] = [290, 420, 250, 14];
/** In a larger region, only the leader and the selected gateway are named. */
const NAMED_MAX = 12;
/** With more links between regions than this, they are drawn fainter. */
const REMOTE_LINKS_MAX = 30;
/** @type {Record<string, string>} */
const LEVELS = { alive: 'good', suspect: 'warn', dead: 'bad', left: 'soft' };
/** @type {Record<string, string>} */
const STATES = { no_leader: 'no leader', no_majority: 'no majority', unreachable: 'unreachable' };

/** @type {(kind: string, at: Point, text: string) => Element} */
const label = (kind, [x, y], text) => make('text', { class: `below ${kind}`, x, y }, text);
/** @type {(text: string, most: number) => string} */
const cut = (text, most) => (text.length > most ? `${text.slice(0, most / 2 - 1)}…${text.slice(-most / 2)}` : text);

/** @type {(overview: Cluster, width: number, selected?: string) => unknown} */
export function topology({ gateways, regions, top_leader: top, checkpoint, saved }, width, selected) {
  const columns = Math.max(1, Math.min(regions.length, Math.floor((width + GAP) / (WIDTH_MIN + GAP))));
  const wide = Math.min(WIDTH_MAX, (width + GAP) / columns - GAP);
  /** @type {Map<string, Point>} */
  const points = new Map();
  const boxes = regions.map((region, index) => {
    const [x, y] = [(index % columns) * (wide + GAP), Math.floor(index / columns) * (HEIGHT + GAP)];
    const own = gateways.filter(gateway => gateway.region === region.id).sort((a, b) => a.id.localeCompare(b.id, 'en', { numeric: true }));
    const nodes = own.map((gateway, place) => {
      const angle = Math.PI * ((2 * place) / own.length - (own.length === 2 ? 1 : 0.5));
      const radius = own.length > 1 ? 1 : 0;
      /** @type {Point} */
      const at = [x + wide / 2 + radius * (wide / 2 - 50) * Math.cos(angle), y + 138 + radius * 70 * Math.sin(angle)];
      points.set(gateway.id, at);
      return node(gateway, at, { isAbove: at[1] < y + 130, isSmall: own.length > NAMED_MAX, isLeader: gateway.id === region.leader && region.state === 'ok', top, selected });
    });
    return { frame: frame(region, [x, y], wide), nodes };
  });
  const summary = regions.map(region => `${region.label ?? region.id}: ${STATES[region.state] ?? `${region.leader} leads`}`).join('; ');
  const newest = saved ? `global checkpoint ${checkpoint ? `${checkpoint} ` : ''}at ${clock(saved)}` : 'no global checkpoint';
  return [
    regions.length > 1 && make('p', { class: 'top-level' }, make('b', {}, top ? `top-level leader ${top}` : 'no top-level leader'), `, ${newest}`),
    make('svg', { class: 'topology', width: columns * (wide + GAP) - GAP, height: Math.ceil(regions.length / columns) * (HEIGHT + GAP), role: 'group', 'aria-label': summary },
      make('g', {}, boxes.map(box => box.frame)), make('g', {}, edges(gateways, points, selected)), make('g', {}, boxes.map(box => box.nodes))),
  ];
}

/** @type {(region: Region, at: Point, wide: number) => unknown} */
const frame = (region, [x, y], wide) => [
  make('path', { class: region.state === 'ok' ? 'frame' : 'frame down', d: `M${x} ${y}h${wide}v${HEIGHT}h${-wide}Z` }),
  label('title', [x + wide / 2, y + 20], cut(region.label ?? region.id, 30)),
  label(region.state === 'ok' ? '' : 'bad', [x + wide / 2, y + 36],
    STATES[region.state] ?? [region.leader && `${cut(region.leader, 16)} leads`, region.checkpoint && `checkpoint ${region.checkpoint}`].filter(Boolean).join(', ')),
];

/** @type {(gateway: Gateway, at: Point, look: { isAbove: boolean, isSmall: boolean, isLeader: boolean, top?: string, selected?: string }) => Element} */
function node({ id, liveness }, [cx, cy], { isAbove, isSmall, isLeader, top, selected }) {
  const r = isSmall && !isLeader ? 4 : 7;
  const rings = [isLeader && r + 3, id === top && r + 6].flatMap(ring => (ring ? [ring] : []));
  const outer = rings.at(-1) ?? r;
  const isNamed = !isSmall || isLeader || id === selected;
  return make('svg:a', { href: link({ screen: 'gateways', of: id === selected ? [] : [id] }), 'data-key': id }, make('title', {}, id),
    make('circle', { class: id === selected ? 'target chosen' : 'target', cx, cy, r: isSmall ? 8 : 18 }),
    rings.map(ring => make('circle', { class: 'ring', cx, cy, r: ring })), make('circle', { class: `node ${LEVELS[liveness]}`, cx, cy, r }),
    isNamed && label(isLeader ? 'leader' : '', [cx, isAbove ? cy - outer - 4 : cy + outer + 13], cut(id, 12)));
}

/**
 * One line for each link. Those of the selected gateway stand out, or those that its probe took.
 * @type {(gateways: Gateway[], points: Map<string, Point>, selected?: string) => Element[]}
 */
function edges(gateways, points, selected) {
  const regionOf = new Map(gateways.map(({ id, region }) => [id, region]));
  /** @type {(a: string, b: string) => string} */
  const key = (a, b) => [a, b].sort().join(' ');
  const probe = selected ? probeFrom(selected) : undefined;
  const taken = new Set(probe?.arrivals.flatMap(({ node, from }) => (from ? [key(node, from)] : [])));
  const known = [...reports].flatMap(([id, { neighbours }]) => (neighbours ?? []).map(other => key(id, other)));
  const pairs = [...new Set([...known, ...taken])].sort().map(pair => pair.split(' ')).filter(pair => pair.every(id => points.has(id)));
  /** @param {string[]} pair */
  const isRemote = ([a, b]) => regionOf.get(a) !== regionOf.get(b);
  const remote = pairs.filter(isRemote).length > REMOTE_LINKS_MAX ? 'remote many' : 'remote';
  return pairs.map(pair => {
    const isMarked = probe ? taken.has(pair.join(' ')) : pair.some(id => id === selected);
    return make('path', { class: `edge ${isRemote(pair) ? remote : ''} ${isMarked ? 'marked' : ''}`, d: `M${points.get(pair[0])}L${points.get(pair[1])}` });
  });
}
