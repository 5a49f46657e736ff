// Tries a limit on what has been: when an alarm would have rung.

import { make } from './dom.js';
import { NUMERIC, parseNumber } from './form.js';
import { link } from './place.js';
import { clock, list, span } from './words.js';

/** Rings that are named one by one. */
const NAMED = 5;

/** What somebody has typed: `{above, until, delay}`, in the room's unit and in minutes. Null as long as no limit is given. */
export function typed() {
  const read = name => parseNumber(document.getElementById(`limit-${name}`)?.value);
  const above = read('above');
  return above === null ? null : { above, until: read('until') ?? above, delay: Math.max(0, read('delay') ?? 0) };
}

/** The times `[from, to]` at which it would have rung. A ring ends when the value falls below `until`. */
export function rings({ from, step, values }, { above, until, delay }) {
  const found = [];
  let [since, isRinging] = [null, false];
  values.forEach((value, place) => {
    if (value == null) return;
    const time = from + place * step;
    if (isRinging) {
      found.at(-1)[1] = time;
      if (value < until || (value <= above && until === above)) [since, isRinging] = [null, false];
    } else if (value > above) {
      since ??= time;
      if (time + step - since >= delay * 60e3) {
        found.push([time, time + step]);
        isRinging = true;
      }
    } else since = null;
  });
  return found;
}

export function trial(row, past, wish) {
  const unit = row.unit ?? '';
  const field = (name, label, size) => make('input', { id: `limit-${name}`, ...NUMERIC, 'aria-label': label, size });
  const there = wish && rings(past, wish);
  return make('form', { class: 'try', 'data-do': 'nothing' }, make('h2', {}, 'Try a limit on this history'),
    make('p', { class: 'fields' }, 'Rings above ', field('above', `Limit in ${unit}`), ` ${unit} for `, field('delay', 'Delay in minutes'), ' min, until below ',
      field('until', `End in ${unit}`), ` ${unit}`),
    make('p', { role: 'status' }, wish ? told(there, past) : make('span', { class: 'soft' }, 'Type a limit to see when it would have rung.')),
    wish && make('a', { class: 'button primary', href: formLink(row, wish) }, 'Make an alarm of it'));
}

function told(there, { from, to }) {
  const length = span(to - from);
  if (!there.length) return `Would not have rung in the last ${length}.`;
  const named = there.slice(0, NAMED).map(([begin, end]) => `${clock(begin)} for ${span(end - begin)}`);
  const more = there.length > NAMED ? `, and ${there.length - NAMED} more` : '';
  return `Would have rung ${times(there.length)} in the last ${length}: ${list(named)}${more}.`;
}

const times = n => ['', 'once', 'twice'][n] ?? `${n} times`;

/** The address of the alarm form, filled in with this limit. */
const formLink = (row, { above, until, delay }) => link({ screen: 'new-alarm',
  of: ['group', row.group, row.quantity, above, until === above ? '' : until, delay > 0 ? `${Math.round(delay * 60)}s` : ''] });
