// The last checkpoints of each region.

/** @import { Checkpoint, Cluster, Place } from './types.js' */
import { ask } from './ask.js';
import { make } from './dom.js';
import { reports, via } from './links.js';
import { cell, head } from './table.js';
import { moment } from './words.js';

/** With more regions than this, each is one line until it is opened, and only the selected gateway's is asked. */
export const REGIONS_IN_FULL = 8;
const CHECKPOINTS_SHOWN = 3;

/**
 * The checkpoints by region, newest first; null if they could not be read. Only gateways that have just reported their links
 * are asked, so a metered uplink is spared.
 * @type {(place: Place, overview: Cluster) => Promise<Record<string, Checkpoint[] | null>>}
 */
export async function askLedgers({ of: [selected] }, { gateways, regions }) {
  const answers = regions.map(async ({ id: region, leader }) => {
    const own = gateways.filter(gateway => gateway.region === region && reports.has(gateway.id)).map(({ id }) => id);
    const source = own.find(id => id === leader) ?? own[0];
    if (!source || (regions.length > REGIONS_IN_FULL && !own.includes(selected))) return [];
    const answer = await ask(via(source, `checkpoints?limit=${CHECKPOINTS_SHOWN}`)).catch(() => null);
    return [[region, answer?.checkpoints ?? null]];
  });
  return Object.fromEntries((await Promise.all(answers)).flat());
}

/** @type {(checkpoints?: Checkpoint[] | null) => Element | false} */
export function ledger(checkpoints) {
  if (checkpoints === null) return make('p', { class: 'warn' }, 'Its checkpoints could not be read.');
  if (!checkpoints?.length) return false;
  const rows = checkpoints.map(({ index, taken_at: taken, proposer, readings }) =>
    make('tr', { 'data-key': index }, cell(String(index)), cell(moment(taken)), cell(proposer), cell(String(readings), 'right')));
  return make('table', { class: 'checkpoints' }, head([['Checkpoint'], ['Taken'], ['Proposed by'], ['Readings', 'right']]), make('tbody', {}, rows));
}
