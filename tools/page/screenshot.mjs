// Takes the pictures that the README shows, demo.png and gateways.png. Needs chromium.
//   SENSORCTL=target/debug/sensorctl node tools/page/screenshot.mjs src/docs

import { join } from 'node:path';
import { Browser } from './browser.mjs';
import { Cluster } from './cluster.mjs';

const [folder] = process.argv.slice(2);
if (!folder) throw new Error('name the folder to write to');

/**
 * Starts a cluster, and takes a picture of its page once `prepare` has ended.
 * @param {string} name
 * @param {string[]} options
 * @param {(tab: any, cluster: Cluster) => Promise<void>} prepare
 */
async function picture(name, options, prepare) {
  const [browser, cluster] = [new Browser('chromium'), new Cluster('demo', 0, ...options)];
  try {
    const tab = await browser.tab({ width: 1200, height: 820 });
    await tab.send('Emulation.setScrollbarsHidden', { hidden: true });
    await prepare(tab, cluster);
    await tab.picture(join(folder, name), false);
  } finally {
    await browser.close();
    cluster.leave();
  }
}

await picture('gateways.png', ['--regions', '3', '--open'], async (tab, cluster) => {
  await tab.open(`http://${cluster.api}/#/gateways/gw-2`);
  await tab.sees('global checkpoint 6', 120e3);
  await tab.sees('Send a test entry');
  await tab.click('Send a test entry');
  await tab.sees('The test entry reached 8 gateways.');
  await tab.click('Dismiss');
});

await picture('demo.png', ['--demo'], async (tab, cluster) => {
  await tab.open(`http://${cluster.api}/`);
  await tab.sees('roof rejected');
  await tab.until('document.querySelector("time-chart").spec.past.values.filter(Boolean).length > 80');
  // The alarm rings every three minutes.
  await tab.sees('alarm: too warm', 240e3);
  await tab.sees('too warm: ');
  await tab.send('Input.dispatchMouseEvent', { type: 'mouseMoved', x: 700, y: 450 });
});
