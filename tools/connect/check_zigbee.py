"""Gives a gateway the announcements and a state of every zigbee2mqtt model with a climate, door or leak sensor.

check_zigbee.py PROGRAM NPM_FOLDER

What is expected comes from each model's `exposes`, which say what can be set and what is only reported.
"""

import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from house import BROKER, broker, gateway, get, within
from paho.mqtt import publish
from report import check, end

Json = dict[str, Any]
CLIMATE = {"temperature", "local_temperature", "humidity", "co2"}
PROBES = {"external_temperature", "temperature_probe"}
STATES = {"contact", "water_leak"}
SETTABLE = 2
# A source has at most 1,000 channels.
FIELDS_MAX = 900
SETTINGS = f"""
[[sources]]
kind = "mqtt"
server = "127.0.0.1:{BROKER}"
topics = ["#"]
[[fusion.group]]
name = "{{room}}"
channels = ["{{room}}/*"]
quantities = ["temperature", "humidity", "co2"]
"""


def all_models(packages: str) -> list[Json]:
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "configuration.yaml").write_text("homeassistant:\n  enabled: true\n")
        command = ["node", Path(__file__).with_name("zigbee_models.mjs"), packages]
        lines = subprocess.check_output(command, env=os.environ | {"ZIGBEE2MQTT_DATA": folder}).splitlines()
    return [json.loads(line) for line in lines]


def fields(model: Json) -> list[Json]:
    """The numbers and switches at the top of a model's messages."""
    exposes = model["device"]["definition"]["exposes"]
    flat = [field for expose in exposes for field in ([expose] if "property" in expose else expose["features"])]
    return [field for field in flat if field["type"] in ("numeric", "binary")]


def batches(models: list[Json]) -> Iterator[list[Json]]:
    batch: list[Json] = []
    for model in models:
        if sum(len(fields(it)) for it in [*batch, model]) > FIELDS_MAX:
            yield batch
            batch = []
        batch.append(model)
    yield batch


def read(program: str, models: list[Json]) -> tuple[set[str], set[str]]:
    """The channels that have a value, and those that are in a room."""
    announcements = [("zigbee2mqtt/bridge/devices", [model["device"] for model in models])]
    announcements += [message for model in models for message in model["discovery"].items()]
    states = [
        (f"zigbee2mqtt/{model['device']['friendly_name']}", {it["property"]: it.get("value_on", 20) for it in fields(model)})
        for model in models
    ]

    def channels() -> set[str]:
        return {row["channel"] for row in get("/v1/readings?pattern=**")["readings"] if row["value"] is not None}

    def send(messages: list[tuple[str, Any]], retain: bool = False) -> None:
        publish.multiple([(topic, json.dumps(payload), 1, retain) for topic, payload in messages], "127.0.0.1", BROKER)

    with tempfile.TemporaryDirectory() as name, broker(Path(name)):
        send(announcements, retain=True)
        with gateway(program, Path(name), SETTINGS):
            assert within(120, lambda: send([("first", 1)]) or "first" in channels())
            send([*states, ("last", 1)])
            assert within(120, lambda: "last" in channels())
            return channels(), {member["channel"] for member in get("/v1/rules/members")["members"]}


def main(program: str, packages: str) -> None:
    models = [model for model in all_models(packages) if any(it["name"] in CLIMATE | STATES for it in fields(model))]
    check(f"{len(models)} models have a climate, door or leak sensor", len(models) > 670)
    intruders, missing, outside = [], [], []
    for batch in batches(models):
        channels, members = read(program, batch)
        for model in batch:
            has_thermometer = any(it["name"] in {"temperature", *PROBES} for it in fields(model))
            for field in fields(model):
                channel = f"{model['device']['friendly_name']}/{field['property']}"
                if channel not in channels:
                    channel = channel.removesuffix(f"_{field.get('unit')}")
                label = f"{model['device']['definition']['model']}: {field['property']}"
                is_measured = not field["access"] & SETTABLE and field.get("category") != "config"
                is_optional = field["name"] == "local_temperature" and has_thermometer
                if channel in members and not (is_measured and field["name"] in CLIMATE | PROBES):
                    intruders.append(label)
                if is_measured and channel not in channels and (field["type"] == "numeric" or field["name"] in STATES):
                    missing.append(label)
                if is_measured and channel not in members and field["name"] in CLIMATE and not is_optional:
                    outside.append(label)
    check("no setting and no computed value joins a room", not intruders, intruders)
    check("every measurement has a channel", not missing, missing)
    check("every temperature, humidity and CO2 is in its room", not outside, outside)
    end()


main(*sys.argv[1:])
