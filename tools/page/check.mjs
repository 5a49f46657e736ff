// What people see in a browser, and what nobody may see there. See run.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';

import { Browser } from './browser.mjs';
import { Cluster, User } from './cluster.mjs';
import { WRONG, start } from './many.mjs';

const folder = process.argv[2];
const SIZES = [[1280, false], [1280, true], [390, false], [390, true]];
/** Requests that a proxy has passed on do not count as those of this machine. */
const ELSEWHERE = { 'X-Forwarded-For': '127.0.0.9' };
/** Budget of the first useful view, over the network. */
const FIRST_BYTES_MAX = 30 * 1024;
const MARKUP = '<img src=x onerror=alert(1)>';

const [browser, cluster] = [new Browser('chromium'), new Cluster('greenhouse', 0)];
let failed = 0;

async function check(name, what) {
  try {
    await what();
    console.log(`ok      ${name}`);
  } catch (error) {
    failed += 1;
    console.log(`FAILED  ${name}\n${error.stack}`);
  }
  await browser.closeTabs();
}

async function look(name, url, text) {
  for (const [width, dark] of SIZES) {
    const tab = await browser.tab({ width, dark });
    await tab.open(url);
    await tab.sees(text);
    if (folder) await tab.picture(join(folder, `${name}-${width}-${dark ? 'dark' : 'light'}.png`));
    assert.ok(await tab.get('document.documentElement.scrollWidth') <= width, `${width} wide: it scrolls sideways`);
    assert.deepEqual(tab.errors, []);
    const foreign = tab.asked.filter(asked => !asked.startsWith(new URL('/', url).href) && !asked.startsWith('data:'));
    assert.deepEqual(foreign, [], 'it asks nobody else');
  }
}

async function fromElsewhere(url) {
  const tab = await browser.tab({ width: 390 });
  await tab.send('Network.setExtraHTTPHeaders', { headers: ELSEWHERE });
  await tab.open(url);
  return tab;
}

const here = `http://${cluster.api}/`;

await check('a healthy cluster needs nobody', () => look('well', here, 'Nothing needs you.'));

await check('the first view is small, and whoever needs another way finds one', async () => {
  const tab = await browser.tab();
  await tab.open(here);
  await tab.sees('answered at');
  // On a busy machine the page may have asked again by now.
  const asked = [...new Set(tab.asked)].filter(url => !url.startsWith('data:'));
  assert.ok(asked.length <= 4, asked.join(' '));
  assert.ok(tab.bytes <= FIRST_BYTES_MAX, `${tab.bytes} bytes`);
});

await check('what sensors say stays text', async () => {
  cluster.run('put', 'küche/temp', '21.5', '--unit', MARKUP, '--sigma', '0.1');
  cluster.run('put', `long/${'abcdefgh'.repeat(20)}`, '1', '--note', MARKUP, '--quality', 'uncertain');
  await look('hostile', `${here}#/sensors`, MARKUP);
  const tab = await browser.tab();
  await tab.open(`${here}#/sensors`);
  await tab.sees(MARKUP);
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
  await look('web', url, 'Nothing needs you.');
  const post = await fetch(`${url}v1/readings`, { method: 'POST', body: '{}' });
  assert.equal(post.status, 405);
  const page = await fetch(`${url}v1/status`, { headers: { Origin: 'https://elsewhere.example' } });
  assert.equal(page.status, 403);
  const ended = once(process, 'exit');
  process.kill('SIGINT');
  await ended;
  user.leave();
});

await check('a lost gateway is named, with what to do', async () => {
  cluster.kill('gw-2');
  await look('lost', here, 'Gateway gw-2 is offline');
});

await check('a gateway that is silent is named, and its last words stay', async () => {
  const tab = await browser.tab();
  await tab.open(here);
  await tab.sees('Gateway gw-2 is offline');
  cluster.kill('gw-1');
  assert.match(await tab.sees('gw-1 has not answered for'), /Gateway gw-2 is offline/);
  if (folder) await tab.picture(join(folder, 'silent.png'));
});

cluster.leave();
const harvest = new Cluster('harvest', 1, '--config', new URL('harvest.toml', import.meta.url).pathname);
const there = `http://${harvest.api}/`;
const room = `${there}#/room/hamburg/hamburg-cold-store/temp/${encodeURIComponent('°C')}?span=15m`;
const shelf = `${there}#/sensor/${encodeURIComponent('hamburg-2:cold-store/shelf-2/temp')}?span=15m`;

await check('a sensor that lies is named, and left out', async () => {
  await look('lying', there, 'shelf-2 rejected');
  await look('labels', there, 'Hamburg, Werk 2');
  await look('room', room, 'shelf-2 is rejected: it reads 6.');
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
});

await check('a limit is tried on what has been', async () => {
  const tab = await browser.tab();
  await tab.open(room);
  await tab.sees('Try a limit on this history');
  await tab.get('document.getElementById("limit-above").focus()');
  for (const letter of '1.5') await tab.press(letter);
  await tab.sees('Would have rung once');
});

await check('a limit is saved as an alarm, and a room is made', async () => {
  const tab = await browser.tab();
  const type = (id, text) => tab.get(`{ const field = document.getElementById('${id}'); field.value = '${text}'; field.dispatchEvent(new Event('input', { bubbles: true })); }`);
  const save = () => tab.get('document.querySelector("[data-save]").click()');
  await tab.open(room);
  await tab.sees('Try a limit on this history');
  await type('limit-above', '99');
  await save();
  await tab.sees('Not saved: it needs a token');
  const token = harvest.run('token', 'admin');
  await type('admin-token', token);
  await save();
  await tab.sees('too high” rings above 99');
  await tab.open(`${there}#/sensors`);
  await tab.sees('Make a room');
  await tab.get('document.querySelector("main details").open = true');
  await type('admin-token', token);
  await type('room-name', 'shelves');
  await type('room-channels', 'cold-store/shelf-*/temp');
  await save();
  await tab.sees('Saved as rules 2.');
  await save();
  await tab.sees('Not saved: there is a fusion.group "shelves" already');
  harvest.run('rules', 'undo');
  harvest.run('rules', 'undo');
});

await check('a sensor has a chart, is compared with another, and is downloaded', async () => {
  await look('sensor', shelf, 'Compare with');
  const tab = await browser.tab();
  await tab.open(shelf);
  await tab.sees('Compare with');
  await tab.get('compare.selectedIndex = 1; compare.dispatchEvent(new Event("change", { bubbles: true }))');
  await tab.sees('remove');
  assert.deepEqual(await tab.get('[...document.querySelectorAll(".line.series")].map(line => line.getTotalLength() > 0)'), [true, true]);
  const csv = await tab.get(`new Promise(done => {
    HTMLAnchorElement.prototype.click = () => {};
    URL.createObjectURL = blob => blob.text().then(done);
    document.querySelector('[data-download]').dispatchEvent(new Event('click', { bubbles: true }));
  })`);
  assert.match(csv, /^time,region,node,channel,value,unit,sigma,quality,note\r\n/);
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
  await tab.sees('The download has only the sensors that are listed below: 15 of 25.');
  await tab.open(there);
  await tab.sees('alarm: too warm');
  harvest.run('forget', 'porto-1:cold-store/?/temp');
});

await check('the picture of the cluster has its leaders and checkpoints', async () => {
  await look('gateways', `${there}#/gateways`, 'top-level leader');
  const tab = await browser.tab();
  await tab.open(`${there}#/gateways`);
  assert.match(await tab.sees('global checkpoint'), /hamburg-\d leads[^]*checkpoint \d/);
  assert.equal(await tab.get('document.querySelectorAll(".topology .node.good").length'), 6);
});

const axe = existsSync(process.env.AXE) && readFileSync(process.env.AXE, 'utf8');
if (axe) await check('no fault that axe finds', async () => {
  for (const screen of ['', '#/sensors', '#/gateways', '#/events', room.slice(there.length), shelf.slice(there.length)]) {
    for (const dark of [false, true]) {
      const tab = await browser.tab({ dark });
      await tab.send('Page.setBypassCSP', { enabled: true });
      await tab.open(there + screen);
      await tab.sees('answered at');
      await tab.get(axe);
      const found = await tab.get('axe.run().then(({ violations }) => violations.map(one => `${one.help}: ${one.nodes.map(node => node.html).slice(0, 3)}`))');
      assert.deepEqual(found, [], screen);
    }
  }
});

await check('a region that cannot be reached is one line', async () => {
  const tab = await browser.tab();
  await tab.open(there);
  await tab.sees('One sensor is rejected.');
  for (const gateway of ['porto-1', 'porto-2', 'porto-3']) harvest.kill(gateway);
  const shown = await tab.sees('porto cannot be reached');
  assert.ok(!shown.includes('Gateway porto'), shown);
  await look('region', there, 'porto cannot be reached');
  await look('events', `${there}#/events`, 'porto cannot be reached');
});

harvest.leave();
const many = start(300, 0);
const full = `http://${many.api}/`;

await check('fifty rooms and 300 sensors fit, and are found', async () => {
  await look('many', full, `Halle ${WRONG}`);
  await look('many-sensors', `${full}#/sensors`, '300 sensors');
  const tab = await browser.tab();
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
process.exitCode = failed ? 1 : 0;
