// The time bar: drag it, and the whole page shows what was known then.

import { make, show } from './dom.js';
import { mark } from './marks.js';
import { SPANS, link, spanMs } from './place.js';
import { clock, moment, span as length } from './words.js';

/** Steps of the bar. The last ones are now. */
const [STEPS, NOW] = [1000, 997];
/** Steps for a key. A single one would not leave now, and would be slower than the clock. */
const ARROWS = { ArrowLeft: -10, ArrowDown: -10, ArrowRight: 10, ArrowUp: 10 };

let bar = null;

/** Shows the bar under `place`, with a mark where something happened. `go` is called with the address to go to. */
export function timeBar(element, { events, place, now, isOld }, go) {
  const { at, span } = place;
  const [from, to] = [Math.min(now - spanMs(span), at ?? now), now];
  const share = time => `${(((time - from) / (to - from)) * 100).toFixed(2)}%`;
  bar = { from, to, go };
  const marks = events.filter(event => event.level !== 'info' && Date.parse(event.time) > from);
  show(element, make('div', { class: 'time' },
    make('div', { class: 'shown' }, make('b', {}, at || isOld ? moment(at ?? now) : 'Now'), make('span', { class: 'soft' }, at ? `${length(now - at)} ago` : 'drag to go back')),
    make('div', { class: 'track' },
      make('svg', { class: 'marks', 'aria-hidden': 'true' }, marks.map(event => make('svg', { x: share(Date.parse(event.time)), width: 8, height: 8, viewBox: '5 0 10 10' }, mark(event.level)))),
      make('input', { type: 'range', id: 'when', min: 0, max: STEPS, step: 1, 'aria-label': 'Time shown', 'aria-valuetext': at ? clock(at) : 'now' })),
    make('select', { id: 'span', 'aria-label': 'How far back' }, Object.entries(SPANS).map(([value, name]) => make('option', { value, selected: value === span }, name))),
    make('a', { class: 'button', href: link({ at: null }) }, 'Back to now')));
  const slider = element.querySelector('#when');
  if (document.activeElement !== slider || !slider.isHeld) slider.value = at ? ((at - from) / (to - from)) * STEPS : STEPS;
  slider.oninput = () => move(slider);
  slider.onpointerdown = () => (slider.isHeld = true);
  slider.onpointerup = slider.onpointercancel = () => (slider.isHeld = false);
  slider.onkeydown = event => {
    if (!ARROWS[event.key] || event.altKey || event.metaKey) return;
    event.preventDefault();
    slider.value = Number(slider.value) + ARROWS[event.key];
    move(slider);
  };
  element.querySelector('#span').onchange = event => go(link({ span: event.target.value }));
  document.documentElement.classList.toggle('past', at != null);
}

function move(slider) {
  const { from, to, go } = bar;
  const step = Number(slider.value);
  go(link({ at: step >= NOW ? null : Math.round(from + ((to - from) * step) / STEPS) }));
}
