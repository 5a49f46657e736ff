// Parts of tables and lists.

import { make } from './dom.js';

export const cell = (content, kind) => make('td', { class: kind || null }, content);

/** Names of columns, each with what its cells are. */
export const head = names => make('thead', {}, make('tr', {}, names.map(([text, kind]) => make('th', { class: kind, scope: 'col' }, text))));

/** An entry of a list: a title with its state `[text, level]`, lines below it, and buttons. */
export const entry = (key, title, [state, level], lines, ...buttons) => make('li', { 'data-key': key },
  make('div', {}, make('b', {}, title), ' ', state && make('span', { class: `badge ${level}` }, state),
    lines.map(line => (typeof line === 'string' ? make('small', {}, line) : line))),
  make('div', { class: 'buttons' }, buttons));

/** A section with such entries, or with a text if there are none. */
export const entries = (title, items, empty) => make('section', { 'data-key': title }, make('h2', {}, title),
  items.length ? make('ul', { class: 'entries' }, items) : make('p', { class: 'soft' }, empty));
