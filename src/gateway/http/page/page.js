// Asks the gateway again and again, and shows what it says.

import { listenToActions } from './actions.js';
import { gatewayNow, setClock } from './age.js';
import { alarmForm, askAlarmForm } from './alarm_form.js';
import { alarmList } from './alarm_list.js';
import { Refused, ask, askOverview, askReadings, askRoomsWith, hasOlderReadings } from './ask.js';
import { closed, unknown, unopened } from './closed.js';
import { make, show } from './dom.js';
import { askEvents, events } from './events.js';
import { listenToForms } from './form.js';
import { askGateway, gateway } from './gateway.js';
import { askGateways, gateways } from './gateways.js';
import { login } from './login.js';
import { icon } from './marks.js';
import { needs } from './needs.js';
import { isConnecting, now } from './now.js';
import { listenToPeriod } from './period.js';
import { hasPast, link, read, roomOf, setDefaultSpan } from './place.js';
import { askPast, find, room } from './room.js';
import { askRoomForm, roomForm } from './room_form.js';
import { askRooms, roomList } from './room_list.js';
import { askWatched } from './rules.js';
import { askSensor, sensor } from './sensor.js';
import { sensors } from './sensors.js';
import { listenToSilences } from './silences.js';
import { timeBar } from './time.js';
import { listen, top } from './top.js';
import { clock, moment, span } from './words.js';

const INTERVAL_MS = 2000;
/** After this time without an answer the page says so. */
const OLD_MS = 7000;
/** A hidden page asks this often whether its gateway still answers, for the icon of its tab. */
const HIDDEN_MS = 10000;
/** The past of a room is asked for again after this time. */
const PAST_MS = 10000;
/** Thousands of sensors are a long answer. */
const SENSORS_MS = 5000;

/** The pause after a slow answer is this many times as long as it took. */
const PAUSE_FACTOR = 3;

/** The filter for a room that the overview may have omitted. */
const omitted = ([region, group, quantity], overview) =>
  overview.more_rooms > 0 && !find(overview, [region, group, quantity]) && { ...(region && { region }), group, quantity };

/**
 * What a screen shows, and what it asks for besides the overview. An early one is drawn before that has come. `selects` gives a filter
 * for the rooms that it needs. A form asks only once.
 */
const SCREENS = {
  now: { draw: now },
  room: { draw: room, ask: (place, overview) => find(overview, place.of) && askPast(find(overview, place.of), place, overview), every: PAST_MS, isEarly: true,
    selects: ({ of }, overview) => omitted(of, overview) },
  sensor: { draw: sensor, ask: askSensor, every: SENSORS_MS, isEarly: true },
  sensors: { draw: sensors, ask: askReadings, every: SENSORS_MS, selects: ({ find }) => find.trim() && { find } },
  gateways: { draw: gateways, ask: askGateways, every: SENSORS_MS, isEarly: true },
  gateway: { draw: gateway, ask: askGateway, every: SENSORS_MS, isEarly: true },
  alarms: { draw: alarmList, ask: askWatched, alarms: 'current' },
  'new-alarm': { draw: alarmForm, ask: askAlarmForm, every: Infinity,
    selects: ({ of: [kind, group, quantity, , , , region] }, overview) => kind === 'group' && omitted([region, group, quantity], overview) },
  'edit-alarm': { draw: alarmForm, ask: askAlarmForm, every: Infinity },
  rooms: { draw: roomList, ask: askRooms, every: SENSORS_MS },
  'edit-room': { draw: roomForm, ask: askRoomForm, every: Infinity },
  events: { draw: events, ask: askEvents, every: PAST_MS },
};

const at = id => document.getElementById(id);

/** The newest answers, what was asked for them, and when they came; why there is no answer. */
const held = { overview: null, of: null, order: 0, heard: 0, selected: null, answer: null, answerOf: null, due: 0, request: null, trouble: null, failure: null };

/** The page opens on a day, or on an hour if the cluster has no older readings. */
let isSpanChosen = location.hash.includes('span=');

/** `alarms` says how recent those of sites must be, if not as the screen has it. */
async function look(alarms) {
  const place = read();
  const screen = SCREENS[place.screen] ?? SCREENS.now;
  try {
    const of = `${place.at} ${place.span}`;
    if (place.at == null || held.of !== of || held.failure) {
      const [askedAt, order] = [Date.now(), performance.now()];
      const overview = await askOverview(place, alarms ?? screen.alarms ?? 'cached');
      if (place.at == null) setClock(overview.time, askedAt);
      if (!isSpanChosen) {
        isSpanChosen = true;
        if (!(await hasOlderReadings(overview))) {
          setDefaultSpan('1h');
          return await look();
        }
      }
      // While the time bar is dragged, answers overtake each other.
      if (held.overview && (read().at !== place.at || order < held.order)) return;
      Object.assign(held, { overview, of, order, heard: Date.now(), failure: null });
    } else if (Date.now() - held.heard >= INTERVAL_MS) {
      // The past does not change, but its gateway may fail.
      await ask('v1/node');
      held.heard = Date.now();
    }
    await select(screen, place);
    if (location.hash !== place.hash) return;
    // A slow answer for one screen must not hold up the values and alarms of the overview.
    more(screen, place);
    draw();
  } catch (error) {
    if (error instanceof Refused && error.status < 500) refuse(error);
    else fail(error);
  }
}

/** What the rooms that a screen selects are of, or nothing if it selects none. */
function selectionOf(screen, place) {
  const filter = screen.selects?.(place, held.overview);
  return filter && JSON.stringify([filter, place.at]);
}

async function select(screen, place) {
  const of = selectionOf(screen, place);
  if (!of || (place.at != null && held.selected?.of === of)) return;
  const rooms = await askRoomsWith(screen.selects(place, held.overview), place);
  if (location.hash === place.hash) held.selected = { of, rooms };
}

/** The overview with the rooms that a screen has selected, and whether those are still to come. */
function withSelected(screen, place) {
  const [{ overview }, of] = [held, selectionOf(screen, place)];
  if (!of || held.selected?.of !== of) return { overview, isSearching: Boolean(of) };
  const { rooms } = held.selected;
  const added = rooms.filter(row => !find(overview, roomOf(row)));
  return { overview: { ...overview, rooms: [...overview.rooms, ...added] }, selected: rooms };
}

/** What an answer for this screen is of. */
const askedOf = place => `${place.screen} ${place.of} ${place.at} ${place.span} ${place.from} ${place.to}`;

/** Asks what only this screen needs. What is known by now is shown meanwhile. */
async function more(screen, place) {
  const of = askedOf(place);
  const isNew = held.answerOf !== of;
  if (!screen.ask || (!isNew && Date.now() < held.due)) return;
  const request = { began: Date.now() };
  Object.assign(held, { request, due: Infinity }, isNew && { answer: null, answerOf: of, trouble: null });
  const outcome = await Promise.resolve(screen.ask(place, withSelected(screen, place).overview)).then(answer => ({ answer, trouble: null }), trouble => ({ trouble }));
  if (held.request !== request) return;
  const pause = Math.max(Math.min(screen.every ?? 0, PAST_MS), PAUSE_FACTOR * (Date.now() - request.began));
  const isFinal = place.at != null || screen.every === Infinity;
  Object.assign(held, outcome, { due: isFinal && !outcome.trouble ? Infinity : Date.now() + pause });
  draw();
}

function draw() {
  const place = read();
  const { overview } = held;
  const { answer, trouble: ownTrouble } = held.answerOf === askedOf(place) ? held : {};
  const trouble = ownTrouble ?? (held.failure && !answer ? new Error('The gateway does not answer.') : null);
  const screen = SCREENS[place.screen] ?? SCREENS.now;
  if (!overview || (screen.ask && !answer && !trouble && !screen.isEarly)) return;
  const wanted = needs(overview);
  const name = overview.cluster.name;
  top(at('top'), { cluster: name, place }, go);
  show(at('lost'), answer && trouble && make('p', {}, `Parts of this screen are out of date: ${trouble.message}`),
    place.chosenAt !== place.at && make('p', {}, `This screen shows the present, not ${moment(place.chosenAt)}. `, make('a', { href: link({ at: null }) }, 'Back to now')));
  const isEmpty = screen.ask && trouble && !answer && !screen.isEarly;
  show(at('main'), isEmpty ? unknown(trouble) : screen.draw({ ...withSelected(screen, place), alarms: overview.alarms, answer, trouble, place, wanted, redraw: draw, width: at('main').clientWidth }));
  show(at('foot'), make('span', {}, `${overview.answered_by} answered at ${new Date(overview.time).toLocaleTimeString([], { hour12: false })}`),
    make('span', {}, 'Keys: / find, j k move, Enter open, Esc back'),
    make('span', {}, '± is the standard uncertainty. Without a calibration, it lacks any error that the sensors share'));
  at('time').hidden = !hasPast(place.screen);
  drawTimeBar(false);
  document.title = (wanted.length ? `(${wanted.length}) ` : '') + name;
  at('icon').href = icon(wanted.length ? 'bad' : isConnecting(overview.problems) || overview.alarms.alarms.some(({ state }) => state === 'waiting') ? 'warn' : 'good');
  document.documentElement.classList.remove('old');
  if (held.failure) fade(held.failure);
}

function drawTimeBar(isOld) {
  const [{ time, events = [] }, place] = [held.overview, read()];
  timeBar(at('time'), { events, place, now: place.at == null ? Date.parse(time) : gatewayNow(), isOld }, go);
}

/** Shows another address. The browser's history gets no step for each letter or each pixel, but only if `isStep`. */
function go(address, isStep) {
  if (isStep) history.pushState(null, '', address);
  else history.replaceState(null, '', address);
  draw();
  look();
}

function fail(error) {
  held.failure = error;
  if (held.overview) draw();
  else fade(error);
}

function refuse(error) {
  Object.assign(held, { overview: null, of: null });
  show(at('lost'));
  show(at('main'), closed(error));
  show(at('foot'));
  show(at('time'));
  at('icon').href = icon('lost');
  document.documentElement.classList.remove('old');
}

/** Says that what is shown is old, and where the same can be seen. */
function fade(error) {
  const { overview, heard } = held;
  if (!overview) {
    at('icon').href = icon('lost');
    const why = error instanceof Refused && make('p', { class: 'soft' }, error.message);
    return show(at('main'), make('h1', {}, 'The gateway does not answer.'), make('p', {}, 'This page goes on asking.'), why);
  }
  if (Date.now() - heard < OLD_MS) return;
  const { gateways, answered_by: by } = overview;
  const others = gateways.filter(gateway => gateway.id !== by && gateway.liveness === 'alive' && isReached(gateway, gateways, by));
  document.documentElement.classList.add('old');
  document.title = `(no answer) ${overview.cluster.name}`;
  at('icon').href = icon('lost');
  drawTimeBar(true);
  show(at('lost'), make('p', {}, make('b', {}, `${by} has not answered for ${span(Date.now() - heard)}. `),
    `What you see is from ${clock(overview.time)}. `, others.length > 0 && 'Ask another: ',
    others.slice(0, 4).map(gateway => [make('a', { href: `${location.protocol}//${gateway.api}/${location.hash}` }, gateway.id), ' '])));
}

/** Whether a browser here reaches other gateways by the addresses that they state: it does if it so reached this one. */
function isReached(gateway, gateways, by) {
  return gateway.api && gateways.find(({ id }) => id === by)?.api === location.host;
}

/** Asks nothing that would cross the uplink of a site. */
async function checkWhileHidden() {
  if (!held.overview || Date.now() - held.heard < HIDDEN_MS) return;
  const failure = await ask('v1/node').then(() => null, error => error);
  const hasChanged = Boolean(failure) !== Boolean(held.failure);
  Object.assign(held, { failure }, !failure && { heard: Date.now() });
  if (hasChanged) draw();
}

async function goOn() {
  for (;;) {
    await (document.hidden ? checkWhileHidden() : look());
    await new Promise(done => setTimeout(done, INTERVAL_MS));
  }
}

if (location.pathname.endsWith('/login')) {
  login().catch(error => show(at('main'), unopened(error)));
} else {
  document.addEventListener('visibilitychange', () => document.hidden || look());
  listenToForms(draw);
  listenToSilences(draw);
  addEventListener('hashchange', ({ oldURL, newURL }) => {
    if (oldURL.split('?')[0] !== newURL.split('?')[0]) scrollTo(0, 0);
    // A form that is opened again must not show the rule as it was before.
    if (SCREENS[read().screen]?.every === Infinity) held.answerOf = null;
    if (document.activeElement?.id !== 'find') at('main').focus({ preventScroll: true });
    draw();
    look();
  });
  addEventListener('resize', draw);
  document.addEventListener('input', event => event.target.closest('.try') && draw());
  listenToActions(() => {
    held.due = 0;
    look('current');
  }, () => held.overview ?? { regions: [] });
  document.addEventListener('submit', event => event.preventDefault());
  document.querySelector('.skip').addEventListener('click', event => {
    event.preventDefault();
    at('main').focus();
  });
  document.addEventListener('change', ({ target }) => target.id === 'compare' && target.value && (location.hash = target.value));
  listenToPeriod(go, draw);
  listen(go);
  goOn();
}
