// What people see in a browser, and what nobody may see there. See run.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { appendFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { AXE, authorize, browser, check, downloaded, downloadedOnce, folder, inspect, look, startBrowser, visit } from './check_steps.mjs';
import { Cluster, User } from './cluster.mjs';
import { WRONG, start } from './many.mjs';

/** Requests that a proxy has passed on do not count as those of this machine. */
const ELSEWHERE = { 'X-Forwarded-For': '127.0.0.9' };
/** Budget of the first useful view, over the network. */
const FIRST_BYTES_MAX = 80 * 1024;
/** The page, its script and the overview. A cluster without a past takes two more, to open on an hour. */
const FIRST_REQUESTS_MAX = 5;
const MARKUP = '<img src=x onerror=alert(1)>';

startBrowser();
const cluster = new Cluster('greenhouse', 0);

async function fromElsewhere(url) {
  const tab = await browser.tab({ width: 390 });
  await tab.send('Network.setExtraHTTPHeaders', { headers: ELSEWHERE });
  await tab.open(url);
  return tab;
}

const here = `http://${cluster.api}/`;

await check('a healthy cluster needs nobody', () => look('well', here, 'Nothing needs you.'));

await check('a gateway that is connecting gives no good news', async () => {
  const tab = await visit(here, 'Nothing needs you.');
  const icon = () => tab.get('document.getElementById("icon").href');
  const good = await icon();
  await tab.get(`{
    const ask = fetch;
    window.connecting = [{ code: 'connecting', text: '' }];
    window.fetch = async (url, options) => {
      const answer = await ask(url, options);
      return /overview\\?/.test(url) ? Response.json({ ...await answer.json(), problems: window.connecting }) : answer;
    };
  }`);
  await tab.sees('This gateway is connecting to the others.');
  assert.notEqual(await icon(), good);

  await tab.get('void (window.connecting = [])');
  await tab.sees('Nothing needs you.');
  assert.equal(await icon(), good);
});

await check('the first view is small, and whoever needs another way finds one', async () => {
  const tab = await browser.tab();
  await tab.open(here);
  await tab.sees('answered at');
  // The chart library follows the first view. On a busy machine the page may have asked again by now.
  const loaded = await tab.get('performance.getEntries().filter(one => one.transferSize).map(one => [one.name, one.transferSize])');
  const sizes = new Map(loaded.filter(([url]) => !url.endsWith('/uplot.js')));
  assert.ok(sizes.size <= FIRST_REQUESTS_MAX, [...sizes].join(' '));
  assert.ok([...sizes.values()].reduce((a, b) => a + b) <= FIRST_BYTES_MAX, [...sizes].join(' '));
});

await check('what sensors say stays text', async () => {
  cluster.run('put', 'küche/temp', '21.5', '--unit', MARKUP, '--sigma', '0.1');
  cluster.run('put', `long/${'abcdefgh'.repeat(20)}`, '1', '--note', MARKUP, '--quality', 'uncertain');
  const tab = await look('hostile', `${here}#/sensors`, MARKUP, AXE);
  assert.equal(await tab.get('document.images.length'), 0);
  assert.equal(await tab.title(), 'greenhouse');
  cluster.run('forget', 'long/*');
});

await check('an update keeps the focus', async () => {
  const tab = await browser.tab();
  await tab.open(here);
  await tab.sees('Nothing needs you.');
  await tab.get('document.querySelector(".cluster").focus()');
  const said = () => tab.get('document.querySelector("footer").textContent');
  const first = await said();
  while (await said() === first) await tab.pause();
  assert.equal(await tab.get('document.activeElement.className'), 'cluster');
});

await check('a link lets one browser in, until it is removed', async () => {
  const stranger = await fromElsewhere(`https://${cluster.api}/`);
  await stranger.sees('sensorctl web --share');
  if (folder) await stranger.picture(join(folder, 'closed.png'));
  const link = cluster.run('web', '--share');
  const phone = await fromElsewhere(link);
  await phone.sees('Nothing needs you.');
  assert.equal(await phone.get('location.href'), `https://${cluster.api}/`);
  assert.equal(await phone.get('document.cookie'), '', 'no script reads the session');
  await phone.open(link);
  await phone.sees('Nothing needs you.');
  const second = await fromElsewhere(link);
  await second.sees('This link does not work.');
  assert.match(cluster.run('token', 'ls'), /browser-1 +read/);
  cluster.run('token', 'rm', 'browser-1');
  await phone.sees('This cluster is closed.');
});

await check('who has a token sees the page without a link', async () => {
  const user = new User();
  user.run('context', 'add', 'greenhouse', cluster.run('token', 'read'));
  const { line: url, process } = await user.start('web');
  try {
    await look('web', url, 'Nothing needs you.');
    const post = await fetch(`${url}v1/readings`, { method: 'POST', body: '{}' });
    assert.equal(post.status, 405);
    const page = await fetch(`${url}v1/status`, { headers: { Origin: 'https://elsewhere.example' } });
    assert.equal(page.status, 403);
  } finally {
    const ended = once(process, 'exit');
    process.kill('SIGINT');
    await ended;
    user.leave();
  }
});

await check('an alarm is added, acknowledged on a phone, silenced, edited and deleted', async () => {
  const tab = await browser.tab();
  await tab.open(`${here}#/alarms`);
  await tab.click('Add an alarm');
  await tab.fill({ name: 'frost', kind: 'sensor', sensor: 'gw-1:temp', below: '99,5', for: '' });
  await inspect('alarm-form', tab, AXE);
  await tab.click('Save');
  await authorize(tab, cluster);
  await tab.sees('Sensor gw-1:temp: below 99.5 °C.');

  const phone = await fromElsewhere(cluster.run('web', '--share'));
  await phone.click('Acknowledge');
  await phone.sees('Not acknowledged. It needs a link');
  await phone.click('Alarms');
  assert.match(await phone.sees('One alarm is ringing.'), /Not acknowledged/);
  await inspect('alarms', phone, AXE);
  await phone.click('Dismiss');
  assert.doesNotMatch(await phone.text(), /Not acknowledged/);
  await phone.open(cluster.run('web', '--share', '--acknowledge'));
  await phone.until('document.querySelector(".needs a").click() ?? true');
  await phone.sees('← Sensors');
  await phone.click('Acknowledge');
  await tab.sees('acknowledged at');

  await tab.click('1 hour', 'frost');
  await tab.sees('Silences');
  await tab.click('End');
  await tab.until('!document.querySelector("[data-key=Silences]")');
  await tab.click('Edit', 'frost');
  await tab.fill({ kind: 'silent', for: '1h' });
  await tab.click('Save');
  await tab.sees('Sensor gw-1:temp: offline for 1h.');
  await tab.click('Delete', 'frost');
  await tab.sees('No alarm is set up');
  await tab.click('Events');
  assert.match(await tab.sees('silenced "frost"'), /silenced "frost" from [^TZ]*\d\d:\d\d until [^TZ]*\d\d:\d\d, by/);
});

await check('the silence of a sensor without a value leaves the rest of its room watched', async () => {
  const cellar = new Cluster('cellar', 1, '--nodes', '1');
  try {
    appendFileSync(cellar.fileOf('gw-1'), `
[[fusion.group]]\nname = "cellar"\nchannels = ["keller/**"]
[[alarm]]\nname = "leak"\ngroup = "cellar"\nquantity = "water_leak"\nabove = 0.5\n`);
    cellar.run('restart');
    cellar.run('put', 'keller/sink/water_leak', '0');
    cellar.run('put', 'keller/spüle/water_leak', '0', '--quality', 'bad');

    const tab = await browser.tab();
    await tab.open(`http://${cellar.api}/#/alarms`);
    await tab.sees('leak, gw-1:keller/spüle/water_leak');
    await tab.click('1 hour');
    await authorize(tab, cellar, 'Not silenced');
    await tab.sees('Silences');
    const { silences } = JSON.parse(cellar.run('alarms', '-o', 'json'));
    assert.deepEqual(silences.map(({ about }) => about), ['gw-1:keller/spüle/water_leak']);
  } finally {
    cellar.leave();
  }
});

await check('a failing source, output and receiver are shown', async () => {
  appendFileSync(cluster.fileOf('gw-3'), `
[[sources]]\nkind = "exec"\nname = "boiler"\nchannel = "boiler"\ncommand = ["false"]
[[outputs]]\nkind = "influx"\nname = "archive"\nurl = "http://127.0.0.1:1/write?db=a"
[[send]]\nname = "pager"\ncommand = ["false"]\n`);
  cluster.run('reload', '--node', 'gw-3');
  const tab = await look('gateway', `${here}#/gateway/gw-3`, 'boiler failing', AXE);
  await tab.sees('influx at');
  await tab.click('Alarms');
  await tab.click('Send a test', 'pager');
  await tab.fill({ token: cluster.run('token', 'admin') });
  await tab.click('Try again');
  await tab.sees('The test failed: gw-3');
});

await check('a lost gateway is named, with what to do', async () => {
  cluster.kill('gw-2');
  await look('lost', here, 'Gateway gw-2 is offline');
});

await check('a gateway that is silent is named, and its last words stay', async () => {
  const tab = await browser.tab();
  await tab.open(here);
  await tab.sees('Gateway gw-2 is offline');
  const icon = await tab.get('icon.href');
  const hidden = await browser.tab();
  await hidden.open(here);
  await hidden.sees('Gateway gw-2 is offline');
  await hidden.get('Object.defineProperty(document, "hidden", { value: true }); 0');
  await tab.resize(390, 400);
  await tab.until('scrollTo(0, 1e4) ?? scrollY > 200');

  cluster.kill('gw-1');
  assert.match(await tab.sees('gw-1 has not answered for'), /Gateway gw-2 is offline/);
  assert.ok(await tab.get('{ const { top, bottom } = lost.getBoundingClientRect(); scrollY > 200 && top >= 0 && bottom < innerHeight }'));
  assert.notEqual(await tab.get('document.querySelector("#time b").textContent'), 'Now');
  for (const one of [tab, hidden]) await one.until(`icon.href !== ${JSON.stringify(icon)} && document.title.startsWith('(no answer)')`);
  if (folder) await tab.picture(join(folder, 'silent.png'), false);
});

cluster.leave();
const harvest = new Cluster('harvest', 1, '--config', new URL('harvest.toml', import.meta.url).pathname);
const there = `http://${harvest.api}/`;
const room = `${there}#/room/hamburg/hamburg-cold-store/temp/${encodeURIComponent('°C')}?span=15m`;
const shelf = `${there}#/sensor/${encodeURIComponent('hamburg-2:cold-store/shelf-2/temp')}?span=15m`;

await check('a sensor that lies is named, and left out', async () => {
  const tab = await look('lying', there, 'shelf-2 rejected', AXE);
  await tab.sees('Hamburg, Werk 2');
  await tab.open(room);
  await tab.sees('shelf-2 is rejected: it reads 6.');
  await tab.sees('Try a limit');
  await inspect('room', tab, AXE);
  assert.deepEqual(tab.errors, []);
});

await check('everything is found by keyboard', async () => {
  const tab = await browser.tab();
  await tab.open(there);
  await tab.sees('shelf-2 rejected');
  await tab.press('j');
  await tab.press('Enter');
  await tab.sees('Try a limit on this history');
  await tab.press('/');
  for (const letter of 'porto') await tab.press(letter);
  await tab.sees('3 sensors with “porto”');
  await tab.press('Escape');
  await tab.sees('What happened');
  assert.match(await tab.get('document.querySelector("aside").innerText'), /As \S+ saw it/);
});

await check('a limit is tried and saved as an alarm, and a room is added, edited and deleted', async () => {
  const tab = await browser.tab();
  await tab.open(room);
  await tab.sees('Try a limit on this history');
  await tab.get('document.getElementById("limit-above").focus()');
  for (const letter of '1.5') await tab.press(letter);
  assert.match(await tab.sees('Would have rung once'), /lowest to highest reading[^]*Each point stands for[^]* for (\d+ (d|h|min|s) )+\(up to \d/);
  for (const letter of 'e2') await tab.press(letter);
  await tab.click('Make an alarm of it');
  await tab.sees('Ring when');
  await tab.click('Save');
  await authorize(tab, harvest);
  await tab.until('location.hash.startsWith("#/alarms")');
  await tab.sees('Watches temp of ');
  await tab.open(room);
  await tab.sees('too high in hamburg” rings above 150');
  await tab.click('Rooms');
  await tab.click('Add a room');
  await tab.fill({ name: 'porto-cold-store', channels: 'cold-store/shlef-*/temp' });
  await tab.sees('No sensors match.');
  await tab.click('Save');
  await tab.sees('Not saved: the fusion.group "porto-cold-store" exists already');
  await tab.fill({ name: 'shelves' });
  await tab.click('Save');
  await tab.sees('shelves matches no sensor');
  await inspect('rooms', tab, AXE);
  await tab.click('Edit', 'shelves');
  await tab.fill({ channels: 'cold-store/shelf-*/temp' });
  assert.match(await tab.sees('Two sensors match.'), /shelf-2\/temp on hamburg-2/);
  await inspect('room-form', tab, AXE);
  await tab.click('Save');
  await tab.sees('shelves 2 sensors');
  await tab.click('Delete', 'shelves');
  await tab.until('!document.querySelector("[data-key=shelves]")');
  assert.doesNotMatch(harvest.run('rules', 'show'), /shelves/);
});

await check('a chart shows values and rejections under the pointer or a finger, and zooms', async () => {
  const tab = await browser.tab();
  await tab.open(room);
  await tab.sees('sensor rejected');
  /** Where the chart shows the latest rejection. */
  const locate = () => tab.until(`{ const { plot, spec } = document.querySelector('time-chart'), { x, y } = plot.over.getBoundingClientRect();
    ({ x: x + Math.min(plot.valToPos(spec.marks.at(-1).from, 'x'), plot.over.clientWidth - 2), y: y + 40 }) }`);
  const values = () => tab.until('/\\d\\d:\\d\\d.*estimate\\d\\.\\d+ °C.*shelf-2.temp rejected/.test(document.querySelector(".tooltip").textContent)');
  let { x, y } = await locate();
  const mouse = (type, x) => tab.send('Input.dispatchMouseEvent', { type, x, y, button: 'left', clickCount: 1 });
  await mouse('mouseMoved', x);
  await values();
  for (const [type, distance] of [['mousePressed', 0], ['mouseMoved', 50], ['mouseMoved', 100], ['mouseReleased', 100]]) await mouse(type, x - distance);
  await tab.until('{ const { min, max } = document.querySelector("time-chart").plot.scales.x; max - min > 60e3 && max - min < 120e3 }');
  await tab.click('Reset zoom');
  await tab.until('{ const { plot, spec } = document.querySelector("time-chart"); plot.scales.x.max - plot.scales.x.min > 800e3 && spec.marks.length }');
  await tab.send('Emulation.setTouchEmulationEnabled', { enabled: true });
  ({ x, y } = await locate());
  for (const [type, touchPoints] of [['touchStart', [{ x: x - 100, y }]], ['touchMove', [{ x, y }]], ['touchEnd', []]]) await tab.send('Input.dispatchTouchEvent', { type, touchPoints });
  await values();
  await tab.click('Zoom in');
  await tab.sees('Reset zoom');
  assert.deepEqual(tab.errors, []);
});

await check('the chart of a room breaks at an outage, and names a dead probe', async () => {
  const HOUR = 3600e3;
  const firstHour = Math.floor(Date.now() / HOUR) - 20 * 24;
  const at = hour => new Date((firstHour + hour) * HOUR).toISOString();
  const hours = Array.from({ length: 2 * 240 }, (_, index) => index / 2).filter(hour => hour < 100 || hour >= 106);
  const rows = hours.map(hour => `${at(hour)},3,${hour < 150 ? 3 : ''}`);
  const file = join(harvest.home, 'past.csv');
  writeFileSync(file, ['time,cold-store/kept/temp (°C),cold-store/dead/temp (°C)', ...rows].join('\n'));
  harvest.run('--node', 'hamburg-1', 'import', file);
  for (const probe of ['kept', 'dead']) harvest.run('forget', `hamburg-1:cold-store/${probe}/temp`);

  const tab = await browser.tab();
  await tab.open(room.replace('span=15m', `from=${at(0)}&to=${at(240)}`));
  await tab.sees('No usable readings of hamburg-1:cold-store/dead/temp');
  await tab.until('document.querySelector(".legend .outage") !== null');
  const estimates = await tab.until('document.querySelector("time-chart").plot?.data.at(-1)');
  assert.deepEqual([99, 103, 107, 200].map(hour => estimates[hour]), [3, null, 3, 3]);
  await inspect('outage', tab);
  assert.deepEqual(tab.errors, []);
});

await check('a sensor has a chart, is compared with another, and is downloaded', async () => {
  const tab = await look('sensor', shelf, 'In Kühlhaus <b>Nord</b> it is rejected: too far from the others', AXE);
  await tab.sees('Not calibrated');
  await tab.get('compare.selectedIndex = 1; compare.dispatchEvent(new Event("change", { bubbles: true }))');
  await tab.sees('remove');
  await tab.until('document.querySelector("time-chart").plot.data.slice(1).filter(values => values.some(Boolean)).length === 2');
  const csv = await downloaded(tab);
  assert.match(csv, /^time,region,node,channel,value,unit,sigma,quality,note,interval_s,kind\r\n/);
  assert.match(csv, /Z,hamburg,hamburg-2,cold-store\/shelf-2\/temp,6\.\d+,°C,/);
  assert.match(csv, /cold-store\/back\/temp,[34]/);
  await tab.get('{ const to = document.querySelector("[name=to]"); to.value = "2021-03-04T05:06"; to.dispatchEvent(new Event("change", { bubbles: true })); }');
  await tab.sees('There are no readings in this period.');
});

await check('a room shows its limit and its alarm', async () => {
  const porto = `${there}#/room/porto/porto-cold-store/temp/${encodeURIComponent('°C')}`;
  const tab = await browser.tab();
  await tab.open(porto);
  await tab.sees('The alarm “too warm” rings above 4.5 °C.');
  for (const spot of ['a', 'b', 'c', 'd', 'e', 'f', 'g', 'h']) harvest.run('--node', 'porto-1', 'put', `cold-store/${spot}/temp`, '9', '--unit', '°C');
  await tab.sees('too warm, porto');
  for (const spot of 'ijklmnopqrstuv') harvest.run('--node', 'porto-1', 'put', `cold-store/${spot}/temp`, '9', '--unit', '°C');
  await tab.sees('and 10 more sensors');
  assert.match(await downloadedOnce(tab, csv => csv.includes('/v/')), /cold-store\/v\/temp/);
  await tab.open(`${porto}?span=15m`);
  await tab.until('document.querySelector(".legend .alarm") !== null');
  await tab.open(there);
  await tab.sees('alarm: too warm');
  harvest.run('forget', 'porto-1:cold-store/?/temp');
});

/** Runs in the page: the labels of the picture through which a link is drawn. */
function crossedLabels() {
  const pointsOf = edge => Array.from({ length: edge.getTotalLength() }, (_, distance) => edge.getPointAtLength(distance));
  const points = [...document.querySelectorAll('.topology .edge')].flatMap(pointsOf);
  const isCrossed = box => points.some(({ x, y }) => x > box.x && x < box.x + box.width && y > box.y && y < box.y + box.height);
  return [...document.querySelectorAll('.topology text')].filter(text => isCrossed(text.getBBox())).map(text => text.textContent);
}

await check('the picture of the cluster has its leaders and links, and the path of a probe', async () => {
  const tab = await look('gateways', `${there}#/gateways`, 'top-level leader', AXE);
  assert.match(await tab.sees('global checkpoint'), /hamburg-\d leads[^]*checkpoint \d/);
  assert.equal(await tab.get('document.querySelectorAll(".topology .node.good").length'), 6);
  await tab.until('document.querySelectorAll(".topology .edge.remote").length === 1 && document.querySelectorAll(".topology .edge:not(.remote)").length === 6');
  assert.match(await tab.sees('Proposed by'), /Term \d+\.[^]*Checkpoint\s+Taken[^]*\d\s+hamburg-\d\s+\d/i);
  await tab.get('document.querySelector(\'tr[data-key="porto-2"] a\').click()');
  assert.match(await tab.sees('Send a test entry'), /Neighbours[^]*porto-1[^]*Last anti-entropy\s+with /);
  await tab.until('document.querySelectorAll(".topology .edge.spare").length > 0');
  assert.deepEqual(await tab.get(`(${crossedLabels})()`), []);
  await tab.click('Send a test entry');
  await authorize(tab, harvest, 'No test entry was sent');
  assert.match(await tab.sees('The test entry reached 5 gateways.'), /porto-2 → .*hamburg-\d\s+[\d.]+ ms/);
  assert.equal(await tab.get('document.querySelectorAll(".topology .edge.marked").length'), 5);
  await inspect('probe', tab);
});

await check('a region that cannot be reached is one line', async () => {
  const tab = await browser.tab();
  await tab.open(there);
  await tab.sees('shelf-2 rejected');

  for (const gateway of ['porto-1', 'porto-2', 'porto-3']) harvest.kill(gateway);
  const shown = await tab.sees('porto cannot be reached');
  assert.ok(!shown.includes('Gateway porto'), shown);
  await inspect('region', tab);
  await tab.open(`${there}#/gateways`);
  await tab.until('document.querySelector(".topology .frame.down")');
  assert.deepEqual(await tab.get('[...document.querySelectorAll(".topology .frame")].map(frame => frame.matches(".down"))'), [false, true]);
  const events = await look('events', `${there}#/events`, 'porto cannot be reached', AXE);
  assert.doesNotMatch(await events.text(), /with key/);
  await events.click('Also keys and tokens');
  await events.sees('with key');
});

harvest.leave();
const many = start(300, 0);
const full = `http://${many.api}/`;

await check('fifty rooms and 300 sensors fit, and are found', async () => {
  const first = await look('many', full, 'roof rejected');
  await first.until(`document.querySelector('.room .what').textContent === 'Halle ${WRONG}'`);
  await first.sees('36 more rooms');
  const tab = await look('many-sensors', `${full}#/sensors`, '300 sensors');
  await tab.open(`${full}#/sensors?find=hall/${WRONG}`);
  await tab.sees(`6 sensors with “hall/${WRONG}”`);
});

await check('the list of sensors shows the past', async () => {
  const tab = await browser.tab();
  await tab.open(`${full}#/sensors`);
  await tab.sees('300 sensors');
  const then = new Date().toISOString();
  many.run('put', 'later/temp', '1');
  await tab.sees('301 sensors');
  await tab.open(`${full}#/sensors?at=${then}`);
  assert.match(await tab.sees('The latest readings at that time.'), / 300 sensors/);
});

await browser.close();
many.leave();
