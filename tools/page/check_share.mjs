// A link from `web --share`, opened in another network namespace. See run.

import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { browser, check, startBrowser, visit } from './check_steps.mjs';
import { Machine } from './cluster.mjs';

const [GATEWAY, PHONE] = ['10.231.0.1', '10.231.0.2'];

function skip(why) {
  console.log(`SKIPPED: a link in another network namespace needs ${why}`);
  process.exit();
}

if (!process.env.OWN_NETWORK) skip('unshare --net');
try {
  execFileSync('ip', ['link', 'add', 'gateway', 'type', 'veth', 'peer', 'name', 'phone']);
} catch {
  skip('veth devices');
}

// The namespace lasts until this script ends, which closes the input of `cat`.
const holder = spawn('unshare', ['--net', 'sh', '-c', 'echo; exec cat']);
await once(holder.stdout, 'data');
const launcher = ['nsenter', '--net', '--target', String(holder.pid)];
execFileSync('sh', ['-ec', `ip link set phone netns ${holder.pid}; ip address add ${GATEWAY}/30 dev gateway; ip link set gateway up`]);
// An IPv6 address would come later, and Chromium would then abort its requests.
execFileSync(launcher[0], [...launcher.slice(1), 'sh', '-ec', `ip link set phone addrgenmode none; ip address add ${PHONE}/30 dev phone; ip link set phone up`]);

const machine = new Machine('gw-1', 1, ['init', 'greenhouse'], GATEWAY);
const file = join(machine.home, 'clusters/greenhouse/nodes/gw-1/node.toml');
writeFileSync(file, readFileSync(file, 'utf8').replace(/^api = "127\.0\.0\.1:/m, 'api = "0.0.0.0:'));
machine.run('cluster', 'restart', 'gw-1');
startBrowser({ host: GATEWAY, launcher });

await check('a link lets in a browser on another machine, until it is removed', async () => {
  machine.put([{ channel: 'attic/temp', value: 21.5 }]);
  const link = machine.run('web', '--share');
  assert.equal(new URL(link).hostname, GATEWAY);

  const stranger = await visit(new URL('/', link).href, 'This cluster is closed.');
  const phone = await visit(link, '21.5', { width: 390 });
  await stranger.open(link);
  await stranger.sees('This link does not work.');

  machine.run('token', 'rm', 'browser-1');
  assert.doesNotMatch(await phone.sees('This cluster is closed.'), /21\.5/);
});

await browser.close();
machine.leave();
holder.stdin.end();
