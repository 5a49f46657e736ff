// Plays faults to the alert rules and the dashboard with `promtool test rules`. It needs no gateway. See run.

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { mkdtempDisposableSync, readFileSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';

const RULES = join(import.meta.dirname, '../../configs/prometheus-alerts.yml');
const { panels } = JSON.parse(readFileSync(join(import.meta.dirname, '../../configs/grafana-dashboard.json'), 'utf8'));

/**
 * Some minutes in which the gateways export the same.
 * @typedef {object} Phase
 * @property {number} minutes
 * @property {Record<string, string[]>} scraped The series of each gateway, besides those that all have. Its name is
 *   `REGION-NUMBER`, or `REGION-NUMBER@CLUSTER`.
 * @property {string[] | null} firing The labels of the alerts that fire at the end of the phase, unless that is open.
 * @property {number} [after] The minutes from which on they do. Before that, those of the previous phase fire.
 * @property {Record<string, Record<string, number>>} [shown] The samples of panels at the end, by their labels.
 */

const LEADER = 'sensorctl_leader{}';
const NEW_VERSION = 'sensorctl_build_info{version="0.4.0"}';
const OLD_VERSION = 'sensorctl_build_info{version="0.3.0"}';
/** @type {(code: string, region: string, gateway?: string) => string} */
const problem = (code, region, gateway = '') => `sensorctl_problem{code="${code}",region="${region}",gateway="${gateway}"}`;
/** @type {(code: string, region?: string, gateway?: string) => string} */
const warning = (code, region = '', gateway = '') => `sensorctl_warning{code="${code}",region="${region}",gateway="${gateway}"}`;
/** @type {(region: string) => string} */
const alarm = region => `sensorctl_cluster_alarm{region="${region}",rule="zu wärm",severity="critical"}`;
/** @type {(region: string) => string} */
const unknown = region => `sensorctl_alarms_unknown{region="${region}"}`;
/** What a gateway of the hub exports while it reaches none of these. @type {(...others: string[]) => string[]} */
const alone = (...others) => [problem('no_majority', 'hub'), ...others.map(other => problem('voter_lost', 'hub', other))];

/** @type {(region: string) => string} */
const ringing = region => `alertname="SensorctlAlarmRinging",region="${region}",rule="zu wärm",severity="critical"`;
/** @type {(gateway: string) => string} */
const lost = gateway => `alertname="SensorctlGatewayLost",region="hub",gateway="${gateway}",severity="warning"`;
/** @type {(region: string) => string} */
const down = region => `alertname="SensorctlRegionDown",region="${region}",severity="critical"`;
const NOT_SCRAPED = 'alertname="SensorctlNotScraped",severity="critical"';
const VERSIONS_DIFFER = 'alertname="SensorctlVersionsDiffer",severity="info"';

/** Three gateways that all export these series, led by the first. @type {(...series: string[]) => Record<string, string[]>} */
const hub = (...series) => ({ 'hub-1': [LEADER, ...series], 'hub-2': series, 'hub-3': series });

/**
 * The samples of one scrape, by series.
 * @param {Record<string, string[]>} scraped
 */
function samples(scraped) {
  return new Map(Object.entries(scraped).flatMap(([name, series]) => {
    const [instance, cluster = ''] = name.split('@');
    /** @param {string} start */
    const count = start => series.filter(one => one.startsWith(start)).length;
    const values = {
      [LEADER]: 0,
      [`sensorctl_rules_number{region="${instance.split('-')[0]}"}`]: 1,
      'sensorctl_healthy{}': count('sensorctl_problem') ? 0 : 1,
      ...(count('sensorctl_alarms_unknown') ? {} : { 'sensorctl_cluster_alarms{}': count('sensorctl_cluster_alarm') }),
      ...Object.fromEntries(series.map(one => [one, 1])),
    };
    const target = `{job="sensorctl",instance="${instance}",cluster="${cluster}",`;
    return Object.entries(values).map(([one, value]) => [one.replace('{', target).replaceAll(/\w+="",?/g, ''), value]);
  }));
}

/**
 * Tests the alerts in each minute of the phases.
 * @param {string} name
 * @param {Phase[]} phases
 */
function play(name, phases) {
  const scrapes = phases.flatMap(({ minutes, scraped }) => Array(minutes).fill(samples(scraped)));
  const inputs = [...new Set(scrapes.flatMap(scrape => [...scrape.keys()]))].map(series => {
    const values = scrapes.map((scrape, minute) => scrape.get(series) ?? (scrapes[minute - 1]?.has(series) ? 'stale' : '_'));
    return { series, values: values.join(' ') };
  });

  const checks = [];
  let minute = 0;
  for (const [index, { minutes, firing, after = 0, shown = {} }] of phases.entries()) {
    for (let passed = 0; passed < minutes; passed++, minute++) {
      const expected = passed < after ? phases[index - 1]?.firing ?? [] : firing;
      if (!expected) continue;
      const alerts = expected.map(labels => ({ labels: `ALERTS{alertstate="firing",${labels}}`, value: 1 }));
      checks.push({ expr: 'ALERTS{alertstate="firing"}', eval_time: `${minute}m`, exp_samples: alerts });
    }
    for (const [title, values] of Object.entries(shown)) {
      const expr = panels.find(panel => panel.title === title).targets[0].expr.replaceAll('$job', 'sensorctl');
      const rows = Object.entries(values).map(([labels, value]) => ({ labels: `{${labels}}`, value }));
      checks.push({ expr, eval_time: `${minute - 1}m`, exp_samples: rows });
    }
  }

  test(name, () => {
    const folder = mkdtempDisposableSync(join(tmpdir(), 'sensorctl-rules-'));
    const file = join(folder.path, 'test.yml');
    const tests = [{ interval: '1m', input_series: inputs, promql_expr_test: checks }];
    writeFileSync(file, JSON.stringify({ rule_files: [RULES], evaluation_interval: '1m', tests }));
    const { status, stdout, stderr } = spawnSync('promtool', ['test', 'rules', file], { encoding: 'utf8' });
    folder.remove();
    assert.equal(status, 0, stdout + stderr);
  });
}

play('a dead gateway fires one alert, and resolves no alarm', [
  { minutes: 2, scraped: hub(alarm('hub')), firing: [ringing('hub')] },
  {
    minutes: 7,
    scraped: { 'hub-2': [LEADER, alarm('hub'), problem('voter_lost', 'hub', 'hub-1')], 'hub-3': [alarm('hub')] },
    firing: [ringing('hub'), lost('hub-1')],
    after: 1,
  },
  { minutes: 2, scraped: hub(), firing: [] },
]);

for (const [name, role] of [['gateway', []], ['leader', [LEADER]]]) {
  const majority = [problem('voter_lost', 'hub', 'hub-3')];
  const own = [problem('source_failing', 'hub', 'hub-3'), warning('disk_slow', 'hub', 'hub-3'), alarm('hub')];
  play(`a cut-off ${name} is named, and neither its problems nor its alarms count`, [
    { minutes: 2, scraped: hub(), firing: [] },
    {
      minutes: 65,
      scraped: { 'hub-1': [LEADER, ...majority], 'hub-2': majority, 'hub-3': [...role, ...alone('hub-1', 'hub-2'), ...own] },
      firing: [lost('hub-3')],
      after: 1,
      shown: {
        Cluster: { '': 0 },
        'Ringing alarms': { '': 0 },
        Problems: { 'code="voter_lost",region="hub",gateway="hub-3"': 1 },
        Warnings: {},
        'Alarms by region': {},
      },
    },
    { minutes: 2, scraped: hub(alarm('hub')), firing: [ringing('hub')], shown: { 'Ringing alarms': { '': 1 } } },
  ]);
}

play('a suspected gateway fires nothing, and so fails no `load`', [
  { minutes: 3, scraped: hub(problem('gateway_suspect', 'hub', 'hub-3')), firing: [] },
]);

play('an ignored gateway that the others do not miss is named too', [{
  minutes: 7,
  scraped: { ...hub(), 'hub-3': alone('hub-1', 'hub-2') },
  firing: ['alertname="SensorctlGatewayIgnored",instance="hub-3",region="hub",severity="warning"'],
  after: 5,
}]);

for (const [name, others] of [
  ['that is scraped alone', {}],
  ['whose last gateway still leads', { 'hub-3': [LEADER, ...alone('hub-1', 'hub-2')] }],
  ['beside the leader of another region', { 'shop-1': [LEADER] }],
  ['beside a region of its name in another cluster', { 'hub-9@other': [LEADER] }],
]) {
  play(`a region without a majority fires, ${name}`, [{
    minutes: 7,
    scraped: { 'hub-3': alone('hub-1', 'hub-2'), ...others },
    firing: [down('hub')],
    after: 1,
  }]);
}

play('the hub is believed while a shop has lost its majority', [
  { minutes: 2, scraped: hub(alarm('shop')), firing: [ringing('shop')] },
  { minutes: 7, scraped: hub(alarm('shop'), problem('no_majority', 'shop')), firing: [ringing('shop'), down('shop')], after: 1 },
]);

for (const series of [[], [alarm('hub')]]) {
  const firing = series.map(() => ringing('hub'));
  const starting = [...alone('hub-1', 'hub-2'), unknown('hub')];
  play(`a restart in turn changes none of ${series.length} alerts`, [
    { minutes: 2, scraped: hub(...series), firing },
    ...['hub-1', 'hub-2', 'hub-3'].flatMap(gateway => [
      { minutes: 1, scraped: { ...hub(...series), [gateway]: starting }, firing },
      { minutes: 1, scraped: hub(...series), firing },
    ]),
  ]);
}

play('after a power cut, an alarm goes on until its region is evaluated', [
  { minutes: 2, scraped: hub(alarm('hub')), firing: [ringing('hub')] },
  { minutes: 20, scraped: {}, firing: [ringing('hub'), NOT_SCRAPED], after: 2 },
  { minutes: 1, scraped: { 'hub-3': [...alone(), unknown('hub')] }, firing: [ringing('hub')], shown: { 'Ringing alarms': {} } },
  { minutes: 1, scraped: hub(unknown('hub')), firing: [ringing('hub')] },
  { minutes: 1, scraped: hub(alarm('hub')), firing: [ringing('hub')] },
  { minutes: 1, scraped: { ...hub(), 'hub-3': [unknown('hub')] }, firing: [] },
  { minutes: 2, scraped: {}, firing: [] },
]);

play('an unknown region keeps only its own alarms, until it is closed', [
  { minutes: 2, scraped: hub(alarm('hub'), alarm('shop')), firing: [ringing('hub'), ringing('shop')] },
  { minutes: 1, scraped: hub(unknown('shop')), firing: [ringing('shop')] },
  { minutes: 1, scraped: { ...hub(unknown('shop')), 'hub-3': alone('hub-1', 'hub-2') }, firing: [ringing('shop')] },
  { minutes: 10, scraped: hub(unknown('shop')), firing: [ringing('shop')] },
  { minutes: 1, scraped: hub(), firing: [] },
  { minutes: 1, scraped: hub(unknown('shop')), firing: [] },
]);

const OTHER = { 'hub-1@other': [LEADER] };
play('the alerts of a retired cluster end after a day, and no other cluster ends them sooner', [
  { minutes: 2, scraped: { ...hub(alarm('hub')), ...OTHER }, firing: [ringing('hub')] },
  // Versions of Prometheus differ in whether a range includes its first moment.
  { minutes: 24 * 60 - 1, scraped: OTHER, firing: [ringing('hub'), NOT_SCRAPED], after: 2 },
  { minutes: 1, scraped: OTHER, firing: null },
  { minutes: 5, scraped: OTHER, firing: [] },
]);

for (const [name, scraped] of [
  ['at a site', hub(warning('versions_differ'))],
  ['among the scraped gateways', { ...hub(OLD_VERSION), 'hub-3': [NEW_VERSION, warning('versions_differ')] }],
]) {
  play(`another version ${name} fires one alert, after a day`, [
    { minutes: 24 * 60 + 2, scraped, firing: [VERSIONS_DIFFER], after: 24 * 60 },
  ]);
}

play('a warning of a site fires once, after an hour', [{
  minutes: 62,
  scraped: hub(warning('disk_slow', 'shop', 'shop-1')),
  firing: ['alertname="SensorctlWarning",code="disk_slow",region="shop",gateway="shop-1",severity="info"'],
  after: 60,
}]);

test('`load` fails for the problems of the alerts about lost regions and gateways', () => {
  const source = readFileSync(join(import.meta.dirname, '../../src/lab/load/result.rs'), 'utf8');
  const ofLoad = /LOSS_CODES[^=]*= \[([^\]]*)\]/.exec(source)[1].match(/(?<=Code::)\w+/g);
  const ofRules = [...readFileSync(RULES, 'utf8').matchAll(/code=~"([^"]*)"/g)].flatMap(([, codes]) => codes.split('|'));
  assert.deepEqual(new Set(ofLoad.map(code => code.toLowerCase())), new Set(ofRules.map(code => code.replaceAll('_', ''))));
});
