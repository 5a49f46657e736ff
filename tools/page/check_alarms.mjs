// The form of an alarm, its delivery, and what needs somebody while a region is cut off. See run.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { appendFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { text } from 'node:stream/consumers';

import { AXE, authorize, browser, check, eventually, inspect, lineOf, needsOf, roomAt, startBrowser, visit } from './check_steps.mjs';
import { Cluster } from './cluster.mjs';

const messages = [];
const receiver = createServer(async (request, response) => response.end(void messages.push(await text(request))));
await once(receiver.listen(0, '127.0.0.1'), 'listening');

startBrowser();
const shops = new Cluster('shops', 0, '--config', new URL('shops.toml', import.meta.url).pathname);
const page = `http://${shops.api}/`;
appendFileSync(shops.fileOf('north-1'), `\n[[send]]\nname = "duty"\nwebhook = "http://127.0.0.1:${receiver.address().port}/"\n`);
shops.run('reload', '--node', 'north-1');

const put = (gateway, ...readings) => shops.put(readings, '--node', gateway);
const freezer = (region, ...values) => put(`${region}-1`, ...values.map((value, index) => ({ channel: `freezer/${index}/temp`, value })));
const valueOf = (tab, name) => tab.get(`document.querySelector('[name=${name}]').value`);
const previews = tab => tab.asked.filter(url => /rules\/preview|v1\/readings/.test(url)).length;
const polls = tab => tab.asked.filter(url => url.includes('v1/overview')).length;
const SAVE = 'document.querySelector(".editor .primary")';

/** What a command prints, and its exit code. */
function outcome(...args) {
  try {
    return { status: 0, stdout: shops.run(...args) };
  } catch (error) {
    return error;
  }
}

/** Adds an alarm to a region's freezer. */
async function addAlarm(tab, region, values) {
  await tab.open(roomAt(page, region, 'freezer'));
  await tab.sees('Try a limit on this history');
  await tab.click('Add an alarm');
  await tab.fill({ for: '', ...values });
  await tab.click('Save');
}

for (const region of ['north', 'south', 'east']) freezer(region, -20, -20.1);
put('north-1', { channel: 'freezer/0/humidity', value: 70, unit: '%' }, { channel: 'temp', value: 20 }, { channel: 'keller/temp', value: 5 });
put('north-2', { channel: 'temp', value: 20.1 }, { channel: 'keller/temp', value: 5 });

await check('the unit follows the quantity, one that does not fit is refused, and the form asks only when its choice changes', async () => {
  const tab = await visit(roomAt(page, 'north', 'freezer'), 'Try a limit on this history');
  await tab.click('Add an alarm');
  await tab.sees('Watches temp of freezer in north (now −20.0');
  await tab.fill({ name: 'damp', above: '90', quantity: 'humidity' });
  await tab.sees('Watches humidity of freezer in north (now 70');
  assert.equal(await valueOf(tab, 'unit'), '%');

  const [asked, polled] = [previews(tab), polls(tab)];
  await tab.fill({ above: '95' });
  await eventually(() => polls(tab) > polled + 6);
  assert.equal(previews(tab), asked);

  for (const values of [{ unit: '°C' }, { quantity: '' }]) {
    await tab.fill(values);
    await tab.sees('cannot be compared with');
    assert.ok(await tab.get(`${SAVE}.disabled`));
  }
  await inspect('refused-unit', tab, AXE);
  const body = JSON.stringify({ table: 'alarm', create: true, keys: { name: 'damp', group: 'freezer', quantity: 'humidity', above: 90, unit: '°C' } });
  const refused = await fetch(`${page}v1/rules`, { method: 'PATCH', body, headers: { 'content-type': 'application/json', authorization: `Bearer ${shops.run('token', 'admin')}` } });
  assert.match(await refused.text(), /a limit in °C cannot be compared with humidity of freezer in north, which is in %/);

  await tab.fill({ quantity: 'temp', unit: '°F' });
  await tab.click('Save');
  await authorize(tab, shops);
  await tab.sees('Room freezer, temp in north: above 95 °F for 1m.');
  assert.deepEqual(tab.questions, []);
});

await check('an alarm from a default room watches only that room, and only its region is offered', async () => {
  const tab = await visit(roomAt(page, 'north', 'north'), 'Try a limit on this history');
  await tab.get('document.getElementById("limit-above").focus()');
  await tab.press('1');
  await tab.sees('Would have rung once');
  await tab.click('Add an alarm');
  assert.match(await tab.sees('Watches temp of north (now 20.'), /Watches temp of north \(now [\d.]+ °C\)\./);
  assert.deepEqual(await tab.get('[...document.querySelector("[name=in]").options].map(option => option.value)'), ['north']);
  await tab.fill({ name: 'cold', below: '10', for: '' });
  await tab.click('Save');
  await authorize(tab, shops);
  assert.match(await tab.sees('Room north, temp in north: below 10 °C.'), /Watches temp of north\./);

  await tab.click('Add an alarm');
  await tab.fill({ group: 'freezer', in: '' });
  await tab.sees('temp of freezer in Laden Süd');
  await tab.fill({ in: 'south', kind: 'silent' });
  assert.equal(await valueOf(tab, 'in'), 'south');
});

await check('a rule that watches nothing is saved after a question, and one that was deleted meanwhile is not', async () => {
  const tab = await visit(`${page}#/new-alarm/sensor/${encodeURIComponent('east-1:künftig')}`, 'It watches nothing now.');
  await tab.fill({ name: 'later', above: '−5' });
  tab.accepts = false;
  await tab.click('Save');
  assert.deepEqual([tab.questions, await tab.get('notices.textContent')], [['It watches nothing now. Save it anyway?'], '']);
  tab.accepts = true;
  await tab.click('Save');
  await authorize(tab, shops);
  await tab.sees('Sensor east-1:künftig: above -5 for 1m.');

  await tab.click('Edit', 'later');
  await tab.fill({ for: '5m' });
  const other = await visit(`${page}#/alarms`, 'later');
  await other.click('Delete', 'later');
  await authorize(other, shops, 'Not deleted');
  await other.sees('Deleted “later”.');
  await tab.click('Save');
  await tab.sees('Not saved: there is no alarm "later"; somebody may have deleted it');
});

await check('a receiver gets a test and an alarm, and nothing of a silenced one until its silence ends', async () => {
  const tab = await visit(`${page}#/alarms`, 'duty');
  await tab.click('Send a test', 'duty');
  await authorize(tab, shops, 'The test failed');
  await tab.sees('Sent a test to “duty”.');
  assert.equal(messages.splice(0).length, 1);

  // Two regions may have an alarm of one name.
  for (const [region, label] of [['south', 'Laden Süd'], ['east', 'east']]) {
    await addAlarm(tab, region, { name: 'thawing', above: '−15' });
    await tab.sees(`Room freezer, temp in ${label}: above -15 °C.`);
  }
  await tab.click('1 hour', 'thawing,east');
  await tab.sees('Silenced “thawing” in east for 1 hour.');
  await eventually(async () => (await (await fetch(`${page}via/east-1/v1/alarms?here=true`)).json()).silences);

  freezer('east', -5, -5);
  await tab.open(roomAt(page, 'east', 'freezer'));
  await tab.sees('It is silenced.');
  freezer('south', -10, -10.1);
  await eventually(() => messages.some(message => message.includes('south')));
  assert.ok(messages.every(message => !message.includes('east')), messages.join());

  await tab.click('Alarms');
  await tab.click('End');
  await eventually(() => messages.some(message => message.includes('east')));
  await tab.open(roomAt(page, 'east', 'freezer'));
  await tab.click('Acknowledge');
  await tab.sees('It was acknowledged at');
});

await check("one region's alarm hides no problem of another, and the search knows the labels of regions", async () => {
  freezer('north', -20, -30);
  const tab = await visit(page, 'Two things need you.');
  assert.deepEqual(await needsOf(tab), ['thawing, Laden Süd, freezer', 'freezer, north: the sensors contradict each other']);
  freezer('north', -20, -20);

  await tab.open(`${page}#/sensors?find=süd`);
  await tab.sees('1 room and 2 sensors');
});

await check('the alarms of a region that is cut off are last known, in every browser and in a terminal', async () => {
  const first = await visit(page, 'One thing needs you.');
  const admin = await visit(`${page}#/alarms`, 'thawing');
  // These alarms have no sender outside their region.
  appendFileSync(shops.fileOf('south-1'), '\n[[send]]\nname = "bell"\ncommand = ["true"]\n');
  shops.run('reload', '--node', 'south-1');
  await admin.sees('Sent by south-1');
  const keys = { name: 'gesehen', group: 'freezer', quantity: 'temp', above: -13, regions: ['south'], send: ['bell'] };
  const headers = { 'content-type': 'application/json', authorization: `Bearer ${shops.run('token', 'admin')}` };
  await fetch(`${page}v1/rules`, { method: 'PATCH', body: JSON.stringify({ table: 'alarm', create: true, keys }), headers });
  await first.sees('Two things need you.');
  shops.run('alarms', 'acknowledge', 'gesehen');
  await first.sees('One thing needs you.');
  await admin.open(`${page}#/new-alarm/group/freezer/temp/-12///south`);
  await admin.until('document.querySelector(\'[name="send bell"]\').click() ?? true');
  await admin.fill({ name: 'tür offen' });
  await admin.click('Save');
  await authorize(admin, shops);
  await first.sees('Two things need you.');
  await eventually(() => outcome('status').stdout.includes('tür offen'));

  shops.run('cluster', 'partition', 'south');
  freezer('south', -20, -20);
  await first.sees('Laden Süd cannot be reached');
  await first.until('/−10\\.\\d+ .*Last known, \\d+ s ago: Laden Süd does not answer/.test(document.querySelector(".needs").innerText)');
  const second = await visit(page, 'answered at');
  for (const tab of [first, second]) {
    assert.deepEqual(await needsOf(tab), ['thawing, Laden Süd, freezer', 'tür offen, Laden Süd', 'Laden Süd cannot be reached']);
    assert.match(await tab.get('document.querySelector(\'[data-key^="reported"]\').innerText'), /1 alarm was ringing\. Last known, \d+ s ago: Laden Süd does not answer\.$/);
  }
  await inspect('last-known', second, AXE);
  await second.open(roomAt(page, 'south', 'freezer'));
  await second.sees('“tür offen” was ringing somewhere in Laden Süd');
  assert.match(await second.text(), /“gesehen” was ringing somewhere in Laden Süd\s+1 alarm was ringing\. 1 was acknowledged\./);
  await inspect('last-known-room', second);
  await second.open(roomAt(page, 'north', 'freezer'));
  assert.doesNotMatch(await second.sees('freezer, temperature, north'), /somewhere/);
  await second.click('Gateways');
  await second.sees('Two gateways are');

  const { stdout, status } = outcome('alarms');
  assert.match(stdout, /last known \S+ (s|min) ago +thawing[^]*south +tür offen +1 +0 +last known \S+ (s|min) ago/);
  assert.equal(status, 3);
  await first.click('Acknowledge');
  await eventually(() => outcome('alarms').status === 4);
  assert.deepEqual(JSON.parse(outcome('alarms', '-o', 'json').stdout).last_known.map(({ name, ringing }) => [name, ringing]), [['gesehen', 1], ['tür offen', 1]]);
});

await check('a change for a region that is cut off says when it arrives, and the alarms there end with its return', async () => {
  const tab = await visit(`${page}#/alarms`, 'last known');
  await tab.click('1 hour', 'cold,north');
  await authorize(tab, shops, 'Not silenced');
  assert.doesNotMatch(await tab.sees('Silenced “cold”'), /arrives/);
  await tab.click('1 hour', 'thawing,south');
  await tab.sees('Note: no answer from Laden Süd: the change arrives there when the region is back');
  await addAlarm(tab, 'south', { name: 'hot', above: '30' });
  await tab.sees('Saved “hot”. Note: no answer from Laden Süd');
  assert.match(tab.questions.join(), /^No answer from Laden Süd/);
  assert.match(outcome('--node', 'south-1', 'alarms', 'silence', 'thawing', '--for', '1h').stderr, /region south is cut off/);

  await tab.open(page);
  await tab.sees('Last known');
  shops.run('cluster', 'heal');
  await tab.until(`!/Last known|cannot be reached/.test(document.querySelector('.needs')?.innerText) && !${lineOf('south', 'freezer')}.matches('.ringing')`);
});

await browser.close();
shops.leave();
receiver.close();
