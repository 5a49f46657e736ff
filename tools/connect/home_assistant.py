"""Runs Home Assistant's core with MQTT, statistics and its API, without a page and without discovery of the network.

home_assistant.py FOLDER BROKER_PORT HTTP_PORT

Prints a token for the API, and ends with its standard input. FOLDER has its configuration and its data, and may have
the settings of further integrations in `integrations.json`.
"""

import asyncio
import json
import logging
import sys
from pathlib import Path

from homeassistant import auth, bootstrap, config_entries, core, loader
from homeassistant.components.mqtt import config_flow
from homeassistant.helpers import recorder
from homeassistant.setup import async_setup_component

logging.basicConfig(level=logging.WARNING, stream=sys.stderr, format="home assistant: %(levelname)s %(message).300s")


async def main(folder, broker, http):
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "configuration.yaml").write_text("")
    hass = core.HomeAssistant(str(folder))
    hass.config.skip_pip = True
    loader.async_setup(hass)
    hass.config_entries = config_entries.ConfigEntries(hass, {})
    await bootstrap.async_load_base_functionality(hass)
    hass.auth = await auth.auth_manager_from_config(hass, [], [])
    await async_setup_component(hass, "http", {"http": {"server_host": ["127.0.0.1"], "server_port": http}})
    recorder.async_initialize_recorder(hass)
    for component in ("recorder", "api", "sensor", "energy", "mqtt"):
        assert await async_setup_component(hass, component, {"recorder": {}}), component
    entry = config_entries.ConfigEntry(
        domain="mqtt",
        title="broker",
        data={"broker": "127.0.0.1", "port": broker},
        options={},
        version=config_flow.FlowHandler.VERSION,
        minor_version=config_flow.FlowHandler.MINOR_VERSION,
        source="user",
        unique_id=None,
        discovery_keys={},
        subentries_data=(),
    )
    await hass.async_start()
    if not hass.config_entries.async_entries("mqtt"):
        await hass.config_entries.async_add(entry)
    further = folder / "integrations.json"
    for component, settings in json.loads(further.read_text() if further.exists() else "{}").items():
        assert await async_setup_component(hass, component, {component: settings}), component
    user = await hass.auth.async_create_system_user("check", group_ids=["system-admin"])
    print(hass.auth.async_create_access_token(await hass.auth.async_create_refresh_token(user)), flush=True)
    lines = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), sys.stdin)
    await lines.read()
    await hass.async_stop(force=True)


asyncio.run(main(Path(sys.argv[1]), int(sys.argv[2]), int(sys.argv[3])))
