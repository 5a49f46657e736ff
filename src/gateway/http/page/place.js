// Which screen is shown, of which time: all of it stands in the address, so that a link shows the same to everybody.

/** Lengths of time that lines and the time bar may show. */
export const SPANS = { '15m': '15 minutes', '1h': 'an hour', '24h': '24 hours', '7d': '7 days' };
let defaultSpan = '24h';
export const setDefaultSpan = span => (defaultSpan = span);

/** Whether a screen can show another time than now. The others pass on the time of their address. */
export const hasPast = screen => !['alarms', 'new-alarm', 'edit-alarm', 'rooms', 'edit-room', 'gateway'].includes(screen);

const MS = { m: 60e3, h: 3600e3, d: 86400e3 };
export const spanMs = span => parseInt(span, 10) * MS[span.at(-1)];

/** `{hash, screen, of, at, chosenAt, span, from, to, find}` of an address such as `#/room/main/attic/temp/°C?at=2026-01-31T12:00:00.000Z`. */
export function read(hash = location.hash) {
  const [way, question = ''] = hash.replace(/^#\/?/, '').split('?');
  const [screen, ...of] = way.split('/').map(decode);
  const asked = new URLSearchParams(question);
  const [at, from, to] = ['at', 'from', 'to'].map(name => Date.parse(asked.get(name))).map(time => (Number.isNaN(time) ? null : time));
  const span = asked.get('span');
  return { hash, screen: screen || 'now', of, at: hasPast(screen) ? at : null, chosenAt: at, from, to, span: Object.hasOwn(SPANS, span) ? span : defaultSpan, find: asked.get('find') ?? '' };
}

/** The address of another screen, or of the same one with something changed. */
export function link(change = {}) {
  const here = read();
  const { screen, of, at, from, to, span, find } = { ...here, at: here.chosenAt, ...(change.screen && { find: '', of: [], from: null, to: null }), ...change };
  const asked = new URLSearchParams();
  for (const [name, time] of Object.entries({ at, from, to })) if (time != null) asked.set(name, new Date(time).toISOString());
  if (span !== defaultSpan) asked.set('span', span);
  if (find) asked.set('find', find);
  const way = screen === 'now' ? '' : [screen, ...of].map(encodeURIComponent).join('/');
  return `#/${way}${asked.size ? `?${asked}` : ''}`;
}

export const roomOf = row => [row.region ?? '', row.group, row.quantity, row.unit ?? ''];
export const roomLink = row => link({ screen: 'room', of: roomOf(row) });
export const keyOf = row => `${row.node}:${row.channel}`;
export const sensorLink = row => link({ screen: 'sensor', of: [keyOf(row)] });

function decode(part) {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}
