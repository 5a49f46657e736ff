// A Prometheus on this machine that scrapes gateways, with the shipped alert rules.

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';

const RULES = join(import.meta.dirname, '../../configs/prometheus-alerts.yml');

/** @typedef {{ metric: Record<string, string>, value: [number, string] }} Sample */

/**
 * Waits until `look` gives something.
 * @param {string} what
 * @param {() => Promise<unknown>} look
 */
export async function until(what, look, timeoutMs = 60e3) {
  const end = Date.now() + timeoutMs;
  for (;;) {
    const found = await look().catch(() => null);
    if (found) return found;
    if (Date.now() > end) throw new Error(`${what} did not happen`);
    await sleep(250);
  }
}

export class Prometheus {
  #folder = mkdtempSync(join(tmpdir(), 'sensorctl-prometheus-'));
  #address;
  #process;
  #ended;

  /**
   * Scrapes all gateways of a cluster. It listens on a port of that cluster's range.
   * @param {{ api: string }} cluster
   */
  static async of({ api }) {
    const answer = await fetch(`http://${api}/v1/overview`);
    const { gateways } = /** @type {{ gateways: { api: string }[] }} */ (await answer.json());
    return new Prometheus(Number(api.split(':')[1]) + 98, gateways.map(gateway => gateway.api));
  }

  /**
   * @param {number} port
   * @param {string[]} targets
   */
  constructor(port, targets) {
    this.#address = `127.0.0.1:${port}`;
    this.targets = targets;

    const file = join(this.#folder, 'prometheus.yml');
    writeFileSync(file, JSON.stringify({
      global: { scrape_interval: '2s', evaluation_interval: '2s' },
      rule_files: [RULES],
      scrape_configs: [{ job_name: 'sensorctl', static_configs: [{ targets: this.targets }] }],
    }));
    const options = [`--config.file=${file}`, `--storage.tsdb.path=${this.#folder}/data`, `--web.listen-address=${this.#address}`];
    this.#process = spawn(process.env.PROMETHEUS ?? 'prometheus', [...options, '--log.level=error'], { stdio: ['ignore', 'ignore', 'inherit'] });
    this.#ended = once(this.#process, 'exit');
  }

  /**
   * @param {string} path
   * @param {Record<string, string>} question
   */
  async ask(path, question) {
    const answer = await fetch(`http://${this.#address}/api/v1/${path}?${new URLSearchParams(question)}`);
    const { status, data, error } = await answer.json();
    if (status !== 'success') throw new Error(`${JSON.stringify(question)}: ${error}`);
    return data;
  }

  /**
   * @param {string} query
   * @returns {Promise<Sample[]>}
   */
  async query(query) {
    return (await this.ask('query', { query })).result;
  }

  async leave() {
    this.#process.kill();
    await this.#ended;
    rmSync(this.#folder, { recursive: true, force: true });
  }
}
