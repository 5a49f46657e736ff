// The Rooms screen: the rule of each room, also of one that matches no sensor.

/** @import { Member, Overview, Rules } from './types.js' */
import { ask } from './ask.js';
import { make } from './dom.js';
import { regionNames } from './names.js';
import { link } from './place.js';
import { askRules, deleteButton, origin } from './rules.js';
import { entries, entry } from './table.js';
import { count, list } from './words.js';

export async function askRooms() {
  const [rules, { members, silent }] = await Promise.all([askRules(), ask('v1/rules/members')]);
  return { rules, members, silent };
}

/** @param {{ answer: { rules: Rules, members: Member[], silent: string[] }, overview: Overview }} view */
export function roomList({ answer: { rules, members, silent }, overview }) {
  const items = rules.groups.map(rule => {
    const { name, label, channels, nodes } = rule.keys;
    const own = members.filter(member => member.rule === name);
    const groups = new Set(own.map(member => member.group));
    const alarms = rules.alarms.filter(({ keys }) => keys.group === name || groups.has(keys.group ?? '')).map(({ keys }) => `“${keys.name}”`);
    const size = count(own.length, 'sensor') + (groups.size > 1 ? ` in ${groups.size} rooms` : '');
    return entry(name, label ?? name, own.length ? [size, 'soft'] : ['matches no sensor', 'warn'], [channels.join(', ') + (nodes ? ` on ${list(nodes)}` : ''), origin(rule)],
      make('a', { class: 'button', href: link({ screen: 'edit-room', of: [name] }) }, 'Edit'),
      deleteButton('fusion.group', rule, overview, `Its sensors and their history stay.${alarms.length ? ` These alarms watch it: ${list(alarms)}.` : ''}`));
  });
  return [
    make('div', { class: 'title' }, make('h1', {}, 'Rooms'), make('a', { class: 'button primary', href: link({ screen: 'edit-room' }) }, 'Add a room')),
    make('p', { class: 'warn' }, silent.length > 0 && `No answer from ${regionNames(silent, overview)}: sensors there are not counted.`),
    entries('Sensors that measure the same thing', items, 'There are no rooms yet. A room gives one estimate from its sensors, and names the faulty ones.'),
  ];
}
