// Takes the picture of the demo that the README shows. Needs chromium.
//   SENSORCTL=target/debug/sensorctl node tools/page/screenshot.mjs src/docs/demo.png

import { Browser } from './browser.mjs';
import { Cluster } from './cluster.mjs';

const [file] = process.argv.slice(2);
if (!file) throw new Error('name the file to write');
const [browser, demo] = [new Browser('chromium'), new Cluster('demo', 0, '--demo')];
try {
  const tab = await browser.tab({ width: 1200, height: 820 });
  await tab.send('Emulation.setScrollbarsHidden', { hidden: true });
  await tab.open(`http://${demo.api}/`);
  await tab.sees('roof rejected');
  await tab.until('document.querySelector("time-chart").spec.past.values.filter(Boolean).length > 80');
  // The alarm rings every three minutes.
  await tab.sees('alarm: too warm', 240e3);
  await tab.sees('rings: too warm');
  await tab.send('Input.dispatchMouseEvent', { type: 'mouseMoved', x: 700, y: 450 });
  await tab.picture(file, false);
} finally {
  await browser.close();
  demo.leave();
}
