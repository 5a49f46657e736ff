// What is shown to whom the gateway tells nothing.

import { make } from './dom.js';

export function closed({ status, message, hint }) {
  if (status !== 401) {
    return [make('h1', {}, 'The gateway refuses to answer.'), make('p', {}, message), hint && make('p', { class: 'soft' }, hint)];
  }
  const isPlain = location.protocol === 'http:';
  return [
    make('h1', {}, 'This cluster is closed.'),
    isPlain && make('p', {}, 'If this browser was let in before, it is known ',
      make('a', { href: `https://${location.host}/` }, 'at the same address with https'), '.'),
    make('p', {}, 'To see it here, run this on one of its gateways, and open the link that it prints:'),
    make('pre', {}, 'sensorctl web --share'),
    make('p', { class: 'soft' }, 'On a computer that has a token, this shows the page without a link:'),
    make('pre', {}, 'sensorctl web'),
  ];
}

/** What is shown if a link lets nobody in. */
export const unopened = ({ message, hint }) =>
  [make('h1', {}, 'This link does not work.'), make('p', {}, message), hint && make('p', { class: 'soft' }, hint)];

/** What a screen shows if the gateway knows nothing for it. */
export const unknown = ({ message, hint }) => [make('h1', {}, 'There is nothing to show.'), make('p', {}, message), hint && make('p', { class: 'soft' }, hint)];
