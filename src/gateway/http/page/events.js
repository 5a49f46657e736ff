// What happened, newest first.

import { gatewayNow } from './age.js';
import { ask } from './ask.js';
import { make } from './dom.js';
import { mark } from './marks.js';
import { withRegionLabels } from './names.js';
import { SPANS, link, spanMs } from './place.js';
import { clock, day, moment, sentence } from './words.js';

/** A list of the newest `most` events. The RFC 3339 times in their texts become local times. */
export function happened(events, most, overview) {
  if (!events.length) return make('p', { class: 'soft' }, 'No events.');
  return make('ol', { class: 'events' }, events.slice(0, most).map(event => make('li', { 'data-key': event.time + event.text },
    make('time', { datetime: event.time }, clock(event.time)), mark(event.level), make('span', {}, withRegionLabels(event.text, overview).replace(/\d+-\d+-\d+T[\d:.]+Z/g, moment)))));
}

const EVENTS_MAX = 1000;

export async function askEvents({ at, span, of }) {
  const until = at ?? gatewayNow();
  const times = new URLSearchParams({ from: new Date(until - spanMs(span)).toISOString(), to: new Date(until + 1).toISOString() });
  const request = filter => ask(`v1/events?${times}&limit=${EVENTS_MAX}${filter}`);
  return request(`&cluster=true&access=${of.length > 0}`).catch(error => (error.status === 400 ? request('') : Promise.reject(error)));
}

export function events({ answer, overview, place }) {
  const days = Map.groupBy(answer.events, event => day(event.time));
  return [
    make('h1', {}, 'What happened'),
    make('p', { class: 'sum' }, `The last ${SPANS[place.span].replace('an ', '')}, newest first. The time bar below goes further back.`),
    make('div', { class: 'spans' }, [['Sensors, alarms and gateways', []], ['Also keys and tokens', ['all']]].map(([name, of]) =>
      make('a', { href: link({ of }), 'aria-current': of.length === place.of.length && 'true' }, name))),
    answer.notes?.map(note => make('p', { class: 'warn' }, sentence(note))),
    !days.size && make('p', {}, 'No events.'),
    [...days].map(([date, list]) => make('section', { 'data-key': date }, make('h2', {}, date), happened(list, EVENTS_MAX, overview))),
  ];
}
