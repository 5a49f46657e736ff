// Asks the gateway again and again, and shows what it says.

import { listenToActions } from './actions.js';
import { alarmForm, askAlarmForm } from './alarm_form.js';
import { alarmList } from './alarm_list.js';
import { askAlarms } from './alarms.js';
import { Refused, askOverview, hasOlderReadings } from './ask.js';
import { closed, unknown, unopened } from './closed.js';
import { make, show } from './dom.js';
import { askEvents, events } from './events.js';
import { listenToForms } from './form.js';
import { askGateway, gateway } from './gateway.js';
import { askGateways, gateways } from './gateways.js';
import { login } from './login.js';
import { icon } from './marks.js';
import { needs } from './needs.js';
import { now } from './now.js';
import { listenToPeriod } from './period.js';
import { hasPast, read, setDefaultSpan } from './place.js';
import { askPast, find, room } from './room.js';
import { roomForm } from './room_form.js';
import { askRooms, roomList } from './room_list.js';
import { askRules, askWatched } from './rules.js';
import { askSensor, sensor } from './sensor.js';
import { askSensors, sensors } from './sensors.js';
import { timeBar } from './time.js';
import { listen, top } from './top.js';
import { clock, span } from './words.js';

const INTERVAL_MS = 2000;
/** After this time without an answer the page says so. */
const OLD_MS = 7000;
/** The first view waits for alarms no longer than this. */
const ALARMS_MS = 1000;
/** The past of a room is asked for again after this time. */
const PAST_MS = 10000;
/** Thousands of sensors are a long answer. */
const SENSORS_MS = 5000;

/** The pause after a slow answer is this many times as long as it took. */
const PAUSE_FACTOR = 3;

/** What a screen shows, and what it asks for besides the overview. An early one is drawn before that has come. */
const SCREENS = {
  now: { draw: now },
  room: { draw: room, ask: (place, overview) => find(overview, place.of) && askPast(find(overview, place.of), place, overview), every: PAST_MS, isEarly: true },
  sensor: { draw: sensor, ask: askSensor, every: SENSORS_MS, isEarly: true },
  sensors: { draw: sensors, ask: askSensors, every: SENSORS_MS },
  gateways: { draw: gateways, ask: askGateways, every: SENSORS_MS, isEarly: true },
  gateway: { draw: gateway, ask: askGateway, every: SENSORS_MS, isEarly: true },
  alarms: { draw: alarmList, ask: askWatched },
  'new-alarm': { draw: alarmForm, ask: askAlarmForm, every: PAST_MS },
  'edit-alarm': { draw: alarmForm, ask: askAlarmForm, every: PAST_MS },
  rooms: { draw: roomList, ask: askRooms, every: SENSORS_MS },
  'edit-room': { draw: roomForm, ask: askRules, every: PAST_MS },
  events: { draw: events, ask: askEvents, every: PAST_MS },
};

const at = id => document.getElementById(id);

/** The newest answers, what was asked for them, and when they came; the reasons in the overview before; why there is no answer. */
const held = { overview: null, alarms: { rules: 1, alarms: [] }, of: null, came: 0, before: null, answer: null, answerOf: null, due: 0, request: null, trouble: null, failure: null };

/** The page opens on a day, or on an hour if the cluster has no older readings. */
let isSpanChosen = location.hash.includes('span=');

async function look() {
  const place = read();
  const screen = SCREENS[place.screen] ?? SCREENS.now;
  try {
    const of = `${place.at} ${place.span}`;
    if (place.at == null || held.of !== of) {
      const alarms = place.at == null ? askAlarms(held.overview ? 0 : ALARMS_MS, place.screen === 'alarms') : { rules: 1, alarms: [] };
      const overview = await askOverview(place);
      held.alarms = await alarms;
      if (!isSpanChosen) {
        isSpanChosen = true;
        if (!(await hasOlderReadings(overview))) {
          setDefaultSpan('1h');
          return await look();
        }
      }
      held.before = place.at == null && held.of === of ? held.overview?.reasons : null;
      Object.assign(held, { overview, of, came: Date.now(), failure: null });
    }
    if (location.hash !== place.hash) return;
    // A slow answer for one screen must not hold up the values and alarms of the overview.
    more(screen, place);
    draw();
  } catch (error) {
    if (error instanceof Refused && error.status < 500) refuse(error);
    else fade((held.failure = error));
  }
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
  const outcome = await Promise.resolve(screen.ask(place, held.overview)).then(answer => ({ answer, trouble: null }), trouble => ({ trouble }));
  if (held.request !== request) return;
  const pause = Math.max(screen.every ?? 0, PAUSE_FACTOR * (Date.now() - request.began));
  Object.assign(held, outcome, { due: place.at != null && !outcome.trouble ? Infinity : Date.now() + pause });
  draw();
}

function draw() {
  const place = read();
  const { overview } = held;
  const { answer, trouble } = held.answerOf === askedOf(place) ? held : {};
  const screen = SCREENS[place.screen] ?? SCREENS.now;
  if (!overview || (screen.ask && !answer && !trouble && !screen.isEarly)) return;
  const wanted = needs(overview, held.alarms, held.before);
  const name = overview.cluster.name;
  top(at('top'), { cluster: name, place }, go);
  show(at('lost'), answer && trouble && make('p', {}, `Parts of this screen are out of date: ${trouble.message}`));
  const isEmpty = trouble && !answer && !screen.isEarly;
  show(at('main'), isEmpty ? unknown(trouble) : screen.draw({ overview, alarms: held.alarms, answer, trouble, place, wanted, redraw: draw, width: at('main').clientWidth }));
  show(at('foot'), make('span', {}, `${overview.answered_by} answered at ${new Date(overview.time).toLocaleTimeString([], { hour12: false })}`),
    make('span', {}, 'Keys: / find, j k move, Enter open, Esc back'),
    make('span', {}, '± is the standard uncertainty. Without a calibration, it lacks any error that the sensors share'));
  at('time').hidden = !hasPast(place.screen);
  timeBar(at('time'), { overview, events: overview.events ?? [], place, now: place.at == null ? Date.parse(overview.time) : Date.now() }, go);
  document.title = (wanted.length ? `(${wanted.length}) ` : '') + name;
  at('icon').href = icon(wanted.length ? 'bad' : 'good');
  document.documentElement.classList.remove('old');
  if (held.failure) fade(held.failure);
}

/** Shows another address, without a step of the browser's history for each letter or each pixel. */
function go(address) {
  history.replaceState(null, '', address);
  draw();
  look();
}

function refuse(error) {
  Object.assign(held, { overview: null, of: null });
  show(at('lost'));
  show(at('main'), closed(error));
  show(at('foot'));
  show(at('time'));
  document.documentElement.classList.remove('old');
}

/** Says that what is shown is old, and where the same can be seen. */
function fade(error) {
  const { overview, came } = held;
  if (!overview) {
    const why = error instanceof Refused && make('p', { class: 'soft' }, error.message);
    return show(at('main'), make('h1', {}, 'The gateway does not answer.'), make('p', {}, 'This page goes on asking.'), why);
  }
  if (Date.now() - came < OLD_MS) return;
  const { gateways, answered_by: by } = overview;
  const others = gateways.filter(gateway => gateway.id !== by && gateway.liveness === 'alive' && isReached(gateway, gateways, by));
  document.documentElement.classList.add('old');
  show(at('lost'), make('p', {}, make('b', {}, `${by} has not answered for ${span(Date.now() - came)}. `),
    `What you see is from ${clock(came)}. `, others.length > 0 && 'Ask another: ',
    others.slice(0, 4).map(gateway => [make('a', { href: `${location.protocol}//${gateway.api}/${location.hash}` }, gateway.id), ' '])));
}

/** Whether a browser here reaches other gateways by the addresses that they state: it does if it so reached this one. */
function isReached(gateway, gateways, by) {
  return gateway.api && gateways.find(({ id }) => id === by)?.api === location.host;
}

async function goOn() {
  for (;;) {
    if (!document.hidden) await look();
    await new Promise(done => setTimeout(done, INTERVAL_MS));
  }
}

if (location.pathname.endsWith('/login')) {
  login().catch(error => show(at('main'), unopened(error)));
} else {
  document.addEventListener('visibilitychange', () => document.hidden || look());
  listenToForms(draw);
  addEventListener('hashchange', ({ oldURL, newURL }) => {
    if (oldURL.split('?')[0] !== newURL.split('?')[0]) scrollTo(0, 0);
    if (document.activeElement?.id !== 'find') at('main').focus({ preventScroll: true });
    draw();
    look();
  });
  addEventListener('resize', draw);
  document.addEventListener('input', event => event.target.closest('.try') && draw());
  listenToActions(async () => {
    held.due = 0;
    await askAlarms(ALARMS_MS, true);
    look();
  });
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
