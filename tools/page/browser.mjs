// A browser without a window, driven through a pipe by the Chrome DevTools Protocol.

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

const TIMEOUT_MS = 60000;

export class Browser {
  #process; #home; #next = 0; #waiting = new Map(); #heard = new Set(); #contexts = [];

  /** `host` is the only one that it may reach. `launcher` is a command that runs it, as in another network namespace. */
  constructor(program, { host = '127.0.0.1', launcher = [] } = {}) {
    this.#home = mkdtempSync(join(tmpdir(), 'sensorctl-page-'));
    const options = ['--headless', '--no-sandbox', '--disable-gpu', '--disable-dev-shm-usage', '--remote-debugging-pipe', '--disable-background-networking',
      '--disable-component-update', '--no-first-run', `--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE ${host}`,
      '--ignore-certificate-errors', `--user-data-dir=${this.#home}`, 'about:blank'];
    const [command, ...args] = [...launcher, program, ...options];
    this.#process = spawn(command, args, { stdio: ['ignore', 'ignore', 'ignore', 'pipe', 'pipe'] });
    let rest = '';
    this.#process.stdio[4].setEncoding('utf8').on('data', text => {
      const messages = (rest + text).split('\0');
      rest = messages.pop();
      messages.forEach(message => this.#hear(JSON.parse(message)));
    });
  }

  #hear(message) {
    const done = this.#waiting.get(message.id);
    this.#waiting.delete(message.id);
    if (done) message.error ? done.reject(new Error(message.error.message)) : done.resolve(message.result);
    else this.#heard.forEach(hear => hear(message));
  }

  send(method, params = {}, sessionId) {
    const id = ++this.#next;
    this.#process.stdio[3].write(`${JSON.stringify({ id, method, params, sessionId })}\0`);
    return new Promise((resolve, reject) => this.#waiting.set(id, { resolve, reject }));
  }

  /** A new tab that shares no cookies with others. */
  async tab({ width = 1280, height = 900, dark = false } = {}) {
    const { browserContextId } = await this.send('Target.createBrowserContext');
    this.#contexts.push(browserContextId);
    const { targetId } = await this.send('Target.createTarget', { url: 'about:blank', browserContextId });
    const { sessionId } = await this.send('Target.attachToTarget', { targetId, flatten: true });
    const tab = new Tab((method, params) => this.send(method, params, sessionId));
    this.#heard.add(message => message.sessionId === sessionId && tab.hear(message));
    await Promise.all(['Page', 'Runtime', 'Log', 'Network'].map(part => tab.send(`${part}.enable`)));
    await tab.resize(width, height);
    await tab.setDark(dark);
    return tab;
  }

  /** Open pages go on asking their gateway, which takes processor time. */
  async closeTabs() {
    for (const browserContextId of this.#contexts.splice(0)) await this.send('Target.disposeBrowserContext', { browserContextId });
  }

  async close() {
    const ended = once(this.#process, 'exit');
    await this.send('Browser.close');
    await ended;
    rmSync(this.#home, { recursive: true, force: true, maxRetries: 5 });
  }
}

class Tab {
  /** What the page complained about, and the addresses that it asked. */
  errors = []; asked = [];
  /** The questions that it has put, and the answer to the next ones. */
  questions = []; accepts = true;

  constructor(send) {
    this.send = send;
  }

  hear({ method, params }) {
    if (method === 'Runtime.exceptionThrown') this.errors.push(params.exceptionDetails.exception?.description ?? params.exceptionDetails.text);
    if (method === 'Log.entryAdded' && params.entry.level === 'error') this.errors.push(`${params.entry.text} ${params.entry.url ?? ''}`);
    if (method === 'Page.javascriptDialogOpening') {
      this.questions.push(params.message);
      this.send('Page.handleJavaScriptDialog', { accept: this.accepts });
    }
    if (method === 'Network.requestWillBeSent') this.asked.push(params.request.url);
  }

  resize(width, height) {
    return this.send('Emulation.setDeviceMetricsOverride', { width, height, deviceScaleFactor: 1, mobile: width < 700 });
  }

  setDark(dark) {
    return this.send('Emulation.setEmulatedMedia', { features: [{ name: 'prefers-color-scheme', value: dark ? 'dark' : 'light' }] });
  }

  /** Waits until an expression is truthy on the page, and gives its value. */
  async until(expression, ms = TIMEOUT_MS) {
    for (const end = Date.now() + ms; Date.now() < end; await this.pause()) {
      const value = await this.get(expression).catch(() => null);
      if (value) return value;
    }
    throw new Error(`never true: ${expression}\n${this.errors.join('\n')}\n${await this.text()}`);
  }

  /** Sets fields, by their names. */
  async fill(values) {
    for (const [name, value] of Object.entries(values)) {
      await this.until(`Object.assign(document.querySelector('[name="${name}"]'), { value: ${JSON.stringify(value)} }).dispatchEvent(new Event('input', { bubbles: true }))`);
    }
  }

  /** Clicks the button or link with this text, in the entry with this key if one is given. */
  click(text, key) {
    const within = key ? `[data-key="${key}"] ` : '';
    return this.until(`[...document.querySelectorAll('${within}:is(button:enabled, a, summary)')].find(one => one.textContent === ${JSON.stringify(text)}).click() ?? true`);
  }

  open(url) {
    return this.send('Page.navigate', { url });
  }

  /** What an expression gives on the page. */
  async get(expression) {
    const { result, exceptionDetails } = await this.send('Runtime.evaluate', { expression, returnByValue: true, awaitPromise: true });
    if (exceptionDetails) throw new Error(`${expression}: ${exceptionDetails.exception?.description ?? exceptionDetails.text}`);
    return result.value;
  }

  /** Presses a key such as `j`, `Enter` or `Escape`. */
  async press(key) {
    const text = { Enter: '\r' }[key] ?? (key.length === 1 ? key : undefined);
    const event = { key, text, windowsVirtualKeyCode: { Enter: 13, Escape: 27, Tab: 9, ' ': 32, ArrowLeft: 37, ArrowRight: 39 }[key] };
    await this.send('Input.dispatchKeyEvent', { type: text ? 'keyDown' : 'rawKeyDown', ...event });
    await this.send('Input.dispatchKeyEvent', { type: 'keyUp', ...event });
  }

  text() {
    return this.get('document.body.innerText');
  }

  title() {
    return this.get('document.title');
  }

  pause() {
    return new Promise(done => setTimeout(done, 50));
  }

  /** Waits until the page shows this text. */
  async sees(text, ms = TIMEOUT_MS) {
    const end = Date.now() + ms;
    let shown;
    do {
      shown = await this.text().catch(() => '');
      if (shown.includes(text)) return shown;
      await this.pause();
    } while (Date.now() < end);
    throw new Error(`the page never showed ${JSON.stringify(text)}, but:\n${shown}`);
  }

  async picture(file, isWholePage = true) {
    const { data } = await this.send('Page.captureScreenshot', { captureBeyondViewport: isWholePage });
    writeFileSync(file, Buffer.from(data, 'base64'));
  }
}
