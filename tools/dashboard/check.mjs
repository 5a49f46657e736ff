// Whether each panel of the dashboard for Grafana has something to show. See run.

import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { Cluster } from '../page/cluster.mjs';
import { Prometheus, until } from './prometheus.mjs';

/** What is empty as long as all is well. */
const OFTEN_EMPTY = ['Faulty sensors', 'Alarms by region'];
/** What panels with one number say after a gateway is killed, while a sensor of another one lies. */
const NUMBERS = { Cluster: 0, 'Gateways that do not answer': 1, 'Rooms without a reliable value': 0, 'Rejected readings': 1, 'Silent sensors': 1 };
const office = mean => [1, 2].map(probe =>
  `{ kind = "simulated", name = "p${probe}", channel = "office/p${probe}/temp", interval = "1s", mean = ${mean}.0, amplitude = 0.0, noise = 0.01 }`);
/**
 * A room with one sensor, whose quantity has a character that Grafana escapes. And one that differs between the regions,
 * which no tile may count.
 */
const MORE_ROOMS = `
[[defaults.fusion.group]]
name = "dust"
channels = ["dust/pm2.5"]

[[defaults.fusion.group]]
name = "office"
channels = ["office/*/temp"]

[[nodes]]
id = "hamburg-4"
region = "hamburg"
sources = [{ kind = "simulated", channel = "dust/pm2.5", interval = "1s" }, ${office(18)}]

[[nodes]]
id = "porto-4"
region = "porto"
sources = [${office(26)}]
`;

const { panels, templating } = JSON.parse(readFileSync(new URL('../../configs/grafana-dashboard.json', import.meta.url)));
const folder = mkdtempSync(join(tmpdir(), 'sensorctl-dashboard-'));
writeFileSync(join(folder, 'cluster.toml'), readFileSync(new URL('../page/harvest.toml', import.meta.url)) + MORE_ROOMS);
const cluster = new Cluster('harvest', 0, '--config', join(folder, 'cluster.toml'));
let prometheus;

/** The text with the values of the variables in it, as Grafana puts them there. */
const filled = (text, values) => text.replace(/\$(\w+)/g, (_, name) => values[name]);

/** A value of a variable that may have several, which Grafana escapes for a regular expression in a string. */
const escaped = value => value.replace(/[$^*{}[\]+?.()|]/g, '\\\\$&');

/** What the variables are if nobody chooses: everything, or the first value. */
async function variables() {
  const values = {};
  for (const { name, type, query, includeAll, allValue } of templating.list) {
    if (type !== 'query') continue;
    const [, series, label] = /^label_values\((.*), (\w+)\)$/.exec(filled(query.query, values));
    const found = await prometheus.ask(`label/${label}/values`, { 'match[]': series });
    if (!found.length) throw new Error(`the variable ${name} has no values`);
    values[name] = includeAll ? allValue ?? `(${found.join('|')})` : found[0];
    // A panel that is repeated has one value at a time.
    for (const panel of panels.filter(panel => panel.repeat === name)) panel.copies = found.map(value => ({ [name]: escaped(value) }));
  }
  return values;
}

let failed = 0;
try {
  prometheus = await Prometheus.of(cluster);
  await until('an estimate of all gateways', async () => (await prometheus.query('count(count by (instance) (sensorctl_estimate))'))[0]?.value[1] >= prometheus.targets.length);
  await until('the estimate of a room with one sensor', async () => (await prometheus.query('sensorctl_estimate{group="dust"}')).length);
  await until('a contradiction between regions', async () => (await prometheus.query('sensorctl_estimate_ok{group="office", region=""} == 0')).length);
  const values = await variables();
  const shown = panels.flatMap(panel => (panel.copies ?? [{}]).map(one => ({ ...panel, one })));
  cluster.kill('porto-3');
  for (const { title, targets: questions, one } of shown) {
    for (const { expr, legendFormat = '' } of questions ?? []) {
      const look = () => prometheus.query(filled(expr, { ...values, ...one }));
      const number = NUMBERS[title];
      if (number != null) await until(`${title}: ${number}`, async () => Number((await look())[0].value[1]) === number);
      const result = await look();
      const lacking = [...legendFormat.matchAll(/{{(\w+)}}/g)].map(([, label]) => label).filter(label => result.length && !result.some(({ metric }) => metric[label]));
      const isWell = (result.length > 0 || OFTEN_EMPTY.includes(title)) && !lacking.length;
      failed += !isWell;
      console.log(`${isWell ? 'ok     ' : 'FAILED '} ${filled(title, one)}: ${result.length} series${lacking.length ? `, without ${lacking}` : ''}`);
    }
  }
} finally {
  await prometheus?.leave();
  rmSync(folder, { recursive: true, force: true });
  cluster.leave();
}
process.exitCode = failed ? 1 : 0;
