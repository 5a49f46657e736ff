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
