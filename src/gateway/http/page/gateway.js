// One gateway: its problems, sources and outputs.

/** @import { Overview, Place } from './types.js' */
import { ask } from './ask.js';
import { make } from './dom.js';
import { stateOf } from './gateways.js';
import { regionName } from './names.js';
import { link, sensorLink } from './place.js';
import { entries, entry } from './table.js';
import { count, moment, sentence, span } from './words.js';

/** @typedef {{ name: string, kind: string, ok: boolean, error: string | null, readings: number, failures: number, channels: string[], last_reading_ms: number | null, skipped?: { what: string, why: string }[] }} Source */
/** @typedef {{ name: string, kind: string, address: string, state: string, sent: number, skipped: number, lag_ms: number | null, last_error: string | null, last_error_at: string | null }} Output */
/** @typedef {{ reasons?: string[], config_note?: string, faults?: { channel: string, fault: string, why?: string }[] }} Status */
/** @typedef {{ status: Status, sources: Source[], outputs: Output[] | null }} Answer */

const CHANNELS_MAX = 12;

/** @type {(place: Place) => Promise<Answer>} */
export async function askGateway({ of: [id] }) {
  const base = `via/${encodeURIComponent(id)}/v1`;
  const [status, { sources }, { outputs }] = await Promise.all([ask(`${base}/node`), ask(`${base}/sensors`), ask(`${base}/outputs`).catch(() => ({ outputs: null }))]);
  return { status, sources, outputs };
}

/** @param {{ answer?: Answer, trouble?: Error, overview: Overview, place: Place }} view */
export function gateway({ answer, trouble, overview, place: { of: [id] } }) {
  const row = overview.gateways.find(other => other.id === id);
  if (!row) return make('h1', {}, 'There is no such gateway.');
  const [state] = stateOf(row);
  const known = trouble ? undefined : answer;
  const reported = (overview.problems ?? []).filter(({ gateways }) => gateways?.includes(id)).map(({ text }) => text);
  const problems = [...reported, ...(trouble ? [`its sources and outputs are not available: ${trouble.message}`] : []),
    ...(known ? ownProblems(known).filter(text => !reported.some(reason => reason.includes(text))) : [])];
  return [
    make('p', {}, make('a', { class: 'plain back', href: link({ screen: 'gateways' }) }, '← Gateways')),
    make('div', { class: 'title' }, make('h1', {}, `${id} is ${state}`), make('a', { class: 'button', href: link({ screen: 'new-alarm', of: ['gateway', id] }) }, 'Add an alarm')),
    make('p', { class: 'sum' }, `Region ${regionName(overview, row.region)}, version ${row.version}, ${count(row.sensors, 'sensor')}.`),
    entries('Problems', problems.map(text => make('li', { class: 'bad' }, sentence(text))), known ? 'It reports none.' : 'Loading…'),
    known && entries('Sources', known.sources.toSorted((a, b) => Number(a.ok) - Number(b.ok)).map(one => source(one, id)), 'It has no sources.'),
    known && entries('Outputs', known.outputs?.map(output) ?? [], known.outputs ? 'It has no outputs.' : 'This gateway did not list its outputs.'),
  ];
}

/** @param {Answer} answer */
const ownProblems = ({ status: { reasons = [], config_note: note, faults = [] }, outputs }) => [
  ...reasons, ...(note ? [note] : []), ...faults.map(({ channel, fault, why }) => `${channel}: ${why || fault}`),
  ...(outputs ?? []).filter(one => one.state === 'failing').map(one => `the output “${one.name}” fails`),
];

/** @type {(source: Source, node: string) => Element} */
function source({ name, kind, ok, error, readings, failures, channels, last_reading_ms: age, skipped = [] }, node) {
  const links = channels.slice(0, CHANNELS_MAX).map((channel, index) => [index > 0 && ', ', make('a', { href: sensorLink({ node, channel }) }, channel)]);
  return entry(name, name, !ok && error ? ['failing', 'bad'] : readings ? ['ok', 'good'] : ['no reading yet', 'warn'], [
    `${kind}, ${count(readings, 'reading')}, ${count(failures, 'failure')}${age == null ? '' : `, last read ${age < 1500 ? 'just now' : `${span(age)} ago`}`}`,
    error && `Last error: ${error}`, ...skipped.map(({ what, why }) => `Skipped ${what}: ${why}`),
    make('small', {}, links, channels.length > CHANNELS_MAX && ` and ${channels.length - CHANNELS_MAX} more`)]);
}

/** @param {Output} output */
function output({ name, kind, address, state, sent, skipped, lag_ms: lag, last_error: error, last_error_at: at }) {
  return entry(name, name, [state, { ok: 'good', failing: 'bad' }[state] ?? 'warn'],
    [`${kind} at ${address}, ${sent} sent, ${skipped} skipped${lag && lag >= 1500 ? `, ${span(lag)} behind` : ''}`, error && `Last error, ${moment(at)}: ${error}`]);
}
