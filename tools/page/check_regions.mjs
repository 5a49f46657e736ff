// Old values, waiting alarms and leaders, in a cluster of two regions and at the sites of a hub. See run.
//
// A lost gateway's values count for 90 s, and those of a metered site for a minute. Other checks run meanwhile.

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { AXE, authorize, browser, check, downloaded, inspect, lineOf, roomAt, startBrowser, visit } from './check_steps.mjs';
import { Cluster, Machine } from './cluster.mjs';

const MINUTE = 60e3;
const STOP_AFTER_MS = 90e3;
const BATCH_MS = 48e3;

startBrowser();
const stores = new Cluster('stores', 0, '--config', new URL('stores.toml', import.meta.url).pathname);
const north = `http://${stores.api}/`;

const put = (gateway, ...readings) => stores.put(readings, '--node', gateway);
const probe = (room, value, more) => ({ channel: `${room}/probe/temp`, value, ...more });
const json = (user, ...args) => JSON.parse(user.run(...args, '--json'));
const get = async (base, path) => (await fetch(base + path)).json();
/** Waits until the text of an element matches. */
const shows = (tab, element, pattern) => tab.until(`${pattern}.test(${element}.innerText)`);
const rowOf = sensor => `document.querySelector('tr[data-key="${sensor}"]')`;
const isGrey = (tab, element) => tab.get(`${element}.querySelector('.gone') !== null`);
const BIG = 'document.querySelector(".big")';

put('north-1', probe('store', 4), probe('fridge', 3.9));
put('north-2', probe('fridge', 4), probe('dairy', 2, { device: 'radio-7' }));
put('north-3', probe('fridge', 4.1), probe('kühlzelle', -20), probe('dairy', 2, { device: 'radio-7' }));
put('south-1', probe('store', 15));

await check('an alarm and a silence from a room are for its region', async () => {
  const tab = await visit(roomAt(north, 'north', 'store'), 'Try a limit on this history');
  await tab.sees('Raum store, temperature, north');
  await tab.get('document.getElementById("limit-above").focus()');
  await tab.press('8');
  await tab.sees('Would not have rung');
  await tab.click('Make an alarm of it');
  await tab.fill({ name: 'warm' });
  assert.doesNotMatch(await tab.sees('in north (now 4.0 °C)'), /15\.0/);
  await inspect('region-form', tab, AXE);
  await tab.click('Save');
  await tab.fill({ token: 'wrong' });
  await tab.click('Try again');
  assert.doesNotMatch(await tab.sees('this is not a token'), /sudo/);
  await tab.fill({ token: stores.run('token', 'admin') });
  await tab.click('Try again');
  await tab.sees('Room store, temp in north: above 8 °C.');

  await tab.click('Edit', 'warm,north');
  await tab.fill({ for: '10m' });
  await tab.click('Save');
  await tab.sees('Room store, temp in north: above 8 °C for 10m.');

  const silences = () => json(stores, 'alarms').silences?.map(({ alarm, about, region }) => [alarm, about, region]);
  await tab.open(roomAt(north, 'north', 'store'));
  await tab.sees('The alarm “warm” rings');
  await tab.click('1 hour');
  await tab.sees('Silenced “warm” of store in north for 1 hour.');
  await tab.until('document.querySelector(".menu button").dataset.action.includes("DELETE")');
  await tab.click('8 hours');
  await tab.sees('for 8 hours.');
  assert.deepEqual(silences(), [['warm', 'store', 'north']]);

  await tab.until('Object.assign(document.querySelector(".menu select"), { value: "" }).dispatchEvent(new Event("input", { bubbles: true }))');
  await tab.click('1 day');
  await tab.sees('Silenced “warm” of store for 1 day.');
  assert.deepEqual(silences(), [['warm', 'store', 'north'], ['warm', 'store', null]]);

  await tab.open(roomAt(north, 'south', 'store'));
  await tab.sees('Raum store, temperature, south');
  await tab.click('Add an alarm');
  await tab.fill({ name: 'everywhere', above: '30', in: '' });
  await tab.click('Save');
  assert.doesNotMatch(await tab.sees('Room store, temp: above 30 °C for 1m.'), /mutes it/);
});

await check('a saved alarm names the silences that mute it, and only those', async () => {
  const tab = await visit(`${north}#/alarms`, 'Silences');
  await tab.click('Delete', 'warm,north');
  await authorize(tab, stores, 'Not deleted');

  const add = async (region, room) => {
    await tab.until('!document.querySelector("[data-key^=warm]")');
    await tab.open(roomAt(north, region, room));
    await tab.sees(`Raum ${room}, temperature, ${region}`);
    await tab.click('Add an alarm');
    await tab.fill({ name: 'warm', above: '20', for: '10m' });
    await tab.click('Save');
    return tab.sees(`Room ${room}, temp in ${region}: above 20`);
  };
  assert.doesNotMatch(await add('north', 'fridge'), /mutes it/);
  await tab.click('Delete', 'warm,north');

  assert.deepEqual((await add('south', 'store')).match(/The silence of .* mutes it/g), ['The silence of “warm”, store mutes it']);
  await inspect('muted', tab);
  await tab.click('End the silence');
  await tab.sees('The silence has ended.');
  assert.deepEqual(json(stores, 'alarms').silences.map(({ region }) => region), ['north']);
});

let rang;

await check('a room whose alarm waits has the limit and the time left, and the past has the alarms of other regions', async () => {
  const tab = await visit(north, 'Nothing needs you.');
  put('south-1', probe('store', 25));
  await shows(tab, lineOf('south', 'store'), /above 20 °C, rings in (9|10) min/);
  await tab.sees('One alarm is waiting to ring.');
  assert.deepEqual(await tab.get('[...document.querySelectorAll(".room.waiting")].length'), 1);
  await inspect('waiting', tab, AXE);
  await tab.open(roomAt(north, 'south', 'store'));
  await shows(tab, 'document.querySelector(".needs")', /limit 20.*Rings in \d+ min/);
  await inspect('waiting-room', tab);

  await tab.open(`${north}#/edit-alarm/warm/south`);
  await tab.fill({ for: '' });
  await tab.click('Save');
  await authorize(tab, stores);
  await tab.sees('One alarm is ringing.');
  await tab.until('fetch("via/south-1/v1/events").then(answer => answer.text()).then(text => text.includes("alarm_rings"))');
  rang = new Date().toISOString();
  put('south-1', probe('store', 15));
  await tab.sees('No alarms are ringing.');
});

await check('a test entry has its time', async () => {
  const tab = await visit(`${north}#/gateways/north-1`, 'Send a test entry');
  await tab.click('Send a test entry');
  await authorize(tab, stores, 'No test entry was sent');
  assert.match(await tab.sees('The test entry reached 5 gateways.'), /5 gateways\.\s+Sent at \d\d:\d\d, \d+ s ago/);
});

const killed = Date.now();
stores.kill('north-3');

await check('sensors are unreachable, and nothing turns old, while a gateway may be restarting', async () => {
  const tab = await visit(north, 'Gateway north-3 is offline');
  const isOld = await isGrey(tab, lineOf('north', 'kühlzelle'));
  assert.ok(!isOld || Date.now() - killed > STOP_AFTER_MS);

  await tab.sees('Its 3 sensors are unreachable.');
  await shows(tab, lineOf('north', 'kühlzelle'), /−20\.0 ± [^]*\sunreachable, \d+ (s|min) old/);
  await shows(tab, lineOf('north', 'fridge'), /1 of 3 sensors unreachable/);
  assert.doesNotMatch(await tab.get(`${lineOf('north', 'dairy')}.innerText`), /unreachable/);
  await inspect('unreachable', tab);

  await tab.open(roomAt(north, 'north', 'fridge'));
  await shows(tab, rowOf('north-3:fridge/probe/temp'), /unreachable, last reading \d+ (s|min) ago/);
  await inspect('unreachable-room', tab);
  await tab.click('Sensors');
  await tab.sees('2 sensors with a fault first.');
  await shows(tab, rowOf('north-3:kühlzelle/probe/temp'), /unreachable/);
});

const hub = new Machine('hub-1', 1, ['init', 'greenhouse', '--region', 'hub']);
const admit = (region, place) =>
  new Machine(`${region}-1`, place, ['join', hub.run('token', 'gateway', '--region', region, `--${region}`).split(' ').at(-1)]);
const [filtered, metered] = [admit('filtered', 2), admit('metered', 3)];
const pageOf = machine => `http://${machine.api}/`;

await check('the rooms of a metered site do not turn old between its batches', async () => {
  const rules = join(hub.home, 'rules.toml');
  writeFileSync(rules, '[[fusion.group]]\nname = "freezer"\nchannels = ["freezer/*/temp"]\nttl = "3s"\n[[fusion.group]]\nname = "hall"\nchannels = ["hall/*/temp"]\nttl = "30m"\n');
  hub.run('rules', 'apply', rules);
  hub.put([probe('hall', 18)]);
  filtered.put([probe('hall', 19), probe('freezer', -7)]);
  const atHub = await visit(pageOf(hub), 'answered at');
  await atHub.until('fetch("v1/overview").then(answer => answer.json()).then(({ regions }) => regions.filter(region => region.metered).length === 1)');

  const written = Date.now();
  metered.put([probe('freezer', -9)], '--ack', 'peers=1');
  const atSite = await visit(pageOf(metered), 'answered at');
  await shows(atSite, lineOf('metered', 'freezer'), /−9\.0 °C, old/);
  await shows(atHub, lineOf('filtered', 'freezer'), /−7\.0 °C, old/);
  await shows(atHub, lineOf('metered', 'freezer'), /−9\.0/);

  for (const tab of [atSite, atHub]) assert.doesNotMatch(await tab.get('document.querySelector(".rooms").parentNode.innerText'), /unreachable/);

  const { readings } = await get(pageOf(hub), 'v1/readings?pattern=metered-1:**');
  const { rooms } = await get(pageOf(hub), 'v1/overview?region=metered');
  assert.ok((!readings[0].stopped && !rooms[0].old) || Date.now() - written > BATCH_MS);
});

await check('a filtered site shows what is current and old elsewhere, and its first screen asks only for what is cached', async () => {
  hub.put([probe('freezer', -11, { time: new Date(Date.now() - 5 * MINUTE).toISOString() })]);
  const tab = await visit(`${pageOf(filtered)}#/?span=1h`, 'answered at');
  await shows(tab, lineOf('hub', 'freezer'), /−11\.0 °C, old \([56] min\)/);
  await shows(tab, lineOf('hub', 'hall'), /18\.0 ± [\d.]+ °C/);
  assert.doesNotMatch(await tab.text(), /unreachable/);
  const asked = tab.asked.filter(url => url.includes('/v1/')).map(url => url.split('/v1/')[1]);
  assert.deepEqual([...new Set(asked)].sort(), ['overview?span=1h&access=false&alarms=cached']);

  await tab.open(roomAt(pageOf(filtered), 'hub', 'freezer'));
  await shows(tab, rowOf('hub-1:freezer/probe/temp'), /offline/);
  await tab.click('Sensors');
  await tab.sees('sensors with a fault first');
  assert.deepEqual([await isGrey(tab, rowOf('hub-1:freezer/probe/temp')), await isGrey(tab, rowOf('hub-1:hall/probe/temp'))], [true, false]);
});

await check('a room that thawed and fell silent has its last value, and the download of `get`', async () => {
  const before = minutes => new Date(Date.now() - minutes * MINUTE).toISOString();
  const minutes = Array.from({ length: 30 }, (_, index) => 265 - 5 * index);
  const past = channel => minutes.map(ago => ({ channel, value: ago > 120 ? -20 : -5, time: before(ago) }));
  put('north-1', ...past('thawed/a/temp'), ...past('thawed/b/temp'), ...past('thawed/former/temp').slice(0, 3));
  stores.run('forget', 'north-1:thawed/former/temp');

  const tab = await visit(north, 'answered at');
  for (const span of ['15m', '7d']) {
    await tab.open(`${north}#/?span=${span}`);
    await shows(tab, lineOf('north', 'thawed'), /−5\.00? °C, old \(2 h\)/);
  }
  await tab.open(`${roomAt(north, 'north', 'thawed')}?span=24h`);
  await shows(tab, rowOf('north-1:thawed/a/temp'), /−5\.00? °C.*offline, last reading 2 h ago/s);
  await shows(tab, BIG, /−5\.00? °C, old \(2 h\)/);

  const rows = csv => csv.trim().split(/\r?\n/).slice(1).map(line => line.match(/thawed\/\w+\/temp,-\d+/)[0]).sort();
  const expected = rows(stores.run('get', 'thawed', '--since', '24h', '-o', 'csv'));
  assert.equal(expected.length, 63);
  assert.deepEqual(rows(await downloaded(tab)), expected);
  await inspect('thawed', tab, AXE);

  await tab.open(roomAt(north, 'south', 'store'));
  await tab.sees('Raum store, temperature, south');
  assert.doesNotMatch(await downloaded(tab), /north|thawed/);
});

await check('a browser whose clock is ten minutes off shows the newest readings as current', async () => {
  for (const offset of [-10 * MINUTE, 10 * MINUTE]) {
    const tab = await browser.tab();
    await tab.send('Page.addScriptToEvaluateOnNewDocument', { source: `{ const { now } = Date; Date.now = () => now() + ${offset}; }` });
    await tab.open(`${roomAt(north, 'north', 'store')}?span=15m`);
    await tab.sees('Try a limit on this history');
    const { to, values } = await tab.until('{ const { past } = document.querySelector("time-chart").spec; past.sensors.length && past }');
    assert.ok(Math.abs(to - Date.now()) < MINUTE && values.includes(4));
    assert.equal(await isGrey(tab, BIG), false);
  }
});

await check('a room has its safe interval and its rule, and a date is typed to its end', async () => {
  const tab = await visit(roomAt(north, 'north', 'fridge'), 'The safe interval is');
  await tab.click('Dates and download');
  await tab.get(`window.field = document.querySelector('[name=from]'); field.focus();
    field.value = '2026-01-01T09:03'; field.dispatchEvent(new Event('change', { bubbles: true }))`);
  await tab.sees('Reset zoom');
  assert.ok(await tab.get('document.activeElement === field'));
  await tab.get('field.blur()');
  await tab.click('Reset zoom');
  await tab.until('field.value === ""');

  await tab.click('Edit the room');
  await tab.sees('Edit “{room}”');
});

await check('the past has the alarms of other regions, and the sensors of that time', async () => {
  const tab = await visit(`${north}#/?at=${rang}`, 'One thing needed you.');
  assert.match(await tab.text(), /\b10 sensors\.[^]*warm/i);
});

await check('the values of a lost gateway are old on every screen, unless another gateway reads the sensor', async () => {
  const tab = await visit(north, 'answered at');
  await tab.until(`/−20\\.0 °C, old \\(/.test(${lineOf('north', 'kühlzelle')}.innerText)`, MINUTE + STOP_AFTER_MS);
  await shows(tab, lineOf('north', 'fridge'), /±[^]*1 of 3 sensors offline/);
  assert.doesNotMatch(await tab.get(`${lineOf('north', 'dairy')}.innerText`), /old|offline/);
  await inspect('old', tab, AXE);
  await tab.resize(390, 900);
  assert.deepEqual(await tab.get('[...document.querySelectorAll(".value")].filter(value => value.scrollWidth > value.clientWidth).length'), 0);

  await tab.open(roomAt(north, 'north', 'kühlzelle'));
  await shows(tab, BIG, /−20\.0 °C, old/);
  await tab.open(roomAt(north, 'north', 'fridge'));
  await shows(tab, rowOf('north-3:fridge/probe/temp'), /offline/);
  assert.deepEqual([await isGrey(tab, BIG), await isGrey(tab, rowOf('north-1:fridge/probe/temp'))], [false, false]);
  await inspect('offline', tab);

  await tab.click('Sensors');
  await tab.sees('4 sensors with a fault first.');
  await shows(tab, rowOf('north-3:fridge/probe/temp'), /gateway offline/);
  await shows(tab, rowOf('north-1:thawed/a/temp'), /offline/);
  await shows(tab, rowOf('north-3:dairy/probe/temp'), /read by another gateway/);
  await inspect('old-sensors', tab);
  assert.deepEqual(tab.errors, []);

  await tab.open(`${north}#/sensor/${encodeURIComponent('north-3:fridge/probe/temp')}`);
  await tab.sees('it is offline');
  assert.ok(await isGrey(tab, rowOf('north-3:fridge/probe/temp')));
});

await check('a room beyond the first 200 is opened, and found by its label', async () => {
  put('south-2', ...Array.from({ length: 210 }, (_, index) => probe(`zelle-${100 + index}`, 7)));
  const tab = await visit(north, 'more: search for a name');
  await tab.until('fetch("v1/readings?pattern=zelle-309/**").then(answer => answer.text()).then(text => text.includes("south-2"))');
  assert.equal(await tab.get(lineOf('south', 'zelle-309')), null);

  await tab.open(`${north}#/sensors?find=RAUM zelle-309`);
  await tab.sees('1 room and 0 sensors');
  await inspect('found', tab, AXE);
  await tab.get(`${lineOf('south', 'zelle-309')}.click()`);
  await tab.sees('Raum zelle-309, temperature, south');
  await tab.sees('Try a limit on this history');
  await tab.open(roomAt(north, 'south', 'zelle-310'));
  await tab.sees('There is no such room.');
  await tab.open(`${north}#/new-alarm`);
  await tab.sees('The list omits');
  stores.run('--node', 'south-2', 'forget', 'zelle-*/**');
});

await check('the rooms of a metered site turn old once a batch is overdue', async () => {
  const tab = await visit(pageOf(hub), 'answered at');
  await shows(tab, lineOf('metered', 'freezer'), /−9\.0 °C, old/);
});

for (const machine of [metered, filtered, hub]) machine.leave();

await check('a cut shows old values, no deposed leader, and whom a test entry does not reach', async () => {
  const before = await visit(`${north}#/gateways`, 'top-level leader ');
  const leader = await before.until('/top-level leader (\\w+-\\d)/.exec(document.body.innerText)?.[1]');
  const [home, other] = leader.startsWith('north') ? ['north', 'south'] : ['south', 'north'];
  const follower = [`${home}-1`, `${home}-2`].find(id => id !== leader);
  const page = `http://${(await get(north, 'v1/status')).nodes.find(({ id }) => id === follower).api}/`;
  await browser.closeTabs();

  const token = stores.run('token', 'admin');
  stores.run('cluster', 'partition', home);
  const tab = await visit(roomAt(page, other, 'store'), 'answered at');
  await tab.sees('This room is unreachable,');
  assert.equal(await isGrey(tab, BIG), false);
  await tab.sees('°C, old', MINUTE + STOP_AFTER_MS);
  await shows(tab, rowOf(`${other}-1:store/probe/temp`), /offline/);
  await tab.open(roomAt(page, home, 'store'));
  await tab.sees(`Raum store, temperature, ${home}`);
  assert.equal(await isGrey(tab, BIG), false);

  await tab.open(`${page}#/gateways/${follower}`);
  await tab.sees('no top-level leader');
  assert.equal(json(stores, 'regions', '--node', follower).leader, null);
  await tab.click('Send a test entry');
  await tab.fill({ token });
  await tab.click('Try again');
  assert.match(await tab.sees('It did not reach'), home === 'north' ? /reached 1 gateway\. It did not reach 4 / : /reached 2 gateways\. It did not reach 3 /);
  await inspect('cut', tab);
});

await browser.close();
stores.leave();
