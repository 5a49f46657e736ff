// The time bar over an outage, and the keyboard. See run.

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { AXE, browser, check, eventually, inspect, lineOf, needsOf, roomAt, startBrowser, visit } from './check_steps.mjs';
import { Cluster } from './cluster.mjs';

const HOUR = 3600e3;
// A lost gateway's values count for 90 s.
const OLD_WITHIN_MS = 150e3;

startBrowser();
const house = new Cluster('house', 0, '--nodes', '5');
const page = `http://${house.api}/`;

const rules = join(house.home, 'rules.toml');
const alarm = (name, room) => `[[alarm]]\nname = "${name}"\ngroup = "${room}"\nquantity = "temp"\nabove = 25\n`;
writeFileSync(rules, `[[fusion.group]]\nname = "{room}"\nchannels = ["{room}/*/temp", "{room}/*/door"]\nttl = "30m"
[[fusion.sensor]]\nsensors = "hall/brief/temp"\nttl = "3s"\n${alarm('seen', 'attic')}${alarm('muted', 'attic')}${alarm('open', 'attic')}${alarm('also', 'attic')}`);
house.run('rules', 'apply', rules);
house.run('alarms', 'silence', 'muted', '--for', '1h');

const put = (gateway, ...readings) => house.put(readings, '--node', gateway, '--ack', 'peers=2');
const probe = (room, spot, value, more) => ({ channel: `${room}/${spot}/temp`, value, ...more });
const rowOf = sensor => `document.querySelector('tr[data-key="${sensor}"]')`;
const events = async () => (await (await fetch(`${page}v1/events?limit=500`)).json()).events;
const at = (address, time) => `${address}?at=${new Date(time).toISOString()}`;

put('gw-1', probe('attic', 'a', 30), probe('hall', 'a', 20), probe('hall', 'brief', 20), probe('hall', 'us', 68, { unit: '°F' }));
put('gw-1', ...[0, 1].map(value => ({ channel: `porch/${value}/door`, value, unit: undefined, sigma: undefined })), { channel: 'meter', value: 1234569.4, unit: 'kWh', sigma: undefined });
put('gw-4', probe('shed', 'a', 7));
put('gw-5', probe('kühlkeller', 'a', 12.5), probe('lager', 'held', 9));
put('gw-1', ...['a', 'b', 'c'].map(spot => probe('lager', spot, 4)));

await check('a button keeps the focus while other alarms leave the list', async () => {
  const tab = await visit(page, 'Three things need you.');
  const [first, second] = await needsOf(tab);
  await tab.get('(window.focused = document.querySelector(".needs li:last-child button")).focus()');
  house.run('alarms', 'acknowledge', first.split(',')[0]);
  await tab.sees('Two things need you.');
  assert.ok(await tab.get('document.activeElement === focused && focused.isConnected'));
  assert.equal((await needsOf(tab))[0], second);
});

house.kill('gw-5');
house.run('cluster', 'partition', 'gw-4');

await check('the arrow keys move the time bar, Escape closes a menu and keeps dates, and Back returns from a search', async () => {
  const tab = await visit(`${roomAt(page, 'main', 'attic')}?span=15m`, 'Try a limit on this history');
  const address = await tab.get('location.hash');
  await tab.get('document.getElementById("when").focus()');
  await tab.press('ArrowLeft');
  await tab.sees('Back to now');
  for (let presses = 0; await tab.get('location.hash.includes("at=")'); presses += 1) {
    assert.ok(presses < 100);
    await tab.press('ArrowRight');
  }

  await tab.until('{ const menu = document.querySelector(".menu"); menu.open = true; menu.querySelector("button").focus(); true }');
  await tab.press('Escape');
  assert.deepEqual(await tab.get('[location.hash, document.querySelector(".menu[open]"), document.activeElement.nodeName]'), [address, null, 'SUMMARY']);

  await tab.press('/');
  for (const letter of 'meter') await tab.press(letter);
  await tab.sees('1234569.4');
  await tab.get('history.back()');
  await tab.until(`location.hash === ${JSON.stringify(address)} && document.getElementById('find').value === ''`);

  await tab.click('Dates and download');
  await tab.get(`{ const from = document.querySelector('[name=from]'); from.focus(); from.value = '2099-01-01T09:00'; from.dispatchEvent(new Event('change', { bubbles: true })); }`);
  await tab.press('Escape');
  assert.match(await tab.get('location.hash'), /room.*from=209/);
  await tab.click('Download CSV');
  await tab.sees('No download: the period ends before it begins.');
});

await check('a sensor in another unit has a line in its room, and doors are not said to agree', async () => {
  const tab = await visit(`${roomAt(page, 'main', 'hall')}?span=15m`, 'Try a limit on this history');
  await tab.until('document.querySelector("time-chart").spec.past.sensors.find(({ name }) => name === "us").values.some(value => Math.abs(value - 20) < 0.01)');
  await tab.open(page);
  assert.doesNotMatch(await tab.until(`${lineOf('main', 'porch')}.innerText`), /agree/);
  await tab.get(`${lineOf('main', 'porch')}.click()`);
  assert.doesNotMatch(await tab.until('document.querySelector(".says").innerText'), /%/);
});

let [outage, live] = [];

await check('the past shows an outage as it was shown live, and a gateway that was only cut off has its values', async () => {
  const tab = await visit(page, 'Gateway gw-5 is offline');
  house.put([probe('shed', 'a', 8)], '--node', 'gw-4');
  await tab.until(`/, old/.test(${lineOf('main', 'kühlkeller')}.innerText) && /, old/.test(${lineOf('main', 'shed')}.innerText)`, OLD_WITHIN_MS);
  assert.match(await tab.text(), /Gateway gw-5 is offline\s+Its \d sensors are offline/);
  live = await needsOf(tab);
  // The events date a loss a moment after the gateway has noticed it.
  const noticed = Date.now();
  await eventually(() => Date.now() > noticed + 2000);
  outage = Date.now();
  house.put([probe('shed', 'a', 9)], '--node', 'gw-4');

  house.run('cluster', 'heal');
  house.run('cluster', 'start', '--name', 'house', '--detach');
  await eventually(async () => (await events()).filter(({ kind }) => kind === 'gateway_back').length === 2);
  put('gw-5', probe('kühlkeller', 'a', 3));
  await tab.until(`/3\\.0/.test(${lineOf('main', 'kühlkeller')}.innerText)`);

  await tab.open(at(`${page}#/`, outage));
  await tab.sees('Four things needed you.');
  assert.deepEqual((await needsOf(tab)).slice(2), live.slice(2));
  assert.match(await tab.get(`${lineOf('main', 'kühlkeller')}.innerText`), /12\.5 °C, old \((\d\d s|\d min)\)/);
  assert.match(await tab.get(`${lineOf('main', 'shed')}.innerText`), /8\.0 ± /);
  assert.ok(await tab.get(`${lineOf('main', 'attic')}.matches('.ringing')`));
  await inspect('past', tab, AXE);

  await tab.click('Sensors');
  await tab.sees('sensors with a fault first.');
  assert.match(await tab.get(`${rowOf('gw-5:kühlkeller/a/temp')}.innerText`), /12\.5[^]*gateway offline/);
  assert.match(await tab.get(`${rowOf('gw-1:hall/brief/temp')}.innerText`), /offline/);
  assert.doesNotMatch(await tab.get(`${rowOf('gw-4:shed/a/temp')}.innerText`), /offline/);
  await tab.click('kühlkeller/a/temp');
  await tab.until(`document.querySelector('time-chart, .chart') && /12\\.5[^]*offline/.test(${rowOf('gw-5:kühlkeller/a/temp')}.innerText)`);
  await tab.click('Gateways');
  await tab.sees('Two gateways were out of reach');
  await tab.click('Alarms');
  await tab.sees('This screen shows the present, not');
  await tab.click('Now');
  await tab.sees('Four things needed you.');
  assert.deepEqual(tab.errors, []);
});

await check('the gateway that was dead shows its outage too', async () => {
  const { nodes } = await (await fetch(`${page}v1/status`)).json();
  const tab = await visit(at(`http://${nodes.find(({ id }) => id === 'gw-5').api}/#/`, outage), 'Gateway gw-5 is offline');
  assert.match(await tab.get(`${lineOf('main', 'kühlkeller')}.innerText`), /12\.5 °C, old/);
});

await check('a chart shades an outage from the stop of the readings, and draws only what was measured in it', async () => {
  const tab = await browser.tab();
  /** The marks of a room, and its lines as functions of the time. */
  const chartOf = async (room, gateway) => {
    await tab.open(`${roomAt(page, 'main', room)}?from=${new Date(outage - 60e3).toISOString()}&to=${new Date(outage + 30e3).toISOString()}`);
    await tab.sees(`Offline or unreachable: ${gateway} from`);
    const { past, marks } = await tab.until(`{ const { spec } = document.querySelector('time-chart'); document.querySelector('h1').textContent.startsWith('${room}') && spec }`);
    const line = ({ values }) => time => values[Math.floor((time - past.from) / past.step)];
    return { past, marks, estimate: line(past), sensor: name => line(past.sensors.find(sensor => sensor.name.includes(name))) };
  };
  const [before, during] = [outage - 45e3, outage - 1000];

  const cellar = await chartOf('kühlkeller', 'gw-5');
  assert.deepEqual([before, during].flatMap(time => [cellar.estimate(time), cellar.sensor('a')(time)]), [12.5, 12.5, null, null]);
  assert.ok(cellar.marks.some(({ kind, label, from, to }) => kind === 'outage' && label.includes('gw-5') && before < from && during < to));
  await inspect('stopped', tab, AXE);

  const store = await chartOf('lager', 'gw-5');
  const isRejected = time => store.marks.some(({ kind, from, to }) => kind === 'rejected' && from <= time && time < (to ?? Infinity));
  assert.deepEqual([store.estimate(during), store.sensor('held')(during), isRejected(before), isRejected(during)], [4, null, true, false]);

  const { past } = await chartOf('shed', 'gw-4');
  assert.ok([past, ...past.sensors].every(({ values }) => values.some(value => value > 8)), 'the reading from behind the split');

  await tab.open(`${roomAt(page, 'main', 'attic')}?span=15m`);
  assert.doesNotMatch(await tab.sees('First readings in this period: gw-1:attic/a/temp from'), /Offline or unreachable|No usable readings/);

  // The lines of an overview may still be computed.
  const lineAt = async (room, time) => {
    const { rooms } = await (await fetch(`${page}v1/overview?span=90s&at=${new Date(outage).toISOString()}`)).json();
    const { past } = rooms.find(({ group }) => group === room);
    return past.values[Math.floor((time - Date.parse(past.from)) / past.step_ms)];
  };
  await eventually(async () => await lineAt('lager', during) === 4 && await lineAt('kühlkeller', before) === 12.5);
  assert.equal(await lineAt('kühlkeller', during), null);
});

await check('before the cluster there are no gateways, and imported readings show', async () => {
  const then = Date.now() - 50 * HOUR;
  const file = join(house.home, 'past.csv');
  writeFileSync(file, `time,loft/a/temp (°C)\n${new Date(then - 60e3).toISOString()},17.5\n`);
  house.run('--node', 'gw-1', 'import', file);

  const tab = await visit(at(`${page}#/`, then), 'has no record of gateways at that time');
  assert.match(await tab.get(`${lineOf('main', 'loft')}.innerText`), /17\.5/);
  await tab.click('Gateways');
  assert.doesNotMatch(await tab.sees('No gateway is on record.'), /leads|are up/);
});

await check('a dead gateway has its banner while the bar is in the past, and another screen says that it has nothing', async () => {
  const tab = await visit(at(`${page}#/`, outage), 'Four things needed you.');
  house.kill('gw-1');
  assert.match(await tab.sees('gw-1 has not answered for'), /Four things needed you/);
  await tab.click('Sensors');
  assert.match(await tab.sees('There is nothing to show.'), /gw-1 has not answered for/);
});

await browser.close();
house.leave();
