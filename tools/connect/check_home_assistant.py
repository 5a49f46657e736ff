"""Checks a gateway's entities, classes and statistics through Home Assistant's API, across restarts of all three programs.

check_home_assistant.py PROGRAM [RELEASED]

Runs with the Python that has Home Assistant. Devices are played: some at its broker, and some at the gateway's own ports.
"""

import asyncio
import json
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import aiohttp
from house import API, BROKER, WEB, broker, gateway, get, within
from paho.mqtt import publish
from report import check, end

HTTP, LISTENER, STATION = 8123, 1884, 7580
SETTINGS = f"""
[mqtt]
server = "127.0.0.1:{BROKER}"
[[sources]]
kind = "mqtt"
topics = ["zigbee2mqtt/#"]
[[sources]]
kind = "mqtt-listener"
listen = "127.0.0.1:{LISTENER}"
interval = "1h"
[[sources]]
kind = "weather"
listen = "127.0.0.1:{STATION}"
[[fusion.group]]
name = "lounge"
channels = ["lounge*/temperature"]
[[fusion.group]]
name = "doors"
channels = ["*/contact"]
[[alarm]]
name = "flood"
sensor = "sink/water_leak"
above = 0.5
"""
# State, device class and state class. A state of None is any number.
EXPECTED = {
    "sensor.lounge_temperature": ("21.0", "temperature", "measurement"),
    "binary_sensor.lounge_temperature_doubted": ("off", "problem", None),
    "sensor.lounge_own_temperature": ("21.0", "temperature", "measurement"),
    "binary_sensor.flood": ("on", "problem", None),
    "sensor.front_contact": ("1.0", None, "measurement"),
    "binary_sensor.front_contact": ("off", "opening", None),
    "binary_sensor.back_contact": ("on", "opening", None),
    "binary_sensor.doors_contact": ("on", "opening", None),
    "binary_sensor.sink_water_leak": ("on", "moisture", None),
    "sensor.gw_meter_energy": (None, "energy", "total_increasing"),
    "sensor.gw_meter_gas": (None, "gas", "total_increasing"),
    "sensor.gw_meter_water": (None, "water", "total_increasing"),
    "sensor.weather_roof_dailyrainin": (None, "precipitation", "total_increasing"),
    "sensor.weather_roof_winddir": (None, None, "measurement_angle"),
}
METERS = {"energy": "kWh", "gas": "m³", "water": "l"}


class HomeAssistant:
    token = ""

    @contextmanager
    def running(self, folder: Path) -> Iterator[None]:
        script = Path(__file__).with_name("home_assistant.py")
        command = [sys.executable, script, folder / "home-assistant", str(BROKER), str(HTTP)]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
            self.token = process.stdout.readline().strip()
            assert self.token, "Home Assistant does not start"
            yield

    def ask(self, command: str, **arguments: Any) -> Any:
        async def exchange() -> Any:
            async with aiohttp.ClientSession() as session, session.ws_connect(f"http://127.0.0.1:{HTTP}/api/websocket") as link:
                for message in ({"type": "auth", "access_token": self.token}, {"id": 1, "type": command, **arguments}):
                    await link.receive_json()
                    await link.send_json(message)
                return await link.receive_json()

        answer = asyncio.run(exchange())
        assert answer["success"], answer
        return answer["result"]

    def entities(self) -> dict[str, Any]:
        """The gateway's enabled entities, by their ids without the device's name."""
        own = [it for it in self.ask("get_states") if "sensorctl_home_" in it["entity_id"]]
        return {it["entity_id"].replace("sensorctl_home_", ""): it for it in own}

    def faults(self) -> list[str]:
        entities = self.entities()
        faults = [f"{name} is {it['state']}" for name, it in entities.items() if it["state"] in ("unknown", "unavailable")]
        for name, expected in EXPECTED.items():
            it = entities.get(name, {"state": "missing", "attributes": {}})
            found = (expected[0] and it["state"], it["attributes"].get("device_class"), it["attributes"].get("state_class"))
            if found != expected:
                faults.append(f"{name} is {found}")
        return faults


def send(port: int, topic: str, payload: Any, retain: bool = False) -> None:
    publish.single(topic, json.dumps(payload), 1, retain, "127.0.0.1", port)


def play_known_device(name: str) -> None:
    """A thermometer that Home Assistant has without the gateway."""
    state = {"temperature": 21, "battery": 90, "linkquality": 120}
    for key in state:
        config = {"name": f"{name} {key}", "state_topic": f"zigbee2mqtt/{name}", "value_template": f"{{{{ value_json.{key} }}}}"}
        send(BROKER, f"homeassistant/sensor/{name}/{key}/config", config, retain=True)
    send(BROKER, f"zigbee2mqtt/{name}", state)


def play_own_devices(total: int) -> None:
    states = {"lounge_own": {"temperature": 21}, "front": {"contact": True}, "back": {"contact": False}}
    for name, state in (states | {"sink": {"water_leak": True}}).items():
        send(LISTENER, f"zigbee2mqtt/{name}", state)
    send(LISTENER, "meter", {name: f"{total} {unit}" for name, unit in METERS.items()})
    direction = 350 if time.time() % 30 < 15 else 10
    WEB.open(f"http://127.0.0.1:{STATION}/?ID=roof&dailyrainin=0.2&winddir={direction}", timeout=30)


def check_statistics(home: HomeAssistant) -> None:
    energy, gas, water = meters = [f"sensor.sensorctl_home_gw_meter_{name}" for name in METERS]
    wind = "sensor.sensorctl_home_weather_roof_winddir"
    last: dict[str, Any] = {}

    def has_increase() -> bool:
        play_own_devices(303)
        query = {"start_time": "2020-01-01T00:00:00Z", "statistic_ids": [*meters, wind], "period": "5minute"}
        last.update({name: rows[-1] for name, rows in home.ask("recorder/statistics_during_period", **query).items()})
        return all(last.get(name, {}).get("sum") == 3 for name in meters)

    check("the statistics of each meter have its increase", within(400, has_increase), last)
    mean = last.get(wind, {}).get("mean", 180)
    check(f"the mean of 350° and 10° is north ({mean:.0f}°)", abs((mean + 180) % 360 - 180) < 11, last)
    sources = [{"type": "gas", "stat_energy_from": gas}, {"type": "water", "stat_energy_from": water}]
    home.ask("energy/save_prefs", energy_sources=sources, device_consumption=[{"stat_consumption": energy}])
    issues = home.ask("energy/validate")
    check("the Energy dashboard takes the meters", issues["energy_sources"] + issues["device_consumption"] == [[]] * 3, issues)


def check_both_directions(program: str, exclude: list[str]) -> None:
    """Home Assistant sends its entities to the gateway, by InfluxDB and by Statestream."""
    home = HomeAssistant()
    base = "statestream" if exclude else "ha"
    filters = {"exclude": {"entity_globs": exclude}}
    integrations = {
        "influxdb": {"host": "127.0.0.1", "port": API, **filters},
        "mqtt_statestream": {"base_topic": base, "publish_attributes": True, **filters},
    }
    settings = f"""
        [mqtt]
        server = "127.0.0.1:{BROKER}"
        [[sources]]
        kind = "mqtt"
        topics = ["{base}/#"]
        [[fusion.group]]
        name = "porch"
        channels = ["**/porch/value"]
    """
    thermometer = {"name": "porch", "state_topic": "porch", "unit_of_measurement": "°C"}

    def channels() -> set[str]:
        send(BROKER, "porch", 11 + int(time.time()) % 2 / 10)
        WEB.open(f"http://127.0.0.1:{API}/v1/readings", b'{"channel": "freezer/temp", "value": -19}', timeout=30)
        return {row["channel"] for row in get("/v1/readings")["readings"]}

    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        (folder / "home-assistant").mkdir()
        (folder / "home-assistant/integrations.json").write_text(json.dumps(integrations))
        with broker(folder), gateway(program, folder, settings), home.running(folder):
            send(BROKER, "homeassistant/sensor/porch/config", thermometer, retain=True)
            own = {f"{base}/porch", "home_assistant/%C2%B0C/domain/sensor/entity_id/porch/value"}
            comes_in = within(90, lambda: own <= channels())
            check(f"with exclude = {exclude}, its own sensor comes in both ways", comes_in, channels())

            expected = {"sensor.freezer_temp", "sensor.porch_value", "binary_sensor.porch_value_doubted"}
            is_right = within(120, lambda: channels() and set(home.entities()) == expected)
            grows = within(30, lambda: channels() and set(home.entities()) != expected)
            check("only its room and the gateway's sensor are entities", is_right and not grows, set(home.entities()))
            echoes = [channel for channel in channels() if "sensorctl" in channel]
            check(f"{len(echoes)} channels repeat the gateway's entities", bool(echoes) != bool(exclude), echoes)


def main(program: str, released: str | None = None) -> None:
    for exclude in ([], ["*.*sensorctl_*"]):
        check_both_directions(program, exclude)
    home = HomeAssistant()
    with tempfile.TemporaryDirectory() as name, ExitStack() as everything:
        folder = Path(name)
        starts = {
            "the broker": lambda: broker(folder),
            "Home Assistant": lambda: home.running(folder),
            "the gateway": lambda: gateway(program, folder, SETTINGS),
        }
        running = {what: everything.enter_context(ExitStack()) for what in starts}

        def restart(*programs: str) -> None:
            for what in reversed(programs):
                running[what].close()
            for what in programs:
                running[what].enter_context(starts[what]())

        restart("the broker", "Home Assistant")
        before: set[str] = set()
        if released:
            with gateway(released, folder, SETTINGS):
                last = {"sensor.lounge_old_battery", "sensor.weather_roof_winddir"}
                assert within(90, lambda: play_known_device("lounge_old") or play_own_devices(300) or last <= {*home.entities()})
                before = set(home.entities())
        restart("the gateway")
        is_right = within(90, lambda: play_known_device("lounge_new") or play_own_devices(300) or not home.faults())
        check("rooms, alarms, doors, leaks and meters have their states and classes", is_right, home.faults())
        for programs in [*([what] for what in starts), list(starts)]:
            restart(*programs)
            began = time.monotonic()
            is_back = within(40, lambda: not home.faults())
            what = f"all values are back {time.monotonic() - began:.0f} s after a restart of {', '.join(programs)}"
            check(f"{what}, and stay", is_back and not within(10, home.faults), home.faults())
        check_statistics(home)
        after = set(home.entities())
        check("its own device has no enabled copy", not any("lounge_new" in name for name in after), after)
        if released:
            check(f"the {len(before)} released entities work", before <= after and not home.faults(), before - after)
    end()


main(*sys.argv[1:])
