// Rooms with unusual rules, and gateways that are down for a short time, seen from a filtered site. See run.

import assert from 'node:assert/strict';
import { appendFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { browser, check, downloaded, downloadedOnce, lineOf, roomAt, startBrowser, visit } from './check_steps.mjs';
import { Machine } from './cluster.mjs';

const MINUTE = 60e3;

const group = (name, ttl = '30m') => `\n[[fusion.group]]\nname = "${name}"\nchannels = ["${name}/*/temp"]\nttl = "${ttl}"\n`;
const probes = (room, more) => ['a', 'b'].map(probe => ({ channel: `${room}/${probe}/temp`, value: 4, ...more }));
const kill = (machine, name) => machine.run('cluster', 'kill', name, '--name', 'greenhouse');
const channelsIn = csv => csv.trim().split('\r\n').slice(1).map(line => line.split(',')[3]).sort();

startBrowser();
const hub = new Machine('hub-1', 0, ['init', 'greenhouse', '--region', 'hub']);
appendFileSync(join(hub.home, 'clusters/greenhouse/nodes/hub-1/node.toml'), group('kühlraum'));
kill(hub, 'hub-1');
hub.run('cluster', 'start', '--name', 'greenhouse', '--detach');

const admit = (name, place) => new Machine(name, place, ['join', hub.run('token', 'gateway', '--region', 'barn', '--filtered').split(' ').at(-1)]);
const [barn, second] = [admit('barn-1', 1), admit('barn-2', 2)];
const page = `http://${barn.api}/`;

const rules = join(hub.home, 'rules.toml');
writeFileSync(rules, `${group('barn')}${group('silent', '3s')}[[fusion.derived]]\nname = "house"\noperation = "sum"\nof = ["loads/*/power"]\n`);
hub.run('rules', 'apply', rules);
hub.put(probes('kühlraum'));
barn.put([...probes('barn'), ...probes('silent', { time: new Date(Date.now() - 3 * MINUTE).toISOString() })]);

await check('the download of a room with the name of its region has its sensors, and that of an automatic room has its channel', async () => {
  const tab = await visit(roomAt(page, 'barn', 'barn'), 'Dates and download');
  await tab.until('document.querySelector(\'tr[data-key="barn-1:barn/b/temp"]\') !== null');
  assert.deepEqual(channelsIn(await downloaded(tab)), ['barn/a/temp', 'barn/b/temp']);
  assert.doesNotMatch(await tab.text(), /may lack/);

  for (const machine of [barn, second]) machine.put([{ channel: 'büro/temp', value: 20 }]);
  const office = await visit(`${page}#/room/barn/barn/${encodeURIComponent('büro/temp')}/${encodeURIComponent('°C')}`, 'Dates and download');
  await office.until('document.querySelectorAll(".says tbody tr").length === 2');
  assert.deepEqual(channelsIn(await downloadedOnce(office, csv => channelsIn(csv).length >= 2)), ['büro/temp', 'büro/temp']);
  assert.doesNotMatch(await office.text(), /may lack/);
});

await check('a download is complete if a reading arrives during it, and incomplete if the rule omits a listed sensor', async () => {
  /** What the page shows after a download in which the first `count` answers about the room lack one sensor. */
  const textAfterOmitting = async (count, later = 'answer') => {
    const tab = await visit(roomAt(page, 'barn', 'barn'), 'Dates and download');
    await tab.until('document.querySelector(\'tr[data-key="barn-1:barn/b/temp"]\') !== null');
    await tab.get(`{
      const ask = fetch;
      let left = ${count};
      window.fetch = async (url, options) => {
        const answer = await ask(url, options);
        if (!/history\\?room=/.test(url)) return answer;
        if (left-- <= 0) return ${later};
        const { rows, ...rest } = await answer.json();
        return Response.json({ ...rest, rows: rows.filter(row => row.channel !== 'barn/b/temp') });
      };
    }`);
    assert.deepEqual(channelsIn(await downloaded(tab)), ['barn/a/temp', 'barn/b/temp']);
    await tab.until('!document.body.textContent.includes("Downloading…")');
    return tab.text();
  };
  assert.doesNotMatch(await textAfterOmitting(1), /may lack/);
  assert.match(await textAfterOmitting(Infinity), /does not have the rule of the room/);
  assert.match(await textAfterOmitting(1, 'Promise.reject(new Error("offline"))'), /may lack/);
});

await check('a room whose rule is only in a file of another region is downloaded', async () => {
  const tab = await visit(roomAt(page, 'hub', 'kühlraum'), 'Dates and download');
  const failed = tab.sees('No download').then(text => assert.fail(text));
  assert.deepEqual(channelsIn(await Promise.race([downloaded(tab), failed])), ['kühlraum/a/temp', 'kühlraum/b/temp']);
  await tab.sees('This gateway does not have the rule of the room');
});

await check('an old value has its age, also in the past', async () => {
  const tab = await visit(page, 'answered at');
  await tab.until(`/old \\([3-9] min\\)/.test(${lineOf('barn', 'silent')}.innerText)`);
  const then = await visit(`${roomAt(page, 'barn', 'silent')}?at=${new Date().toISOString()}`, 'There is no current value.');
  assert.match(await then.text(), /°C, old \([3-9] min\)/);
});

await check('a view of the past recovers from a failure that it noticed while it was hidden', async () => {
  const tab = await visit(`${page}#/?at=${new Date().toISOString()}`, 'answered at');
  const hide = isHidden => tab.get(`void Object.defineProperty(document, 'hidden', { value: ${isHidden}, configurable: true })`);
  await tab.send('Network.setBlockedURLs', { urls: ['*/v1/*'] });
  await hide(true);
  await tab.sees('has not answered');
  await hide(false);
  await tab.send('Network.setBlockedURLs', { urls: [] });
  await tab.until('!document.body.innerText.includes("has not answered")');
});

await check('a sensor and a room say that they are unreachable, while their values count', async () => {
  const tab = await visit(`${page}#/sensors`, 'büro/temp');
  const row = gateway => `document.querySelector('tr[data-key="${gateway}:büro/temp"]').innerText`;
  kill(second, 'barn-2');
  await tab.until(`${row('barn-2')}.includes('unreachable')`);
  assert.doesNotMatch(await tab.get(row('barn-1')), /unreachable|gateway/);

  await tab.open(page);
  await tab.sees('1 of 2 sensors unreachable, ');
  assert.match(await tab.get(`${lineOf('hub', 'kühlraum')}.innerText`), /all 2 agree/);
});

await browser.close();
for (const machine of [second, barn, hub]) machine.leave();
