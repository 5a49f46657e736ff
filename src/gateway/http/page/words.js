// Numbers, times and counts in words.

const NUMBERS = ['No', 'One', 'Two', 'Three', 'Four', 'Five', 'Six', 'Seven', 'Eight', 'Nine'];
/** What lies beyond is written with a power of ten. */
const [SMALL, LARGE] = [1e-4, 1e12];

/** Uses the typographic minus sign. A number that was rounded to zero has no sign. */
const minus = text => text.replace('-', Number(text) === 0 ? '' : '−');

/** A number with as many digits as its uncertainty gives a meaning. Without one it has six, and a meter keeps two decimals. */
export function number(value, sigma) {
  if (value == null) return '–';
  const size = Math.max(Math.abs(value), sigma || 0);
  if (size >= LARGE || (size > 0 && size < SMALL)) return minus(value.toExponential(2));
  return minus(sigma > 0 ? value.toFixed(decimals(sigma)) : String(Number(size < 1e4 ? value.toPrecision(6) : value.toFixed(2))));
}

/** Places behind the point that an uncertainty leaves a meaning: down to its first digit, or the second if the first is 1. */
function decimals(sigma) {
  const power = Math.floor(Math.log10(sigma));
  const isOne = sigma / 10 ** power < 1.95;
  return Math.min(9, Math.max(0, (isOne ? 1 : 0) - power));
}

/** The unit and the uncertainty of a value, with a space before them. */
export const unit = row => (row.unit ? ` ${row.unit}` : '');
export const sure = row => (row.value != null && row.sigma > 0 ? ` ± ${number(row.sigma, row.sigma)}` : '');

/** A length of time, with one unit. */
export function span(ms) {
  if (ms < 1500) return 'now';
  if (ms < 90e3) return `${Math.round(ms / 1e3)} s`;
  if (ms < 90 * 60e3) return `${Math.round(ms / 60e3)} min`;
  if (ms < 36 * 3600e3) return `${Math.round(ms / 3600e3)} h`;
  return `${Math.round(ms / 86400e3)} days`;
}

/** The same for a time that is not an age. */
export const length = ms => (ms < 1500 ? '1 s' : span(ms));

export const clock = time => new Date(time).toLocaleTimeString([], { hour: '2-digit', minute: '2-digit', hourCycle: 'h23' });

export const day = time => new Date(time).toLocaleDateString([], { weekday: 'long', day: 'numeric', month: 'long' });
export const date = time => new Date(time).toLocaleDateString([], { day: 'numeric', month: 'short' });

/** The time of today, or with its date. */
export const moment = time => (day(time) === day(Date.now()) ? clock(time) : `${date(time)} ${clock(time)}`);

/** `from 13:46 to 14:00`, with both dates unless both are today. */
export function period(from, to) {
  const isToday = [from, to].every(time => day(time) === day(Date.now()));
  const [start, end] = [from, to].map(time => (isToday ? clock(time) : `${date(time)} ${clock(time)}`));
  return `from ${start} to ${end}`;
}

/** `a, b and c`. */
export const list = parts => [parts.slice(0, -1).join(', '), parts.at(-1)].filter(Boolean).join(' and ');

/** `3 sensors`, `1 sensor`. */
export const count = (n, one, many = `${one}s`) => `${n} ${n === 1 ? one : many}`;

/** The same at the beginning of a sentence: `Three sensors`. */
export const Count = (n, one, many = `${one}s`) => `${NUMBERS[n] ?? n} ${n === 1 ? one : many}`;

/** A text that begins a sentence. Names stay as they are: only a plain word gets a capital letter. */
export const sentence = text => (/^[a-z]+ /.test(text) ? text[0].toUpperCase() + text.slice(1) : text);

/** What a quantity is called. */
export const quantity = name => ({ temp: 'temperature' })[name] ?? name;

export const zone = () => `times in ${Intl.DateTimeFormat().resolvedOptions().timeZone}`;
