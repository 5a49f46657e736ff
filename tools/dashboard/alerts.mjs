// Whether the alert rules fire once for each fault, and not for a restart in turn. See run.

import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';

import { Cluster } from '../page/cluster.mjs';
import { Prometheus, until } from './prometheus.mjs';

/** The rules for lost gateways wait a minute. */
const FIRING_TIMEOUT_MS = 180e3;
const GATEWAYS = ['hub-1', 'hub-2', 'hub-3', 'shop-1', 'kiosk-1'];
const FLEET = `
name = "fleet"

[[defaults.alarm]]
name = "zu wärm"
sensor = "fridge"
above = 5.0
severity = "critical"
${GATEWAYS.map(id => `\n[[nodes]]\nid = "${id}"\nregion = "${id.split('-')[0]}"\n`).join('')}`;
const ALARM = 'SensorctlAlarmRinging critical shop zu wärm';

const folder = mkdtempSync(join(tmpdir(), 'sensorctl-alerts-'));
writeFileSync(join(folder, 'cluster.toml'), FLEET);
const cluster = new Cluster('fleet', 0, '--config', join(folder, 'cluster.toml'));
const prometheus = await Prometheus.of(cluster);

/** @param {import('./prometheus.mjs').Sample} alert */
const describe = ({ metric: { alertname, severity, region, gateway, rule, code } }) =>
  [alertname, severity, region, gateway, rule, code].filter(Boolean).join(' ');

/** The alerts that have fired at any time so far. */
const fired = async () => (await prometheus.query('last_over_time(ALERTS{alertstate="firing"}[1h])')).map(describe).sort();
const firing = async () => (await prometheus.query('ALERTS{alertstate="firing"}')).map(describe).sort();

/**
 * @param {string} what
 * @param {string[]} found
 * @param {string[]} expected
 */
function check(what, found, expected) {
  const isWell = isDeepStrictEqual(found, expected);
  if (!isWell) process.exitCode = 1;
  console.log(`${isWell ? 'ok     ' : 'FAILED '} ${what}${isWell ? '' : `: ${JSON.stringify(found)}`}`);
}

/** Waits until all gateways report health, and no alert is about to fire. Warnings wait for an hour. */
async function untilQuiet() {
  await until('a healthy cluster', async () => {
    const healthy = await prometheus.query('sensorctl_healthy == 1');
    const alerts = await prometheus.query('ALERTS{alertname!="SensorctlWarning"}');
    return healthy.length === GATEWAYS.length && !alerts.length;
  }, FIRING_TIMEOUT_MS);
}

try {
  for (const site of ['shop', 'kiosk']) cluster.run('regions', 'vote', site, 'off');
  cluster.run('put', 'fridge', '4', '--node', 'shop-1');
  cluster.run('wait', 'healthy', '--timeout', '60');
  await untilQuiet();

  for (const gateway of GATEWAYS) cluster.run('restart', '--in-turn', gateway);
  const restarted = Date.now() / 1000;
  await until('a scrape after the restarts', async () => (await prometheus.query(`min(timestamp(up)) > ${restarted}`)).length);
  await untilQuiet();
  check('a restart in turn fires no alert', await fired(), []);

  cluster.run('put', 'fridge', '14', '--node', 'shop-1');
  await until('the alarm at all gateways', async () => (await prometheus.query('sensorctl_cluster_alarm')).length === GATEWAYS.length);
  await until('an alert', async () => (await firing()).length);
  check("a shop's ringing alarm fires one alert", await firing(), [ALARM]);

  cluster.kill('hub-3');
  cluster.run('cluster', 'partition', 'shop');
  await until('two more alerts', async () => (await firing()).length >= 3, FIRING_TIMEOUT_MS);
  const expected = [ALARM, 'SensorctlGatewayLost warning hub hub-3', 'SensorctlRegionDown critical shop'];
  check('a dead voter and a cut-off site fire one alert each', await fired(), expected);

  const waiting = await prometheus.query('ALERTS{alertstate="pending", alertname!="SensorctlWarning"}');
  check('and no other is about to fire', waiting.map(describe), []);
  const atHub = await prometheus.query(`sensorctl_cluster_alarm{instance="${cluster.api}"}`);
  check("the hub keeps the cut-off site's alarm", atHub.map(({ metric }) => metric.region), ['shop']);

  for (const gateway of GATEWAYS.filter(gateway => gateway !== 'hub-3')) cluster.kill(gateway);
  await until('an evaluation without any gateway', async () => (await prometheus.query('ALERTS{alertname="SensorctlNotScraped"}')).length);
  check('a power cut resolves no alarm', await firing(), [ALARM]);
} finally {
  await prometheus.leave();
  rmSync(folder, { recursive: true, force: true });
  cluster.leave();
}
