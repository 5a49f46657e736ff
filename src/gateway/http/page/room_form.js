// Adds or edits a room, and lists the sensors that match while its patterns are typed.

/** @import { GroupKeys, Member, Overview, Place } from './types.js' */
import { ask } from './ask.js';
import { make } from './dom.js';
import { draft, field } from './form.js';
import { regionNames } from './names.js';
import { link } from './place.js';
import { askRules, changedKeys, saveButton } from './rules.js';
import { Count } from './words.js';

const TYPING_PAUSE_MS = 200;
const LISTED_MAX = 40;
const LABELS = { name: 'Name', label: 'Label', channels: 'Sensors', nodes: 'Only on these gateways' };

/** @type {{ query?: string, members?: Member[], silent?: string[], error?: string }} */
let preview = {};
addEventListener('hashchange', () => (preview = {}));

/** @type {(query: string, overview: Overview, redraw: () => void) => unknown} */
function matches(query, overview, redraw) {
  if (preview.query !== query) {
    const current = (preview = { query });
    setTimeout(async () => {
      if (preview !== current) return;
      Object.assign(current, await ask(`v1/rules/members?${query}`).catch(error => ({ error: error.message })));
      redraw();
    }, TYPING_PAUSE_MS);
  }
  const { members, silent = [], error } = preview;
  if (!members) return make('p', { class: error ? 'bad' : 'soft' }, error ?? 'Searching…');
  return [
    make('p', { class: members.length ? 'good' : 'warn' }, `${Count(members.length, 'sensor matches', 'sensors match')}.`, silent.length > 0 && ` No answer from ${regionNames(silent, overview)}.`),
    make('ul', {}, members.slice(0, LISTED_MAX).map(({ node, channel }) => make('li', {}, channel, make('span', { class: 'soft' }, ` on ${node}`))),
      members.length > LISTED_MAX && make('li', {}, `and ${members.length - LISTED_MAX} more`)),
  ];
}

/**
 * The rule of the room at an address. One with a placeholder makes several rooms, which have other names.
 * @param {Place} place
 */
export async function askRoomForm({ of: [room, region] }) {
  const { groups } = await askRules();
  /** @param {string} [name] */
  const named = name => groups.map(({ keys }) => keys).find(keys => keys.name === name && (!region || (keys.regions?.includes(region) ?? true)));
  if (!room || named(room)) return { saved: named(room) };

  /** @type {{ members: Member[] }} */
  const { members } = await ask(`v1/rules/members?${new URLSearchParams({ pattern: region ? `${region}/*:**` : '**' })}`);
  return { saved: named(members.find(({ group }) => group === room)?.rule) };
}

/** @param {{ answer: { saved?: GroupKeys }, overview: Overview, place: Place, redraw: () => void }} view */
export function roomForm({ answer: { saved }, overview, place, redraw }) {
  const back = link({ screen: 'rooms' });
  if (place.of.length && !saved) return [make('h1', {}, 'This room has no rule of its own.'), make('p', {}, make('a', { href: back }, 'See the rules of all rooms'))];
  const values = draft({ name: saved?.name, label: saved?.label, channels: saved?.channels.join(', '), nodes: saved?.nodes?.join(', ') });
  const [channels, nodes] = [values.channels, values.nodes].map(text => text.split(',').map(part => part.trim()).filter(Boolean));
  const keys = { name: saved?.name ?? values.name.trim(), regions: saved?.regions, ...changedKeys({ label: values.label.trim() || null, channels, nodes }, saved) };
  const query = new URLSearchParams({ channels: channels.join(), nodes: nodes.join(), regions: saved?.regions?.join() ?? '' });
  const matched = channels.length > 0 && matches(String(query), overview, redraw);
  const question = preview.silent?.length ? `No answer from ${regionNames(preview.silent, overview)}: the room arrives there when the link is back. Save it anyway?`
    : preview.members?.length === 0 ? 'No sensor matches now. Save it anyway?' : undefined;
  const isPending = Boolean(matched) && !preview.members && !preview.error;
  const isShared = saved && overview.regions.length > 1 && saved.regions?.length !== 1;
  return [
    make('h1', {}, saved ? `Edit “${saved.name}”` : 'Add a room'),
    saved && saved.name !== place.of[0] && make('p', { class: 'sum' }, `This rule makes “${place.of[0]}” and the rooms like it. A change applies to all of them.`),
    isShared && make('p', { class: 'sum' }, `A change applies in ${saved.regions ? regionNames(saved.regions, overview) : 'all regions'}.`),
    make('form', { class: 'editor', 'data-key': place.hash },
      make('div', { class: 'row' }, !saved && field(LABELS.name, 'name', values, { required: true }), field(`${LABELS.label} (optional)`, 'label', values)),
      field(LABELS.channels, 'channels', values, { required: true, placeholder: 'cold/*/temp, probe/temp' }),
      make('p', { class: 'soft' }, 'Channels, separated by commas. * is any text between two slashes, and ** is any number of such parts.',
        saved?.regions && ` Only sensors in ${regionNames(saved.regions, overview)} count.`),
      make('div', { class: 'matches', role: 'status', tabindex: 0 }, matched),
      field(`${LABELS.nodes} (optional)`, 'nodes', values),
      make('div', { class: 'buttons' }, saveButton('Save', { table: 'fusion.group', keys, create: !saved }, { next: back, fields: LABELS, question, disabled: isPending }), make('a', { class: 'button', href: back }, 'Cancel'))),
  ];
}
