// The gossip links of the gateways, and the panel of the selected one: its neighbours, anti-entropy, and a test entry.

/** @import { Arrival, Cluster, Comparison, Gateway, Links, Place, Targets, TestEntry } from './types.js' */
import { answers, button } from './actions.js';
import { ageOf } from './age.js';
import { ask } from './ask.js';
import { make } from './dom.js';
import { link } from './place.js';
import { cell, head } from './table.js';
import { count, list, moment, span } from './words.js';

/** In a larger cluster, only the leaders and the region of the selected gateway are asked. */
const ASKED_MAX = 150;
/** Browsers have six connections to a server, and the overview needs one. */
const CONCURRENT = 4;
const TEST_ENTRY_TIMEOUT_MS = 5000;
/** Of the gateways that a test entry has not reached, so many are named. */
const NAMED_MAX = 12;

/**
 * What each gateway has reported last.
 * @type {Map<string, Links>}
 */
export const reports = new Map();

/** @type {(id: string, path: string) => string} */
export const via = (id, path) => `via/${encodeURIComponent(id)}/v1/${path}`;

/** @type {(id: string) => TestEntry | undefined} */
export const testEntryFrom = id => /** @type {TestEntry | undefined} */ (answers.get(via(id, 'probes')));

/**
 * Refreshes `reports`, and returns the gateways that a test entry from the selected one should reach. Over a metered uplink, only the selected gateway is asked.
 * @type {(place: Place, overview: Cluster) => Promise<{ targets: Targets }>}
 */
export async function askLinks({ of: [selected] }, { gateways, regions, answered_by: here }) {
  /** @param {string} id */
  const regionOf = id => regions.find(region => region.id === gateways.find(gateway => gateway.id === id)?.region);
  /** @param {Gateway} gateway */
  const isWanted = ({ id }) => {
    const [own, home] = [regionOf(id), regionOf(here)];
    const isFree = own === home || !(own?.metered || home?.metered);
    return id === selected || (isFree && (gateways.length <= ASKED_MAX || own?.leader === id || own === regionOf(selected)));
  };
  const queue = gateways.filter(gateway => gateway.liveness === 'alive' && isWanted(gateway)).map(({ id }) => id).sort((a, b) => Number(a === selected) - Number(b === selected));
  for (const id of reports.keys()) if (!queue.includes(id)) reports.delete(id);
  const worker = async () => {
    for (let id = queue.pop(); id; id = queue.pop()) {
      const report = await ask(via(id, 'node')).catch(() => null);
      if (report) reports.set(id, report);
      else reports.delete(id);
    }
  };
  /** @type {Targets | null} */
  const known = selected ? await ask(via(selected, 'probes')).catch(() => null) : null;
  await Promise.all(Array.from({ length: CONCURRENT }, worker));
  return { targets: known ?? { gateways: [] } };
}

/** @param {number} ms */
const duration = ms => `${ms < 10 ? ms.toFixed(1) : Math.round(ms)} ms`;
/** @param {string} id */
const selectLink = id => make('a', { href: link({ screen: 'gateways', of: [id] }) }, id);
/** @param {Comparison} comparison */
const when = ({ with: other, age_ms: age }) => `with ${other}, ${age < 1500 ? 'just now' : `${span(age)} ago`}`;

/** @type {(id: string, overview: Cluster, targets?: Targets) => Element} */
export function panel(id, overview, targets) {
  const { regions, top_leader: top } = overview;
  const report = reports.get(id);
  const led = regions.find(region => region.leader === id);
  const roles = [led && `leads ${led.label ?? led.id}`, id === top && 'is the top-level leader'].filter(Boolean).join(' and ');
  const testEntry = testEntryFrom(id);
  const online = targets?.gateways.filter(({ state }) => state === 'online').map(({ node }) => node);
  const request = { method: 'POST', path: via(id, 'probes'), body: { wait_for: online, timeout_ms: TEST_ENTRY_TIMEOUT_MS }, keep: { targets }, failed: 'No test entry was sent' };
  return make('aside', { class: 'selected', 'data-key': id }, make('h2', {}, roles ? `${id} ${roles}` : id),
    report ? facts(report) : make('p', { class: 'soft' }, targets ? 'It does not answer, so its links are not known.' : 'Loading…'),
    make('div', { class: 'buttons' }, Boolean(online?.length) && button('Send a test entry', request),
      make('a', { class: 'button', href: link({ screen: 'gateway', of: [id] }) }, 'Sources and outputs'), make('a', { class: 'button', href: link({ screen: 'gateways' }) }, 'Close')),
    make('div', { role: 'status' }, testEntry && arrivals(testEntry, id, overview)));
}

/** @param {Links} report */
function facts({ neighbours, lag_ms: lag, last_comparison: compared, last_repair: repaired }) {
  const rows = {
    Neighbours: neighbours?.length ? neighbours.map((id, index) => [index > 0 && ', ', selectLink(id)]) : 'none',
    Lag: lag == null ? 'no recent readings from others' : `${duration(lag)} from another gateway to this one`,
    'Last anti-entropy': compared ? when(compared) : 'none since it started',
    'Last repair': repaired ? `${count(repaired.entries, 'entry', 'entries')}, ${when(repaired)}` : 'nothing was missing since it started',
  };
  return make('dl', {}, Object.entries(rows).map(([name, value]) => [make('dt', {}, name), make('dd', {}, value)]));
}

/** @type {(testEntry: TestEntry, origin: string, overview: Cluster) => unknown} */
function arrivals({ arrivals, targets, sent }, origin, overview) {
  const senders = new Map(arrivals.map(({ node, from }) => [node, from]));
  /** @param {Arrival} arrival */
  const path = ({ node }) => {
    const steps = [node];
    for (let from = senders.get(node); from && !steps.includes(from); from = senders.get(from)) steps.unshift(from);
    return steps.join(' → ');
  };
  const reached = arrivals.filter(({ from }) => from).sort((a, b) => a.after_us - b.after_us);
  const rows = reached.map(arrival => make('tr', { title: `± ${duration(arrival.error_us / 1000)}` },
    cell([path(arrival), arrival.repaired && ' (by anti-entropy)']), cell(duration(arrival.after_us / 1000), 'right')));
  const missed = targets.gateways.map(({ node }) => node).filter(id => id !== origin && !senders.has(id)).sort();
  const named = missed.length > NAMED_MAX ? [...missed.slice(0, NAMED_MAX), `${missed.length - NAMED_MAX} more`] : missed;
  return [
    make('p', { class: missed.length ? 'bad' : 'soft' }, `The test entry reached ${count(reached.length, 'gateway')}.`,
      missed.length > 0 && ` It did not reach ${count(missed.length, 'gateway')}: ${list(named)}.`,
      targets.regional && ' The entries of this gateway stay in its region.'),
    make('p', { class: 'soft' }, `Sent at ${moment(sent)}, ${ageOf(new Date(sent).toISOString(), overview)} ago.`),
    rows.length > 0 && make('div', { class: 'paths', tabindex: 0 }, make('table', {}, head([['Path'], ['After', 'right']]), make('tbody', {}, rows))),
  ];
}
