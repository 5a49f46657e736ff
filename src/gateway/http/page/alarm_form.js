// Adds or edits an alarm. Keys that the form lacks, such as `repeat`, are kept.

/** @import { AlarmKeys, Overview, Place, Reading, Rules, Target } from './types.js' */
import { ask } from './ask.js';
import { make } from './dom.js';
import { NUMERIC, choice, draft, field, parseNumber } from './form.js';
import { regionName } from './names.js';
import { link } from './place.js';
import { askRules, changedKeys, saveButton } from './rules.js';
import { list, number, unit } from './words.js';

/** @type {Record<string, { label: string, target: Target, when?: string }>} */
const KINDS = {
  group: { label: 'a room is above or below a limit', target: 'group' },
  sensor: { label: 'a sensor is above or below a limit', target: 'sensor' },
  silent: { label: 'a sensor is offline', target: 'sensor', when: 'silent' },
  gateway: { label: 'a gateway is offline', target: 'gateway', when: 'lost' },
  unhealthy: { label: 'a gateway reports a problem', target: 'gateway', when: 'unhealthy' },
  disagree: { label: 'the sensors of a room disagree', target: 'group', when: 'disagree' },
  region: { label: 'a region is offline', target: 'region', when: 'lost' },
};
const TARGETS = { group: 'Room', sensor: 'Sensor', gateway: 'Gateway', region: 'Region' };

export async function askAlarmForm() {
  const [rules, { readings }] = await Promise.all([askRules(), ask('v1/readings')]);
  return { rules, readings };
}

/** @type {(target: Target, overview: Overview, readings: Reading[]) => { id: string, label?: string, region?: string | null, old?: object, stopped?: string, quantity?: string, value?: number | null, sigma?: number | null, unit?: string | null }[]} */
function candidates(target, { rooms, gateways, regions }, readings) {
  if (target === 'group') return rooms.map(row => ({ ...row, id: row.group })).sort((a, b) => Number(b.quantity === 'temp') - Number(a.quantity === 'temp'));
  if (target === 'sensor') return readings.map(row => ({ ...row, id: `${row.node}:${row.channel}` }));
  return target === 'gateway' ? gateways : regions;
}

/** @type {(saved: AlarmKeys | undefined, place: Place) => Record<string, unknown>} */
function initialValues(saved, { of: [kind, name, quantity, above, until, delay = '1m', region, unit] }) {
  if (!saved) {
    return { kind: 'group', for: delay, severity: 'warning', ...(Object.hasOwn(TARGETS, kind) && { kind, [kind]: name }), ...(quantity && { quantity }),
      in: region, ...(unit != null && { unit }), ...(above && { above, until, name: `${name} ${quantity} too high${region && region !== name ? ` in ${region}` : ''}` }) };
  }
  return { quantity: '', unit: '', severity: 'warning', ...saved, ...Object.fromEntries((saved.send ?? []).map(name => [`send ${name}`, 'on'])),
    kind: Object.keys(KINDS).find(kind => saved[KINDS[kind].target] != null && saved.when === KINDS[kind].when) ?? 'group' };
}

/**
 * What can be chosen: everything that is known, and the pattern that a rule has already.
 * @type {(all: { id: string, label?: string }[], chosen?: string) => string[][]}
 */
function options(all, chosen = '') {
  const known = new Map([['', 'Choose…'], ['*', 'all']]);
  for (const { id, label } of all) known.set(id, label ? `${label} (${id})` : id);
  if (!known.has(chosen)) known.set(chosen, chosen);
  return [...known];
}

/** @type {(values: Record<string, string>, receivers: string[]) => object} */
function keysOf(values, receivers) {
  const { target, when = null } = KINDS[values.kind];
  /** @param {string} name */
  const text = name => values[name]?.trim() || null;
  /** @param {string} name */
  const limit = name => (when ? null : parseNumber(values[name]));
  return { group: null, sensor: null, gateway: null, region: null, [target]: text(target), when, quantity: target === 'group' ? text('quantity') : null,
    above: limit('above'), below: limit('below'), until: limit('until'), unit: when ? null : text('unit'), for: text('for'),
    severity: values.severity === 'warning' ? null : values.severity, send: receivers.filter(name => values[`send ${name}`]) };
}

/** @param {{ answer: { rules: Rules, readings: Reading[] }, overview: Overview, place: Place }} view */
export function alarmForm({ answer: { rules, readings }, overview, place }) {
  const isNew = place.screen === 'new-alarm';
  const saved = isNew ? undefined : rules.alarms.find(({ keys }) => [keys.name, ...(keys.regions ?? [])].join() === place.of.join())?.keys;
  if (!isNew && !saved) return make('h1', {}, 'There is no such alarm.');
  const values = draft(initialValues(saved, place));
  const { target, when } = KINDS[values.kind];
  const hasChoiceOfRegion = isNew && target === 'group' && overview.regions.length > 1;
  const regions = hasChoiceOfRegion && values.in ? [values.in] : saved?.regions;
  const all = candidates(target, overview, readings).filter(({ region }) => !regions || !region || target === 'gateway' || regions.includes(region));
  const named = all.filter(({ id }) => id === values[target]?.trim() || id.endsWith(`:${values[target]}`));
  values.quantity ??= named[0]?.quantity ?? '';
  const watched = named.filter(row => !row.quantity || !values.quantity || row.quantity === values.quantity);
  values.unit ??= watched[0]?.unit ?? '';
  const quantities = new Set([...(named.length ? named : all).map(row => row.quantity ?? ''), values.quantity, '']);
  const receivers = [...new Set([...rules.receivers.map(({ name }) => name), ...(saved?.send ?? [])])];
  const keys = { ...changedKeys(keysOf(values, receivers), saved), name: saved?.name ?? values.name?.trim(), regions };
  const isUnknown = Boolean(values[target]) && !watched.length && !/[*?[]/.test(values[target]);
  const current = watched.filter(row => row.value != null && !row.old && !row.stopped).slice(0, 4).map(row => number(row.value, row.sigma) + unit(row));
  const back = link({ screen: 'alarms' });
  return [
    make('h1', {}, saved ? `Edit “${saved.name}”` : 'Add an alarm'),
    make('form', { class: 'editor', 'data-key': place.hash },
      isNew && field('Name', 'name', values, { required: true, maxlength: 100 }),
      choice('Ring when', 'kind', values, Object.entries(KINDS).map(([kind, { label }]) => [kind, label])),
      make('div', { class: 'row' }, choice(TARGETS[target], target, values, options(all, values[target]), { required: true }),
        target === 'group' && choice('Quantity', 'quantity', values, [...quantities].map(name => [name, name || 'all'])),
        hasChoiceOfRegion && choice('Region', 'in', values, [['', 'all'], ...overview.regions.map(({ id }) => [id, regionName(overview, id)]).sort()])),
      make('p', { class: isUnknown ? 'warn' : 'soft', role: 'status' }, isUnknown ? 'Nothing that is known now matches this.' : current.length > 0 && `Now ${current.join(', ')}`),
      saved?.regions && make('p', { class: 'soft' }, `It applies only in ${list(saved.regions.map(id => regionName(overview, id)))}.`),
      make('div', { class: 'row' }, !when && [field('Above', 'above', values, { ...NUMERIC, required: !values.below }), field('Below', 'below', values, NUMERIC),
        field('Clears at', 'until', values, { ...NUMERIC, placeholder: 'the limit' }), field('Unit', 'unit', values)]),
      make('div', { class: 'row' }, field('Delay (30s, 5m, 1h)', 'for', values, { placeholder: 'none' }), choice('Severity', 'severity', values, [['info'], ['warning'], ['critical']])),
      receivers.length > 0 && make('fieldset', {}, make('legend', {}, 'Notify (all, if none is chosen)'),
        receivers.map(name => make('label', { 'data-key': name }, make('input', { type: 'checkbox', name: `send ${name}`, checked: Boolean(values[`send ${name}`]) }), name))),
      make('div', { class: 'buttons' }, saveButton('Save', { table: 'alarm', keys, create: isNew }, back), make('a', { class: 'button', href: back }, 'Cancel'))),
  ];
}
