// All gateways by region, and how many more of them may fail.

import { make } from './dom.js';
import { REGIONS_IN_FULL, askLedgers, ledger } from './ledgers.js';
import { askLinks, panel, reports } from './links.js';
import { spare } from './needs.js';
import { link } from './place.js';
import { cell, head } from './table.js';
import { topology } from './topology.js';
import { Count, clock, list, moment, span } from './words.js';

const STATES = { alive: ['up', 'good'], suspect: ['suspect', 'warn'], dead: ['offline', 'bad'], left: ['stopped', 'soft'] };

/** A gateway's state and its style. One that neither answers nor refuses connections may be running behind a network fault. */
export const stateOf = ({ liveness, unreachable = false, connecting = false }) => (connecting ? ['connecting', 'soft'] : unreachable ? ['unreachable', 'bad'] : STATES[liveness] ?? [liveness, '']);

/** The width from which the style puts the panel beside the picture, and the room that it takes there. */
const [PANEL_BESIDE, PANEL_WIDTH] = [1009, 334];

export async function askGateways(place, overview) {
  if (place.at != null) return {};
  const links = await askLinks(place, overview);
  return { ...links, ledgers: await askLedgers(place, overview) };
}

export function gateways({ overview, answer, place, width }) {
  const { gateways, saved, answered_by: by } = overview;
  // By name, so that regions keep their places when one fails.
  const regions = [...overview.regions].sort((a, b) => a.id.localeCompare(b.id, 'en', { numeric: true }));
  if (overview.past && !gateways.length) return [make('h1', {}, 'No gateway is on record.'), make('p', { class: 'sum' }, `${by} has no record of the cluster at ${moment(overview.time)}.`)];
  const missing = gateways.filter(({ liveness }) => liveness !== 'alive');
  const states = [...Map.groupBy(missing, gateway => stateOf(gateway)[0])];
  const [is, are] = overview.past ? ['was', 'were'] : ['is', 'are'];
  const allUp = gateways.length === 1 ? `The gateway ${is} up` : `All gateways ${are} up`;
  const selected = place.at == null ? gateways.find(({ id }) => id === place.of[0])?.id : undefined;
  // Only the present links are known.
  if (place.at != null) reports.clear();
  return [
    make('h1', {}, overview.past && make('span', { class: 'then' }, `${clock(overview.time)} `),
      missing.length ? `${Count(missing.length, `gateway ${is}`, `gateways ${are}`)} ${states.length > 1 ? 'out of reach' : states[0][0]}` : allUp),
    make('p', { class: 'sum' }, states.length > 1 && `${list(states.map(([state, all]) => `${all.length} ${state}`))}. `,
      'Readings spread by gossip over these links. A ring marks a leader, which proposes checkpoints', regions.length > 1 && ', and two rings the top-level leader', '. ',
      saved ? `The latest ${regions.length > 1 ? 'global ' : ''}checkpoint ${is} from ${moment(saved)}.` : !overview.past && 'There is no checkpoint yet.'),
    make('div', { class: 'columns picture' }, make('div', {}, topology({ ...overview, regions }, width > PANEL_BESIDE ? width - PANEL_WIDTH : width, selected)),
      selected ? panel(selected, overview, answer?.targets) : make('aside', { class: 'soft' }, 'Select a gateway to see its neighbours', regions.length > 1 && ' and its spare links to other regions (dashed)', ', or to send a test entry.')),
    regions.map(region => {
      const own = gateways.filter(gateway => gateway.region === region.id).sort((a, b) => a.id.localeCompare(b.id, 'en', { numeric: true }));
      const rows = own.map(gateway => {
        const [state, level] = stateOf(gateway);
        const heard = gateway.id === by ? 'here' : gateway.last_heard_ms == null ? '–' : span(gateway.last_heard_ms);
        return make('tr', { 'data-key': gateway.id }, cell([make('a', { href: link({ screen: 'gateways', of: [gateway.id], at: null }) }, gateway.id), gateway.id === region.leader && make('span', { class: 'soft' }, ' leads')], 'name'),
          cell(state, level), cell(heard, 'right soft'), cell(String(gateway.sensors), 'right'), cell(gateway.version, 'wide soft'));
      });
      const table = make('table', { class: 'gateways' }, head([['Gateway'], ['State'], ['Heard', 'right'], ['Sensors', 'right'], ['Version', 'wide']]), make('tbody', {}, rows));
      const checkpoints = ledger(answer?.ledgers?.[region.id]);
      if (regions.length > REGIONS_IN_FULL) {
        const up = own.filter(gateway => gateway.liveness === 'alive').length;
        const line = `${region.label ?? region.id}: ${region.state}, ${up} of ${own.length} up${region.term ? `, term ${region.term}` : ''}`;
        return make('details', { 'data-key': region.id }, make('summary', { class: region.state !== 'ok' && 'bad' }, line), table, checkpoints);
      }
      return make('section', { 'data-key': region.id },
        make('div', { class: 'head' }, make('h2', {}, region.label ?? region.id), make('span', { class: 'soft' }, region.term && `Term ${region.term}. `, spare(region))),
        table, checkpoints);
    }),
  ];
}
