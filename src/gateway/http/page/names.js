// What rooms and sensors are called.

import { sensorsOf } from './age.js';
import { list, quantity } from './words.js';

/** A group that nobody has made: the gateways of a region that have the same channel. */
export const isAutomatic = row => row.group === row.region;

/** What people call a region. */
export const regionName = ({ regions }, id) => regions.find(region => region.id === id)?.label ?? id;

export const regionNames = (ids, overview) => list(ids.map(id => regionName(overview, id)));

/** A sentence of the gateway, with labels for the regions that it names. Commands keep their ids. */
export const withRegionLabels = (text, overview) => text.replace(/`[^`]*`|(?<=\b(?:region|in|from) )[\w-]+(?![\w/-]|:\S)/g, id => regionName(overview, id));

/** What a silence is for. */
export const silenceSubject = ({ alarm, about, region }, overview) =>
  [patternText(alarm), about && patternText(about), region && regionName(overview, region)].filter(Boolean);

/** A text in lower case, and without accents, as the gateway compares the words of a search. */
export const folded = text => text.normalize('NFD').toLowerCase().replace(/[\u0300-\u036f]/g, '');

/** A pattern that matches just this name. */
export const literal = name => name.replace(/[[*?]/g, '[$&]');

/** A pattern for people: `[t]emp` is `temp`. */
export const patternText = pattern => pattern.replace(/\[([^!])\]/gu, '$1');

/**
 * The `group` and `quantity` of a rule that watches only this room. A plain quantity also matches the end of a channel, so under the name of a region
 * it would take in other sensors.
 */
export function selectorOf({ group, quantity }, { regions }) {
  const isOfRegion = regions.some(({ id }) => id === group);
  return { group: literal(group), quantity: isOfRegion ? literal(quantity).replace(/^[^[!]/u, '[$&]') : literal(quantity) };
}

/** A room's label, or else its name. */
export const nameOf = row => (isAutomatic(row) ? quantity(row.quantity) : (row.label ?? row.group));

/** A room's name and quantity, and its region if there are several. */
export function titleOf(row, overview) {
  const region = overview.regions.length > 1 && row.region && regionName(overview, row.region);
  return [nameOf(row), nameOf(row) !== quantity(row.quantity) && quantity(row.quantity), region].filter(Boolean).join(', ');
}

/** What tells the sensors of a room apart: `shelf-2` for `cold-store/shelf-2/temp`, or their gateway if all have the same channel. */
export function spotOf(row) {
  const all = Object.values(sensorsOf(row)).flat().map(sensor => sensor.channel.split('/'));
  if (all.length < 2) return ({ channel }) => channel;
  const least = Math.min(...all.map(parts => parts.length));
  const shared = at => {
    const differs = Array.from({ length: least }, (_, place) => place).find(place => all.some(parts => at(parts, place) !== at(all[0], place)));
    return differs ?? least;
  };
  const [begin, end] = [shared((parts, place) => parts[place]), shared((parts, place) => parts.at(-1 - place))];
  return ({ node, channel }) => {
    const parts = channel.split('/');
    return parts.slice(begin, Math.max(begin + 1, parts.length - end)).join('/') || (begin === parts.length ? node : channel);
  };
}

const REASONS = { outlier: 'too far from the others', range: 'more or less than it can measure', failed: 'gives no value', stale: 'no recent reading',
  copy: 'another gateway has a newer reading of the same device' };

/** Why a sensor is rejected. */
export const rejection = reason => REASONS[reason] ?? reason;
