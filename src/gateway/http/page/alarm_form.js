// Adds or edits an alarm. Keys that the form lacks, such as `repeat`, are kept.

/** @import { AlarmKeys, Overview, Place, Reading, Rules, Target } from './types.js' */
import { askPreview, previewText, questionOf } from './alarm_preview.js';
import { askReadings } from './ask.js';
import { make } from './dom.js';
import { NUMERIC, choice, draft, field, isEdited, parseNumber } from './form.js';
import { literal, patternText, regionName, regionNames, selectorOf } from './names.js';
import { link } from './place.js';
import { askRules, changedKeys, saveButton } from './rules.js';
import { count } from './words.js';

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
const LABELS = { ...TARGETS, name: 'Name', when: 'Ring when', quantity: 'Quantity', regions: 'Region', above: 'Above', below: 'Below', until: 'Clears at', unit: 'Unit', for: 'Delay', send: 'Notify' };

export async function askAlarmForm() {
  const [rules, { readings }] = await Promise.all([askRules(), askReadings({ at: null })]);
  return { rules, readings };
}

/** @typedef {{ id: string, label?: string, region?: string | null, quantity?: string }} Candidate something to watch, by its pattern */

/** @type {(target: Target, overview: Overview, readings: Reading[]) => Candidate[]} */
function candidates(target, overview, readings) {
  if (target === 'sensor') return readings.map(({ node, channel, region }) => ({ id: literal(`${node}:${channel}`), region }));
  if (target !== 'group') return target === 'gateway' ? overview.gateways : overview.regions;

  return overview.rooms.toSorted((a, b) => Number(b.quantity === 'temp') - Number(a.quantity === 'temp')).map(row => {
    const { group, quantity } = selectorOf(row, overview);
    return { id: group, quantity, region: row.region, label: row.group === row.region ? `Default rooms of ${regionName(overview, row.region)}` : row.label };
  });
}

/** @type {(saved: AlarmKeys | undefined, place: Place, overview: Overview) => Record<string, unknown>} */
function initialValues(saved, { of: [kind, name, quantity, above, until, delay = '1m', region, unit] }, overview) {
  if (!saved) {
    const subject = kind === 'group' && quantity ? selectorOf({ group: name, quantity }, overview) : { [kind]: name && literal(name) };
    return { kind: 'group', for: delay, severity: 'warning', ...(Object.hasOwn(TARGETS, kind) && { kind, ...subject }),
      in: region, unit, ...(above && { above, until }) };
  }
  return { quantity: '', unit: '', severity: 'warning', ...saved, ...Object.fromEntries((saved.send ?? []).map(name => [`send ${name}`, 'on'])),
    kind: Object.keys(KINDS).find(kind => saved[KINDS[kind].target] != null && saved.when === KINDS[kind].when) ?? 'group' };
}

/**
 * What can be chosen: everything that is known, and the pattern that a rule has already.
 * @type {(all: Candidate[], target: Target, chosen?: string) => string[][]}
 */
function options(all, target, chosen = '') {
  const known = new Map([['', 'Choose…'], ['*', target === 'group' ? 'all named rooms' : 'all']]);
  for (const { id, label } of all) known.set(id, label && !label.endsWith(id) ? `${label} (${id})` : label ?? patternText(id));
  if (!known.has(chosen)) known.set(chosen, chosen);
  return [...known];
}

/**
 * The regions that a new alarm can be limited to. An empty name stands for all, which a default room does not span.
 * @type {(target: Target, values: Record<string, string>, overview: Overview) => string[]}
 */
function regionChoices(target, { group }, { regions }) {
  const ids = regions.map(({ id }) => id).sort();
  if (ids.length < 2 || !['group', 'sensor'].includes(target)) return [];
  return target === 'group' && ids.includes(group) ? [group] : ['', ...ids];
}

/** @type {(values: Record<string, string>, receivers: string[]) => Record<string, unknown>} */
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

/** @param {Record<string, string>} values */
function suggestedName({ kind, group, quantity, in: region }) {
  if (kind !== 'group' || !group) return '';
  return [patternText(group), patternText(quantity), 'too high', region && region !== group && `in ${region}`].filter(Boolean).join(' ');
}

/** @param {{ answer: { rules: Rules, readings: Reading[] }, overview: Overview, place: Place, redraw: () => void }} view */
export function alarmForm({ answer: { rules, readings }, overview, place, redraw }) {
  const isNew = place.screen === 'new-alarm';
  const saved = isNew ? undefined : rules.alarms.find(({ keys }) => [keys.name, ...(keys.regions ?? [])].join() === place.of.join())?.keys;
  if (!isNew && !saved) return make('h1', {}, 'There is no such alarm.');
  const values = draft(initialValues(saved, place, overview));
  const { target, when } = KINDS[values.kind];

  // A fixed delay would ring for a sensor that reports less often.
  if (when === 'silent' && saved?.when !== when && !isEdited('for')) values.for = '';

  const regionIds = isNew ? regionChoices(target, values, overview) : [];
  const droppedRegion = regionIds.length ? '' : values.in;
  values.in = regionIds.find(id => id === values.in) ?? regionIds[0] ?? '';
  const regions = values.in ? [values.in] : saved?.regions;
  const isNarrowed = regions && target !== 'gateway' && regionIds.length !== 1;
  const all = candidates(target, overview, readings).filter(({ region }) => !isNarrowed || !region || regions.includes(region));

  // The quantity follows the room.
  const named = all.filter(({ id }) => id === values[target]?.trim());
  const offered = (named.length ? named : all.filter(({ id, region }) => id !== region)).map(row => row.quantity ?? '');
  const isFormer = isEdited('group') && !isEdited('quantity') && !offered.includes(values.quantity);
  if (values.quantity == null || isFormer) values.quantity = named[0]?.quantity ?? '';

  // The name of a limit that was tried follows what is watched, until one is typed.
  if (isNew && place.of[3] && !isEdited('name')) values.name = suggestedName(values);

  // The unit follows what is watched, until one is typed. A saved rule keeps its own while it watches the same.
  const receivers = [...new Set([...rules.receivers.map(({ name }) => name), ...(saved?.send ?? [])])];
  const { group, sensor, gateway, region, quantity } = keysOf(values, receivers);
  const subject = { group, sensor, gateway, region, quantity, when };
  const isSameSubject = Boolean(saved) && !Object.keys(changedKeys(subject, saved)).length;
  const isUnitFixed = isEdited('unit') || isSameSubject;
  const unit = when ? {} : { [isUnitFixed ? 'unit' : 'preferred_unit']: values.unit?.trim() ?? '' };
  const preview = values[target] ? askPreview({ ...subject, regions: regions?.join(), ...unit }, redraw) : null;
  if (!isUnitFixed && preview?.answer) values.unit = preview.answer.unit ?? '';

  const keys = { ...changedKeys(keysOf(values, receivers), saved), name: saved?.name ?? values.name?.trim(), regions };
  const isRefused = Boolean(preview?.answer?.refusal) && (!isSameSubject || 'unit' in keys);
  const isPending = Boolean(preview && !preview.answer && !preview.error);
  const back = link({ screen: 'alarms' });
  const resets = { 'data-resets': 'unit' };
  return [
    make('h1', {}, saved ? `Edit “${saved.name}”` : 'Add an alarm'),
    make('form', { class: 'editor', 'data-key': place.hash },
      isNew && field(LABELS.name, 'name', values, { required: true, maxlength: 100 }),
      choice(LABELS.when, 'kind', values, Object.entries(KINDS).map(([kind, { label }]) => [kind, label]), resets),
      make('div', { class: 'row' }, choice(TARGETS[target], target, values, options(all, target, values[target]), { required: true, 'data-resets': 'unit quantity' }),
        target === 'group' && choice(LABELS.quantity, 'quantity', values, [...new Set([...offered, values.quantity, ''])].map(name => [name, patternText(name) || 'all']), resets),
        regionIds.length > 0 && choice(LABELS.regions, 'in', values, regionIds.map(id => [id, id ? regionName(overview, id) : 'all']))),
      make('p', { class: 'soft' }, target === 'group' && overview.more_rooms > 0 && `The list omits ${count(overview.more_rooms, 'room')}. Search for one, and add the alarm on its screen.`),
      make('p', { class: 'soft', role: 'status' }, preview && previewText(preview, overview)),
      make('p', { class: 'soft' }, saved?.regions && `It applies only in ${regionNames(saved.regions, overview)}.`,
        droppedRegion && `This kind of alarm is not limited to ${regionName(overview, droppedRegion)}.`),
      make('div', { class: 'row' }, !when && [field(LABELS.above, 'above', values, { ...NUMERIC, required: !values.below }), field(LABELS.below, 'below', values, NUMERIC),
        field(LABELS.until, 'until', values, { ...NUMERIC, placeholder: 'the limit' }), field(LABELS.unit, 'unit', values)]),
      make('div', { class: 'row' }, field(`${LABELS.for} (30s, 5m, 1h)`, 'for', values, { placeholder: when === 'silent' ? "each sensor's ttl" : 'none' }),
        choice('Severity', 'severity', values, [['info'], ['warning'], ['critical']])),
      make('p', { class: 'soft' }, when === 'silent' && "The delay counts from a sensor's last reading. Without one, the alarm rings when that sensor's ttl is over."),
      receivers.length > 0 && make('fieldset', {}, make('legend', {}, `${LABELS.send} (all, if none is chosen)`),
        receivers.map(name => make('label', { 'data-key': name }, make('input', { type: 'checkbox', name: `send ${name}`, checked: Boolean(values[`send ${name}`]) }), name))),
      make('div', { class: 'buttons' },
        saveButton('Save', { table: 'alarm', keys, create: isNew }, { next: back, fields: LABELS, question: preview ? questionOf(preview, overview) : undefined, disabled: isPending || isRefused }),
        make('a', { class: 'button', href: back }, 'Cancel'))),
  ];
}
