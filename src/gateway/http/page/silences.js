// The menu that silences an alarm, in one region or in all.

/** @import { Alarms, Overview, Silence } from './types.js' */
import { button, endSilence } from './actions.js';
import { gatewayNow } from './age.js';
import { make } from './dom.js';
import { literal, regionName } from './names.js';

const HOURS = { '1 hour': 1, '8 hours': 8, '1 day': 24, '7 days': 168 };

/**
 * The region that was chosen in each menu. An empty one stands for all.
 * @type {Map<string, string>}
 */
const chosen = new Map();

/**
 * The silences that were made for just this rule.
 * @type {(name: string, alarms: Alarms) => Silence[]}
 */
export const silencesOf = (name, { silences = [] }) => silences.filter(({ alarm }) => alarm === literal(name));

/**
 * `room` restricts the silence to one room or sensor. It is for its `region` or for all, and that of a rule for one of `only`, or for any.
 * @type {(what: { name: string, label?: string, room?: string, region?: string | null, only?: string[] }, overview: Overview, alarms: Alarms) => Element}
 */
export function silenceMenu({ name, label = 'Silence', room, region: first, only }, overview, alarms) {
  const key = JSON.stringify([name, room, first, only]);
  const offered = first ? [first] : overview.regions.map(({ id }) => id).sort();
  const choices = only ?? (overview.regions.length > 1 ? ['', ...offered] : ['']);
  const region = choices.find(id => id === (chosen.get(key) ?? first)) ?? choices[0];
  const about = room && literal(room);

  // A new length replaces the one that was chosen before.
  const earlier = silencesOf(name, alarms).filter(other =>
    (other.about ?? '') === (about ?? '') && (other.region ?? '') === region && !other.comment && Date.parse(other.from) <= gatewayNow());
  const where = (room ? ` of ${room}` : '') + (region && ` in ${regionName(overview, region)}`);
  const lengths = Object.entries(HOURS).map(([length, hours]) => button(length, { method: 'POST', path: 'v1/silences', failed: 'Not silenced',
    done: `Silenced “${name}”${where} for ${length}.`, body: { alarm: literal(name), about, region: region || undefined, for_ms: hours * 3600e3 }, then: earlier.map(endSilence) }));

  const options = choices.map(id => make('option', { value: id, selected: id === region, 'data-key': id }, id ? `in ${regionName(overview, id)}` : 'in all regions'));
  return make('details', { class: 'menu', 'data-key': key }, make('summary', { class: 'button' }, label),
    make('div', {}, choices.some(Boolean) && make('select', { 'data-silence': key, 'aria-label': 'Region of the silence' }, options), lengths));
}

/** @param {() => void} draw */
export function listenToSilences(draw) {
  addEventListener('hashchange', () => chosen.clear());
  document.addEventListener('input', ({ target }) => {
    if (!(target instanceof HTMLSelectElement) || !target.dataset.silence) return;
    chosen.set(target.dataset.silence, target.value);
    draw();
  });
}
