// "Try a limit": asks the gateway when an alarm on a room would have rung, as `sensorctl alarms try` does.

/** @import { Annotation, Overview, Room } from './types.js' */
import { ask } from './ask.js';
import { make } from './dom.js';
import { NUMERIC, parseNumber } from './form.js';
import { selectorOf } from './names.js';
import { link } from './place.js';
import { list, moment, number, unit } from './words.js';

/** @typedef {{ above: number, until: number, delay: number }} Limit in the room's unit, and in seconds */
/** @typedef {{ start: string, from: string, until: string | null, duration_ms: number, unmeasured_ms: number, cause: string, worst: number | null }} Excursion */
/** @typedef {{ rang: Excursion[], unmatched: string[], silent: string[], notes: string[] }} Report */

/** Excursions that are named one by one. */
const NAMED = 5;
/** The gateway is asked after this pause in typing. */
const TYPING_MS = 300;

/** @type {{ key: string, report?: Report, error?: Error }} */
let latest = { key: '' };

/** @type {() => Limit | null} */
function typed() {
  const [above, until, delay] = ['above', 'until', 'delay'].map(name => document.getElementById(`limit-${name}`))
    .map(field => (field instanceof HTMLInputElement ? parseNumber(field.value) : null));
  return above === null ? null : { above, until: until ?? above, delay: Math.round(Math.max(0, delay ?? 0) * 60) };
}

/**
 * The form, and what its limit adds to the chart.
 * @type {(row: Room, overview: Overview, period: { from: number, to: number }, redraw: () => void) => { form: Element, bounds: number[], marks: Annotation[] }}
 */
export function trial(row, overview, period, redraw) {
  const limit = typed();
  if (limit) request(ruleText({ ...row, ...selectorOf(row, overview) }, limit), period, redraw);
  else latest = { key: '' };
  /** @type {(name: string, label: string) => Element} */
  const field = (name, label) => make('input', { id: `limit-${name}`, ...NUMERIC, 'aria-label': label });
  const form = make('form', { class: 'try', 'data-do': 'nothing' }, make('h2', {}, 'Try a limit on this history'),
    make('p', { class: 'fields' }, 'Rings above ', field('above', `Limit in${unit(row)}`), `${unit(row)} for `, field('delay', 'Delay in minutes'), ' min, until below ',
      field('until', `End in${unit(row)}`), unit(row)),
    make('p', { role: 'status' }, limit ? outcome(row) : make('span', { class: 'soft' }, 'Type a limit to see when it would have rung.')),
    limit && make('a', { class: 'button primary', href: alarmLink(row, overview, limit) }, 'Make an alarm of it'));
  /** @type {(excursion: Excursion) => Annotation} */
  const mark = ({ from, until }) => ({ kind: 'alarm', label: 'would have rung', from: Date.parse(from), to: until ? Date.parse(until) : Infinity });
  return { form, bounds: limit ? [limit.above] : [], marks: latest.report?.rang.map(mark) ?? [] };
}

/** @type {(row: Room, limit: Limit) => string} */
function ruleText({ group, quantity, region, unit }, { above, until, delay }) {
  const keys = { name: 'trial', group, quantity, regions: region && [region], unit, above, until: until === above ? null : until, for: delay ? `${delay}s` : null };
  return ['[[alarm]]', ...Object.entries(keys).filter(([, value]) => value != null).map(([key, value]) => `${key} = ${JSON.stringify(value)}`)].join('\n');
}

/** @type {(text: string, period: { from: number, to: number }, redraw: () => void) => void} */
function request(text, { from, to }, redraw) {
  const own = { key: text + location.hash };
  if (latest.key === own.key) return;
  latest = own;
  setTimeout(async () => {
    if (latest !== own) return;
    const answer = ask('v1/alarms/try', undefined, { text, since: new Date(from), until: new Date(to) });
    Object.assign(own, await answer.then(report => ({ report }), error => ({ error })));
    redraw();
  }, TYPING_MS);
}

/**
 * To the second, as `alarms try` prints it: `3 h 50 min`.
 * @type {(ms: number) => string}
 */
function duration(ms) {
  const s = Math.max(1, Math.round(ms / 1e3));
  const parts = { d: s / 86400, h: (s / 3600) % 24, min: (s / 60) % 60, s: s % 60 };
  return Object.entries(parts).filter(([, n]) => n >= 1).map(([name, n]) => `${Math.floor(n)} ${name}`).join(' ');
}

/** @type {(row: Room) => string} */
function outcome(row) {
  const { report, error } = latest;
  if (!report) return error ? `The limit could not be tried: ${error.message.replace(/^rules:\d+: /, '')}` : 'Trying…';
  const { rang, unmatched, silent, notes } = report;
  const remarks = [...silent.map(name => `readings of ${name} may be missing`), ...notes].map(note => ` Note: ${note}.`).join('');
  if (unmatched.length) return `There are no readings to try it on.${remarks}`;
  if (!rang.length) return `Would not have rung in this period.${remarks}`;
  const named = rang.slice(0, NAMED).map(({ start, duration_ms: ms, unmeasured_ms: gap, cause, worst }) =>
    `${moment(start)} for ${duration(ms)} (${worst == null ? cause : `up to ${number(worst, row.sigma)}${unit(row)}${gap ? `, no value for ${duration(gap)}` : ''}`})`);
  const more = rang.length > NAMED ? [`${rang.length - NAMED} more`] : [];
  return `Would have rung ${['', 'once', 'twice'][rang.length] ?? `${rang.length} times`}: ${list([...named, ...more])}.${remarks}`;
}

/**
 * The form for a new alarm on a room in its own region, with the limit that was tried, if any.
 * @type {(row: Room, overview: Overview, limit?: Limit) => string}
 */
export function alarmLink(row, { regions }, limit) {
  const tried = limit ? [limit.above, limit.until === limit.above ? '' : limit.until, limit.delay ? `${limit.delay}s` : ''] : ['', '', '1m'];
  return link({ screen: 'new-alarm', of: ['group', row.group, row.quantity, ...tried, (regions.length > 1 && row.region) || '', row.unit ?? ''] });
}
