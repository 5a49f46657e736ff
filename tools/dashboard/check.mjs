// Whether each panel of the dashboard for Grafana has something to show. See run.

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { Cluster } from '../page/cluster.mjs';

const TIMEOUT_MS = 60e3;
/** What is empty as long as all is well. */
const OFTEN_EMPTY = ['Faulty sensors'];
/** What panels with one number say after a gateway is killed, while a sensor of another one lies. */
const NUMBERS = { 'Gateways that do not answer': 1, 'Rooms without a reliable value': 0, 'Rejected readings': 1, 'Silent sensors': 1 };
/** A room with one sensor, whose quantity has a character that Grafana escapes. */
const DUST = `
[[defaults.fusion.group]]
name = "dust"
channels = ["dust/pm2.5"]

[[nodes]]
id = "hamburg-4"
region = "hamburg"
sources = [{ kind = "simulated", channel = "dust/pm2.5", interval = "1s" }]
`;

const { panels, templating } = JSON.parse(readFileSync(new URL('../../configs/grafana-dashboard.json', import.meta.url)));
const folder = mkdtempSync(join(tmpdir(), 'sensorctl-prometheus-'));
writeFileSync(join(folder, 'cluster.toml'), readFileSync(new URL('../page/harvest.toml', import.meta.url)) + DUST);
const cluster = new Cluster('harvest', 0, '--config', join(folder, 'cluster.toml'));
const own = `127.0.0.1:${Number(cluster.api.split(':')[1]) + 98}`;

async function ask(path, question) {
  const answer = await fetch(`http://${own}/api/v1/${path}?${new URLSearchParams(question)}`);
  const { status, data, error } = await answer.json();
  if (status !== 'success') throw new Error(`${JSON.stringify(question)}: ${error}`);
  return data;
}

/** Waits until `look` gives something. */
async function until(what, look) {
  const end = Date.now() + TIMEOUT_MS;
  for (;;) {
    const found = await look().catch(() => null);
    if (found) return found;
    if (Date.now() > end) throw new Error(`${what} did not happen`);
    await new Promise(done => setTimeout(done, 250));
  }
}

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
    const found = await ask(`label/${label}/values`, { 'match[]': series });
    if (!found.length) throw new Error(`the variable ${name} has no values`);
    values[name] = includeAll ? allValue ?? `(${found.join('|')})` : found[0];
    // A panel that is repeated has one value at a time.
    for (const panel of panels.filter(panel => panel.repeat === name)) panel.copies = found.map(value => ({ [name]: escaped(value) }));
  }
  return values;
}

let failed = 0;
const targets = (await (await fetch(`http://${cluster.api}/v1/overview`)).json()).gateways.map(gateway => gateway.api);
writeFileSync(join(folder, 'prometheus.yml'), JSON.stringify({
  global: { scrape_interval: '1s' }, scrape_configs: [{ job_name: 'sensorctl', static_configs: [{ targets }] }],
}));
const prometheus = spawn(process.env.PROMETHEUS, [`--config.file=${folder}/prometheus.yml`, `--storage.tsdb.path=${folder}/data`, `--web.listen-address=${own}`],
  { stdio: 'ignore' });
try {
  await until('an estimate of all gateways', async () => (await ask('query', { query: 'count(count by (instance) (sensorctl_estimate))' })).result[0]?.value[1] >= targets.length);
  await until('the estimate of a room with one sensor', async () => (await ask('query', { query: 'sensorctl_estimate{group="dust"}' })).result.length);
  const values = await variables();
  const shown = panels.flatMap(panel => (panel.copies ?? [{}]).map(one => ({ ...panel, one })));
  cluster.kill('porto-3');
  for (const { title, targets: questions, one } of shown) {
    for (const { expr, legendFormat = '' } of questions ?? []) {
      const look = async () => (await ask('query', { query: filled(expr, { ...values, ...one }) })).result;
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
  const ended = once(prometheus, 'exit');
  prometheus.kill();
  await ended;
  rmSync(folder, { recursive: true, force: true });
  cluster.leave();
}
process.exitCode = failed ? 1 : 0;
