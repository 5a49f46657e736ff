// The head of the page: where one can go, and the search.

import { make, show } from './dom.js';
import { link, read } from './place.js';

const SCREENS = { now: 'Now', alarms: 'Alarms', rooms: 'Rooms', sensors: 'Sensors', gateways: 'Gateways', events: 'Events' };

/** `go` is called with the address to go to, and whether Back shall return to the present one. */
export function top(element, { cluster, place }, go) {
  const isHere = screen => screen === ({ room: 'now', sensor: 'sensors', gateway: 'gateways', 'new-alarm': 'alarms', 'edit-alarm': 'alarms', 'edit-room': 'rooms' }[place.screen] ?? place.screen);
  show(element, make('a', { class: 'cluster', href: link({ screen: 'now', at: null }) }, cluster),
    make('nav', { 'aria-label': 'Screens' }, Object.entries(SCREENS).map(([screen, name]) =>
      make('a', { href: link({ screen }), 'aria-current': isHere(screen) && 'page' }, name))),
    make('input', { type: 'search', id: 'find', value: place.find, placeholder: 'Search', 'aria-label': 'Find a room or a sensor' }));
  element.querySelector('#find').oninput = event => go(link({ screen: 'sensors', find: event.target.value }), read().screen !== 'sensors');
}

/** `/` searches, `j` and `k` go through the list, Escape goes back. */
export function listen(go) {
  addEventListener('hashchange', () => {
    const search = document.getElementById('find');
    if (search) search.value = read().find;
  });
  addEventListener('keydown', event => {
    const isTyping = event.target.matches('input:not([type=range]), select');
    if (event.key === 'Escape') {
      const menu = document.querySelector('.menu[open]');
      if (menu) {
        menu.open = false;
        return menu.querySelector('summary').focus();
      }
      // In a form or a date it closes a list of suggestions, and must not discard what was typed.
      if (event.target.closest('form, .dates[open]')) return;
      if (isTyping) event.target.blur();
      if (event.target.id === 'find') event.target.value = '';
      return go(link({ screen: 'now' }));
    }
    if (isTyping || event.ctrlKey || event.metaKey || event.altKey) return;
    if (event.key === '/') {
      event.preventDefault();
      document.getElementById('find')?.focus();
    }
    if (event.key === 'j' || event.key === 'k') step(event.key === 'j' ? 1 : -1);
  });
}

function step(way) {
  const lines = [...document.querySelectorAll('main .needs a, main .room, main tbody a')].filter(line => !line.closest('details:not([open])'));
  const here = lines.indexOf(document.activeElement);
  lines[Math.max(0, Math.min(lines.length - 1, here + way))]?.focus();
}
