// The lists and fields of forms, the time bar and the search. See run.

/* global document -- some functions run on the page */

import assert from 'node:assert/strict';

import { AXE, authorize, browser, check, eventually, inspect, roomAt, startBrowser, visit } from './check_steps.mjs';
import { Cluster } from './cluster.mjs';

startBrowser();
const shops = new Cluster('shops', 0, '--config', new URL('shops.toml', import.meta.url).pathname);
const page = `http://${shops.api}/`;

for (const region of ['north', 'south', 'east']) {
  shops.put([{ channel: 'freezer/0/temp', value: -20 }, { channel: 'freezer/0/humidity', value: 70, unit: '%' }], '--node', `${region}-1`);
}
for (const gateway of ['north-1', 'north-2']) shops.put([{ channel: 'temp', value: 20 }, { channel: 'küche/temp', value: 5 }], '--node', gateway);
await eventually(async () => (await (await fetch(`${page}v1/overview`)).json()).rooms.length === 8);

const valueOf = (tab, name) => tab.get(`document.querySelector('[name=${name}]').value`);
const savedRule = async name => (await (await fetch(`${page}v1/rules/effective`)).json()).alarms.find(({ keys }) => keys.name === name).keys;

async function redrawn(tab) {
  const footer = await tab.get('foot.textContent');
  await tab.until(`foot.textContent !== ${JSON.stringify(footer)}`);
}

/** Runs on the page: for each kind of alarm, chooses the first options of each list in every order. Gives what was shown and would be saved. */
function allChoices() {
  const list = name => document.querySelector(`.editor select[name=${name}]`);
  const optionsOf = name => [...(list(name)?.options ?? [])].map(({ value }) => value);
  const lists = () => [...document.querySelectorAll('.editor select')];
  const found = [];
  const choose = (name, value) => {
    Object.assign(list(name), { value }).dispatchEvent(new Event('input', { bubbles: true }));
    const { keys } = JSON.parse(document.querySelector('.editor .primary').dataset.action).body;
    found.push({ name, value, keys, shown: Object.fromEntries(lists().map(one => [one.name, one.value])) });
  };

  for (const kind of optionsOf('kind')) {
    choose('kind', kind);
    for (const { name } of lists().slice(1)) {
      const options = optionsOf(name).slice(0, kind === 'group' ? 4 : 3);
      for (const value of options.flatMap(first => options.flatMap(second => [first, second]))) {
        // A sensor of another region is offered only while it is chosen.
        if (optionsOf(name).includes(value)) choose(name, value);
      }
    }
  }
  return found;
}

await check('each list of the alarm form shows what is saved, whatever was chosen before', async () => {
  const tab = await visit(`${page}#/new-alarm`, 'Ring when');
  const choices = await tab.get(`(${allChoices})()`);
  assert.equal(new Set(choices.map(({ name }) => name)).size, 8);
  for (const { name, value, keys, shown } of choices) {
    const saved = { ...keys, kind: shown.kind, in: keys.regions?.[0], severity: keys.severity ?? 'warning' };
    assert.equal(shown[name], value);
    assert.deepEqual(shown, Object.fromEntries(Object.keys(shown).map(list => [list, saved[list] ?? ''])), `after ${name} = ${value}`);
  }

  await tab.fill({ kind: 'group', in: '', group: 'north' });
  await tab.fill({ group: 'freezer', name: 'feucht', above: '70' });
  await tab.until('!document.querySelector(".editor .primary").disabled');
  const shown = await Promise.all(['group', 'quantity', 'in', 'unit', 'for'].map(name => valueOf(tab, name)));
  await tab.click('Save');
  await authorize(tab, shops);
  await tab.sees('Saved “feucht”');
  const saved = await savedRule('feucht');
  assert.deepEqual([saved.group, saved.quantity, saved.regions?.[0] ?? '', saved.unit, saved.for], shown);
});

await check('a redraw keeps what was typed or chosen, and an open list', async () => {
  const tab = await visit(`${page}#/new-alarm`, 'Ring when');
  await tab.fill({ group: 'freezer', quantity: 'humidity' });
  await tab.get('document.querySelector("[name=above]").focus()');
  for (const key of ['1', '3', 'ArrowLeft']) await tab.press(key);
  await redrawn(tab);
  await tab.press('2');
  assert.deepEqual([await valueOf(tab, 'above'), await valueOf(tab, 'quantity')], ['123', 'humidity']);

  await tab.get('document.querySelector("[name=group]").focus()');
  await tab.press(' ');
  await tab.until('document.querySelector("[name=group]:open") !== null');
  await redrawn(tab);
  assert.ok(await tab.get('document.querySelector("[name=group]").matches(":open")'));
});

await check('an alarm for an offline sensor begins without a delay, and errors and questions use the words of the page', async () => {
  const tab = await visit(`${page}#/new-alarm/group/freezer/temp/-12//1m/south`, 'Ring when');
  assert.equal(await valueOf(tab, 'name'), 'freezer temp too high in south');
  await tab.fill({ in: '' });
  assert.equal(await valueOf(tab, 'name'), 'freezer temp too high');

  await tab.fill({ kind: 'silent' });
  await tab.sees("The delay counts from a sensor's last reading.");
  assert.equal(await valueOf(tab, 'for'), '');
  await inspect('offline-form', tab, AXE);
  await tab.fill({ kind: 'group' });
  assert.equal(await valueOf(tab, 'for'), '1m');
  await tab.fill({ for: '5m', kind: 'silent' });
  assert.equal(await valueOf(tab, 'for'), '5m');

  await tab.fill({ kind: 'group', in: 'south', name: 'warm?', until: '0' });
  await tab.click('Save');
  await authorize(tab, shops);
  await tab.sees('Not saved: “Clears at” is 0');
  await tab.fill({ until: '' });
  await tab.click('Save');
  await tab.sees('Saved “warm?”');

  await tab.open(roomAt(page, 'south', 'freezer'));
  await tab.sees('The alarm “warm?” rings');
  const offered = await tab.get('[...document.querySelectorAll(".menu select")].map(list => [list.value, ...[...list.options].map(({ value }) => value)].join())');
  assert.deepEqual([...new Set(offered)], ['south,,south']);

  await tab.click('Alarms');
  await tab.click('1 hour', 'warm?,south');
  await tab.sees('warm?, Laden Süd');
  await tab.click('Delete', 'warm?,south');
  await tab.sees('Deleted “warm?” in Laden Süd.');
  await tab.open(`${page}#/gateway/south-1`);
  await tab.sees('Region Laden Süd,');
});

await check('the time bar keeps its length and place while it is dragged, and hides no focused field', async () => {
  for (const width of [390, 1280]) {
    const tab = await visit(`${roomAt(page, 'north', 'freezer')}?span=15m`, 'Try a limit on this history', { width, height: 700 });
    const box = () => tab.get('{ const { x, y, width, height } = document.getElementById("when").getBoundingClientRect(); ({ x, y, width, height }) }');
    const before = await box();
    assert.ok(before.width > 300);

    for (const name of ['above', 'delay', 'until']) {
      // The field is on the screen, behind the bar.
      await tab.get(`{ const field = document.getElementById('limit-${name}'); scrollBy(0, field.getBoundingClientRect().bottom - innerHeight + 5); field.focus(); }`);
      await tab.until('document.activeElement.getBoundingClientRect().bottom <= document.getElementById("time").getBoundingClientRect().top', 5000);
    }

    const mouse = (type, distance) =>
      tab.send('Input.dispatchMouseEvent', { type, x: before.x + before.width - 8 - distance, y: before.y + before.height / 2, button: 'left', clickCount: 1 });
    await mouse('mousePressed', 0);
    for (const distance of [20, 50, 21]) {
      await mouse('mouseMoved', distance);
      await tab.sees('Back to now');
      assert.deepEqual(await box(), before);
    }
    await mouse('mouseReleased', 21);
    assert.match(await tab.get('location.hash'), /at=/);

    await tab.open(`${page}#/?at=2026-01-31T12:00:00Z`);
    await tab.sees('days ago');
    assert.deepEqual(await box(), before);
    assert.ok(await tab.get('{ const label = document.querySelector("#time b"); label.scrollWidth <= label.clientWidth }'));
  }
});

await check('the search ignores accents, knows the names of quantities, and outlasts a reload', async () => {
  const tab = await visit(`${page}#/sensors?find=sud temperature`, '1 room and 1 sensor');
  assert.equal(await tab.get('document.getElementById("find").value'), 'sud temperature');
  await tab.open(`${page}#/sensors?find=kuche`);
  await tab.sees('1 room and 2 sensors');
});

await browser.close();
shops.leave();
