// A picture of the cluster: the gateways of each region in a ring, their gossip links, and the leaders of both levels.

/** @import { Cluster, Gateway, Region } from './types.js' */
import { make } from './dom.js';
import { testEntryFrom, reports } from './links.js';
import { link } from './place.js';
import { clock } from './words.js';

/** @typedef {[number, number]} Point */
/**
 * Where a gateway is drawn. Links to other regions leave its ring at `exit`, and run in the space below its row of boxes, which begins
 * at `bottom`. They change rows in the space that begins at `right`.
 * @typedef {{ at: Point, region: string, exit: Point, bottom: number, right: number }} Position
 */

/** Least and greatest width of a region's box, and its height. */
const [WIDTH_MIN, WIDTH_MAX, HEIGHT] = [248, 420, 250];
/** The space beside and below a box. */
const [GAP_X, GAP_Y] = [40, 60];
/** Links between regions run side by side in this many lanes: out of a box, and between boxes. */
const [EXITS, LANES] = [6, 12];
/** The distance of a ring's centre from the top of its box, half of its height, and the least half of its width. */
const [RING_Y, RING_HEIGHT, RING_WIDTH_MIN] = [148, 68, 30];
/** In a larger region, only the leader and the selected gateway are named. */
const NAMED_MAX = 12;
/** Longer names are cut. A character takes about this many pixels. */
const [NAME_MAX, CHARACTER_WIDTH] = [12, 7];
/** @type {Record<string, string>} */
const LEVELS = { alive: 'good', suspect: 'warn', dead: 'bad', left: 'soft' };
/** @type {Record<string, string>} */
const STATES = { connecting: 'connecting', no_leader: 'no leader', no_majority: 'no majority', unreachable: 'unreachable' };

/** @type {(kind: string, at: Point, text: string) => Element} */
const label = (kind, [x, y], text) => make('text', { class: `below ${kind}`, x, y }, text);
/** @type {(text: string, most: number) => string} */
const cut = (text, most) => (text.length > most ? `${text.slice(0, most / 2 - 1)}…${text.slice(-most / 2)}` : text);

/** @type {(overview: Cluster, width: number, selected?: string) => unknown} */
export function topology({ gateways, regions, top_leader: top, checkpoint, saved, past }, width, selected) {
  const [gapX, gapY] = regions.length > 1 ? [GAP_X, GAP_Y] : [0, 0];
  const columns = Math.max(1, Math.min(regions.length, Math.floor(width / (WIDTH_MIN + gapX))));
  const wide = Math.min(WIDTH_MAX, width / columns - gapX);

  /** @type {Map<string, Position>} */
  const positions = new Map();
  const boxes = regions.map((region, index) => {
    const [x, y] = [(index % columns) * (wide + gapX), Math.floor(index / columns) * (HEIGHT + gapY)];
    const own = gateways.filter(gateway => gateway.region === region.id).sort((a, b) => a.id.localeCompare(b.id, 'en', { numeric: true }));
    const longestName = Math.min(NAME_MAX, Math.max(0, ...own.map(({ id }) => id.length)));
    const ringWidth = Math.max(RING_WIDTH_MIN, wide / 2 - 26 - longestName * CHARACTER_WIDTH);
    const [centreX, centreY] = [x + wide / 2, y + RING_Y];

    const nodes = own.map((gateway, place) => {
      // Clockwise from the bottom, which stays free for the links to other regions.
      const angle = Math.PI * (0.5 + (2 * place + 1) / own.length);
      /** @type {Point} */
      const outward = [Math.cos(angle), Math.sin(angle)];
      /** @type {Point} */
      const at = own.length > 1 ? [centreX + ringWidth * outward[0], centreY + RING_HEIGHT * outward[1]] : [centreX, centreY];
      positions.set(gateway.id, { at, region: region.id, exit: [centreX, centreY + RING_HEIGHT], bottom: y + HEIGHT, right: x + wide });
      const isLeader = gateway.id === region.leader && region.state === 'ok';
      return node(gateway, at, { outward, isSmall: own.length > NAMED_MAX, isLeader, top, selected });
    });
    return { frame: frame(region, [x, y], wide), nodes };
  });

  const summary = regions.map(region => `${region.label ?? region.id}: ${STATES[region.state] ?? (region.leader ? `${region.leader} leads` : 'its leader is not known')}`).join('; ');
  const newest = saved ? `global checkpoint ${checkpoint ? `${checkpoint} ` : ''}at ${clock(saved)}` : 'no global checkpoint';
  return [
    regions.length > 1 && make('p', { class: 'top-level' }, make('b', {}, top ? `top-level leader ${top}` : `no top-level leader${past ? ' on record' : ''}`), (saved || !past) && `, ${newest}`),
    make('svg', { class: 'topology', width: columns * (wide + gapX), height: Math.ceil(regions.length / columns) * (HEIGHT + gapY), role: 'group', 'aria-label': summary },
      make('g', {}, boxes.map(box => box.frame)), make('g', {}, edges(positions, new Set(gateways.filter(({ liveness }) => liveness === 'alive').map(({ id }) => id)), selected)),
      make('g', {}, boxes.map(box => box.nodes))),
  ];
}

/** @type {(region: Region, at: Point, wide: number) => unknown} */
const frame = (region, [x, y], wide) => [
  make('path', { class: region.state === 'ok' ? 'frame' : 'frame down', d: `M${x} ${y}h${wide}v${HEIGHT}h${-wide}Z` }),
  label('title', [x + wide / 2, y + 20], cut(region.label ?? region.id, 30)),
  label(region.state === 'ok' ? '' : 'bad', [x + wide / 2, y + 36],
    STATES[region.state] ?? [region.leader && `${cut(region.leader, 16)} leads`, region.checkpoint && `checkpoint ${region.checkpoint}`].filter(Boolean).join(', ')),
];

/** @type {(gateway: Gateway, at: Point, look: { outward: Point, isSmall: boolean, isLeader: boolean, top?: string, selected?: string }) => Element} */
function node({ id, liveness }, [cx, cy], { outward, isSmall, isLeader, top, selected }) {
  const r = isSmall && !isLeader ? 4 : 7;
  const rings = [isLeader && r + 3, id === top && r + 6].flatMap(ring => (ring ? [ring] : []));
  const outer = rings.at(-1) ?? r;
  const isNamed = !isSmall || isLeader || id === selected;
  return make('svg:a', { href: link({ screen: 'gateways', of: id === selected ? [] : [id] }), 'data-key': id }, make('title', {}, id),
    make('circle', { class: id === selected ? 'target chosen' : 'target', cx, cy, r: isSmall ? 8 : 18 }),
    rings.map(ring => make('circle', { class: 'ring', cx, cy, r: ring })), make('circle', { class: `node ${LEVELS[liveness]}`, cx, cy, r }),
    isNamed && name(id, [cx, cy], outward, outer, isLeader));
}

/**
 * A gateway's name, outside the ring and beside its exit, where no link runs.
 * @type {(id: string, at: Point, outward: Point, radius: number, isLeader: boolean) => Element}
 */
function name(id, [cx, cy], [dx, dy], radius, isLeader) {
  const kind = isLeader ? 'leader' : '';
  const isAtTop = Math.abs(dx) < 0.01;
  if (isAtTop) return label(kind, [cx, cy - 19], cut(id, NAME_MAX));

  const x = cx + Math.sign(dx) * (radius + 4);
  const y = cy + 4 + 12 * dy;
  return make('text', { class: kind, 'text-anchor': dx > 0 ? 'start' : 'end', x, y }, cut(id, NAME_MAX));
}

/** @type {(a: string, b: string) => string} */
const key = (a, b) => [a, b].sort().join(' ');

/**
 * One line for each link within a region, and one between two regions: their border link, if they have one. The selected gateway's
 * other links are drawn too, as spares beside a border link. Its links stand out, or those that its test entry took
 * between gateways that are still alive.
 * @type {(positions: Map<string, Position>, alive: Set<string>, selected?: string) => Element[]}
 */
function edges(positions, alive, selected) {
  const testEntry = selected ? testEntryFrom(selected) : undefined;
  const taken = new Set(testEntry?.arrivals.flatMap(({ node, from }) => (from && alive.has(node) && alive.has(from) ? [key(node, from)] : [])));
  const borders = [...reports].flatMap(([id, report]) => (report.border_links ?? []).map(other => key(id, other)));
  const known = [...reports].flatMap(([id, { neighbours }]) => (neighbours ?? []).map(other => key(id, other)));

  const lines = [];
  /** For each pair of regions with a line: whether that is a border link. */
  const joined = new Map();
  /** @type {Position[]} The ends of the links between regions so far. */
  const routed = [];
  // Border links come first, so that each is the line of its two regions.
  for (const link of new Set([...borders.sort(), ...known.sort(), ...taken])) {
    const ends = link.split(' ');
    const [from, to] = ends.map(id => positions.get(id));
    if (!from || !to) continue;

    const isOfSelected = ends.some(id => id === selected);
    const marked = (testEntry ? taken.has(link) : isOfSelected) ? 'marked' : '';
    if (from.region === to.region) {
      lines.push(make('path', { class: `edge ${marked}`, d: `M${from.at}L${to.at}` }));
      continue;
    }

    const pair = key(from.region, to.region);
    const isSpare = joined.get(pair);
    if (!joined.has(pair)) joined.set(pair, borders.includes(link));
    else if (!isOfSelected && !marked) continue;

    lines.push(make('path', { class: `edge remote ${isSpare ? 'spare' : ''} ${marked}`, d: `M${aroundBoxes(from, to, routed).join('L')}` }));
    routed.push(from, to);
  }
  return lines;
}

/**
 * The corners of a link between two regions, which runs only through the spaces between boxes, beside those that are `routed`.
 * @type {(from: Position, to: Position, routed: Position[]) => Point[]}
 */
function aroundBoxes(from, to, routed) {
  const lane = (routed.length / 2) % LANES;
  /** @type {(end: Position) => Point[]} */
  const wayOut = ({ at, region, exit: [x, y], bottom }) => {
    const exitX = x + 4 * (routed.filter(end => end.region === region).length % EXITS) - 10;
    return [at, [exitX, y], [exitX, bottom + 8 + 4 * lane]];
  };
  const [out, back] = [wayOut(from), wayOut(to).reverse()];
  if (from.bottom === to.bottom) return [...out, ...back];

  const besideX = Math.min(from.right, to.right) + 3.5 + 3 * lane;
  return [...out, [besideX, out[2][1]], [besideX, back[0][1]], ...back];
}
