// Prints what zigbee2mqtt announces for each of its models, as one line of JSON each. Its own code makes the messages.
//
//   node zigbee_models.mjs FOLDER
//
// FOLDER has the npm package in node_modules. ZIGBEE2MQTT_DATA names a folder with zigbee2mqtt's configuration.yaml.
import { createRequire } from 'node:module';
import path from 'node:path';
import process from 'node:process';

const load = createRequire(path.resolve(process.argv[2], 'index.js'));
const converters = load.resolve('zigbee-herdsman-converters');
const { prepareDefinition } = load(converters);
const definitions = load(path.join(path.dirname(converters), 'devices/index.js')).default;
const { HomeAssistant } = load('zigbee2mqtt/dist/extension/homeassistant.js');

for (const [number, raw] of definitions.entries()) {
  const definition = prepareDefinition(raw);
  const exposes = Array.isArray(definition.exposes) ? definition.exposes : definition.exposes({ isDummyDevice: true }, {});
  const name = `model${number}`;
  const address = `0x${number.toString(16).padStart(16, '0')}`;
  /** @type {Record<string, unknown>} */
  const discovery = {};
  /** @type {(topic: string, payload: string) => void} */
  const publish = (topic, payload) => {
    discovery[`homeassistant/${topic}`] = JSON.parse(payload);
  };
  await new HomeAssistant(null, { publish }).discover({
    ID: address,
    ieeeAddr: address,
    name,
    definition,
    interviewed: true,
    options: { ID: address },
    zh: { endpoints: [] },
    isDevice: () => true,
    isGroup: () => false,
    exposes: () => exposes,
    endpoint: () => undefined,
  });
  const device = { friendly_name: name, ieee_address: address, definition: { model: definition.model, exposes } };
  process.stdout.write(`${JSON.stringify({ device, discovery })}\n`);
}
