// What the checks share. Each of their scripts has one browser, and may be given a folder for pictures.

/* global document, NodeFilter, Range -- some functions run on the page */

import assert from 'node:assert/strict';
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';

import { Browser } from './browser.mjs';

export const folder = process.argv[2];
export const AXE = { withAxe: true };
const SIZES = [[390, false], [390, true], [1280, true], [1280, false]];

export let browser;

export function startBrowser(options) {
  browser = new Browser('chromium', options);
}

export async function check(name, what) {
  const began = Date.now();
  try {
    await what();
    console.log(`ok      ${name} (${Math.round((Date.now() - began) / 1000)} s)`);
  } catch (error) {
    process.exitCode = 1;
    console.log(`FAILED  ${name}\n${error.stack}`);
  }
  await browser.closeTabs();
}

/** Runs on the page: the words of ordinary length that are split over two lines. */
function brokenWords() {
  const [walker, range, found] = [document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT), new Range(), []];
  while (walker.nextNode()) {
    for (const { 0: word, index } of walker.currentNode.data.matchAll(/\b[a-z]{2,14}\b/gi)) {
      range.setStart(walker.currentNode, index);
      range.setEnd(walker.currentNode, index + word.length);
      if (new Set([...range.getClientRects()].map(box => box.top)).size > 1) found.push(word);
    }
  }
  return found;
}

const axe = existsSync(process.env.AXE) && readFileSync(process.env.AXE, 'utf8');

/** Checks what a tab shows in all sizes and themes. */
export async function inspect(name, tab, { withAxe = false } = {}) {
  if (axe && withAxe && !(await tab.get('"axe" in window'))) await tab.get(axe);
  for (const [width, dark] of SIZES) {
    await tab.resize(width, 900);
    await tab.setDark(dark);
    await tab.until(`dispatchEvent(new Event('resize')) && document.documentElement.scrollWidth <= ${width}`);
    await tab.until('[...document.querySelectorAll("time-chart")].every(chart => chart.querySelector("canvas"))');
    if (folder) await tab.picture(join(folder, `${name}-${width}-${dark ? 'dark' : 'light'}.png`));
    if (!dark) assert.deepEqual(await tab.get(`(${brokenWords})()`), [], `${name}, ${width} wide`);
    if (axe && withAxe && width > 390) {
      const run = dark ? 'axe.run({ runOnly: ["color-contrast", "link-in-text-block"] })' : 'axe.run()';
      assert.deepEqual(await tab.get(`${run}.then(({ violations }) => violations.map(one => one.help + one.nodes.slice(0, 3).map(node => node.html)))`), [], name);
    }
  }
}

export async function look(name, url, text, options) {
  const tab = await browser.tab();
  await tab.open(url);
  await tab.sees(text);
  await inspect(name, tab, options);
  assert.deepEqual(tab.errors, []);
  const foreign = tab.asked.filter(asked => !asked.startsWith(new URL('/', url).href) && !asked.startsWith('data:'));
  assert.deepEqual(foreign, [], 'it asks nobody else');
  return tab;
}

/** Enters a token after a change was refused. */
export async function authorize(tab, cluster, failure = 'Not saved') {
  await tab.sees(`${failure}. It needs a token`);
  await tab.fill({ token: cluster.run('token', 'admin') });
  await tab.click('Try again');
}

/** A new tab with this address, once it shows this text. */
export async function visit(url, text, size) {
  const tab = await browser.tab(size);
  await tab.open(url);
  await tab.sees(text);
  return tab;
}

/** The file that *Download CSV* saves. */
export const downloaded = tab => tab.get(`new Promise(done => {
  HTMLAnchorElement.prototype.click = () => {};
  URL.createObjectURL = blob => blob.text().then(done);
  document.querySelector('[data-download]').dispatchEvent(new Event('click', { bubbles: true }));
})`);

/** Downloads until the file has what was just written: a reading reaches the history of other gateways a second later. */
export async function downloadedOnce(tab, hasAll) {
  const end = Date.now() + 10e3;
  let csv = await downloaded(tab);
  while (!hasAll(csv) && Date.now() < end) {
    await tab.pause();
    csv = await downloaded(tab);
  }
  return csv;
}

/** Waits until a condition outside the browser holds. */
export async function eventually(isTrue) {
  for (const end = Date.now() + 90e3; !(await isTrue()); await new Promise(done => setTimeout(done, 200))) {
    assert.ok(Date.now() < end, `never true: ${isTrue}`);
  }
}

/** The titles in the list of what needs somebody. */
export const needsOf = tab => tab.get('[...document.querySelectorAll(".needs b")].map(title => title.textContent)');

export const roomAt = (base, region, group) => `${base}#/room/${region}/${encodeURIComponent(group)}/temp/${encodeURIComponent('°C')}`;

/** An expression for the line of a room on the first screen. */
export const lineOf = (region, group) => `document.querySelector('.room[href^="#/room/${region}/${encodeURIComponent(group)}/"]')`;
