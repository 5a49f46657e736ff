// Closed clusters on this machine, and somebody who uses one from another machine.

import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { createInterface } from 'node:readline';

const PROGRAM = resolve(process.env.SENSORCTL);
const PORT = Number(process.env.PORT ?? 18400);

/** Somebody's account: contexts and clusters are kept in a folder of their own. */
export class User {
  #home = mkdtempSync(join(tmpdir(), 'sensorctl-user-'));
  #env = { PATH: process.env.PATH, HOME: this.#home, SENSORCTL_HOME: this.#home };

  run(...args) {
    return execFileSync(PROGRAM, args, { env: this.#env, encoding: 'utf8', stdio: ['ignore', 'pipe', 'pipe'] }).trim();
  }

  /** Writes readings `{channel, value, …}` in °C. `options` go to `put`. */
  put(readings, ...options) {
    const input = readings.map(reading => JSON.stringify({ unit: '°C', sigma: 0.2, ...reading })).join('\n');
    execFileSync(PROGRAM, ['put', '--lines', ...options], { env: this.#env, input, stdio: ['pipe', 'ignore', 'pipe'] });
  }

  /** Starts a command that goes on, and gives the first line that it prints. */
  async start(...args) {
    const running = spawn(PROGRAM, args, { env: this.#env, stdio: ['ignore', 'pipe', 'ignore'] });
    const [line] = await once(createInterface(running.stdout), 'line');
    return { line, process: running };
  }

  get home() {
    return this.#home;
  }

  leave() {
    rmSync(this.#home, { recursive: true, force: true });
  }
}

/** A machine with one gateway. `command` is `init greenhouse`, or `join` with a token. */
export class Machine extends User {
  constructor(name, place, command, address = '127.0.0.1') {
    super();
    const port = PORT + 200 + place;
    this.run(...command, '--name', name, '--address', address, '--port', String(port));
    this.api = `${address}:${port + 100}`;
  }

  leave() {
    this.run('cluster', 'destroy', '--name', 'greenhouse', '--yes');
    super.leave();
  }
}

export class Cluster extends User {
  #name;

  /** `options` go to `cluster start`. Each cluster of this run needs a `place` of its own. */
  constructor(name, place, ...options) {
    super();
    this.#name = name;
    const port = PORT + 200 * place;
    this.api = `127.0.0.1:${port + 101}`;
    this.run('cluster', 'start', '--name', name, '--base-port', String(port), '--detach', ...options);
  }

  fileOf(gateway) {
    return join(this.home, 'clusters', this.#name, 'nodes', gateway, 'node.toml');
  }

  kill(gateway) {
    this.run('cluster', 'kill', gateway, '--name', this.#name);
  }

  leave() {
    this.run('cluster', 'destroy', '--name', this.#name, '--yes');
    super.leave();
  }
}
