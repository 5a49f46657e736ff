// The period of a chart: one of the usual lengths, or any two dates. Its readings can be downloaded.

import { notify } from './actions.js';
import { gatewayNow } from './age.js';
import { make } from './dom.js';
import { download } from './history.js';
import { SPANS, link, read, spanMs } from './place.js';

/** @typedef {{ at: number | null, span: string | null, from: number | null, to: number | null }} Place */

/** The state of the last download, and the address at which it was begun. */
let status = { hash: '', text: '' };

/** @param {Place} place */
export function periodOf({ at, span, from, to }) {
  const end = to ?? at ?? gatewayNow();
  return { from: from ?? end - spanMs(span), to: end };
}

/** @param {number | null} time as a field for date and time has it */
const local = time => (time == null ? '' : new Date(time - new Date(time).getTimezoneOffset() * 60e3).toISOString().slice(0, 16));

/**
 * The controls above a chart.
 * @param {Place} place
 * @param {import('./history.js').Selection[]} sensors those that a download holds
 * @param {string[]} [listed] the sensors that a room lists
 */
export function periodBar(place, sensors, listed = []) {
  const isUsual = place.from == null && place.to == null;
  /** @type {(name: 'from' | 'to', label: string) => Element} */
  const date = (name, label) => make('label', {}, `${label} `,
    make('input', { type: 'datetime-local', name, max: '9999-12-31T23:59', value: local(place[name]) }));
  return make('div', { class: 'spans', role: 'group', 'aria-label': 'Period' },
    Object.entries(SPANS).map(([span, name]) => make('a', { href: link({ span, from: null, to: null }), 'aria-current': isUsual && span === place.span && 'true' }, name)),
    make('details', { class: 'dates' }, make('summary', {}, 'Dates and download'), date('from', 'From'), date('to', 'to'),
      make('button', { 'data-download': JSON.stringify({ sensors, listed }) }, 'Download CSV')),
    !isUsual && make('a', { class: 'button', href: link({ from: null, to: null }) }, 'Reset zoom'),
    make('span', { class: 'soft', role: 'status' }, status.hash === location.hash && status.text));
}

/**
 * Makes the controls work.
 * @param {(address: string) => void} go
 * @param {() => void} draw
 */
export function listenToPeriod(go, draw) {
  document.addEventListener('change', ({ target }) => {
    if (!(target instanceof HTMLInputElement) || target.type !== 'datetime-local') return;
    const time = Date.parse(target.value);
    // A year that is being typed has fewer than four digits.
    if (time >= 0 || !target.value) go(link({ [target.name]: target.value ? time : null }));
  });
  document.addEventListener('click', async ({ target }) => {
    const wanted = target instanceof HTMLElement && target.dataset.download;
    if (!wanted) return;
    const { sensors, listed } = JSON.parse(wanted);
    const { hash } = location;
    const period = periodOf(read());
    if (period.from >= period.to) return notify('download', 'bad', 'No download: the period ends before it begins.');
    /** @param {string} text */
    const report = text => {
      status = { hash, text };
      draw();
    };
    report('Downloading…');
    const lacks = await download(sensors, listed, period).catch(error => notify('download', 'bad', `No download: ${error.message}`));
    if (lacks?.length) notify('download', 'warn', lacks.join(' '));
    report('');
  });
}
