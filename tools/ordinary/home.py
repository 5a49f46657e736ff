"""The site: its gateways, its broker, and the events of its life."""

from __future__ import annotations

import contextlib
import functools
import getpass
import http.client
import http.server
import itertools
import json
import math
import os
import random
import re
import shutil
import subprocess
import threading
import time
import urllib.request
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import manual
from played import WILLS, Device, Web
from truth import (
    EVENTS,
    GATEWAYS,
    OUTAGE,
    SLACK,
    SLOW_PERIOD,
    UPLOAD_AGE,
    UPLOAD_EVERY,
    WARM_UP,
    Json,
    Place,
    Sensor,
    Spell,
)


class Site:
    """Sets the site up, plays its life, and notes what its user gets."""

    def __init__(self, program: str, seed: int, length: float, port: int, without: set[str], folder: Path) -> None:
        self.program, self.length, self.port, self.folder, self.rng, self.zero = (
            program,
            length,
            port,
            folder,
            random.Random(seed),
            math.inf,
        )
        self.has: Callable[[str], bool] = lambda name: name not in without
        place = functools.partial(Place, self)
        cellar = place("cellar", 11, manual.delayed("cellar", above=18, until=17), "excursion spread")
        garage = place("garage", 9, manual.delayed("garage", below=3, until=4), "excursion hover")
        office = place("office", 22, manual.delayed("office", above=30, until=29), "excursion")
        store = place("cold-store", 2.4, manual.COLD_STORE, "excursion excursion", apart=1.9)
        freezer = place("freezer", -20, manual.FREEZER, "excursion wobble")
        fridge = place("fridge", 4, manual.delayed("fridge", "fridge/temp", above=8, until=7), "excursion hover door")
        van = place("van", 4, manual.delayed("van", "van/temp", above=8, until=7), "excursion", UPLOAD_EVERY + UPLOAD_AGE)
        icebox = place("icebox", -19, manual.immediate("icebox", "shelly*/**/temperature_100/tC"), "")
        chest = place("chest", -21, manual.immediate("chest", "shelly*/**/temperature_101/tC"), "excursion")
        crate = place("crate", -20, manual.immediate("crate", "crate/temp"), "", OUTAGE)
        pantry = place("pantry", -20, manual.immediate("pantry", "pantry/temp") | {"for": "1m"}, "")
        larder = place("larder", -20, manual.immediate("larder", "larder/temp"), "")
        vat = place("vat", -20, manual.immediate("vat", "vat/temp"), "")
        self.sensors = [
            sensor
            for sensor in [
                Sensor("zigbee", "north", "north/temperature", cellar, 5, 0.5, -1),
                Sensor("zigbee", "south", "south/temperature", cellar, 6, 0.5, 1),
                Sensor("zigbee", "gate", "gate/temperature", garage, 5, 0.5, -1),
                Sensor("tasmota", "bench", "bench/*/temperature", garage, 10, 0, 1),
                Sensor("esphome", "desk", "desk/bme280_temperature", office, 10),
                Sensor("shelly", "temperature:100", icebox.rule["sensor"], icebox, 2, 0.5),
                Sensor("shelly", "temperature:101", chest.rule["sensor"], chest, 2, 0.5),
                Sensor("probe", "fridge", "fridge/temp", fridge, 2),
                Sensor("probe", "freezer", freezer.rule["sensor"], freezer, 2),
                Sensor("probe", "back", "back/temp", store, 2, 0, -1),
                Sensor("probe", "front", "front/temp", store, 2, 0, 1),
                Sensor("queue", "crate", "crate/temp", crate, 5),
                Sensor("slow", "pantry", "pantry/temp", pantry, SLOW_PERIOD, fails_from=self.rng.uniform(30, 200)),
                Sensor("slow", "larder", "larder/temp", larder, SLOW_PERIOD),
                Sensor("slow", "vat", "vat/temp", vat, SLOW_PERIOD),
                Sensor("logger", "van", "van/temp", van, 5),
            ]
            if self.has(sensor.make)
        ]
        self.places = {sensor.place.rule["name"]: sensor.place for sensor in self.sensors}
        self.devices = {make: Device(self, make) for make in WILLS if self.has(make)}
        self.commands = {"broker": [shutil.which("mosquitto") or "/usr/sbin/mosquitto", "-c", "broker.conf"]}
        self.children, self.events, self.away = dict[str, subprocess.Popen[Any]](), list[Spell](), "no path"
        self.received, self.faults = list[tuple[str, float, str]](), list[tuple[str, float, str]]()  # path or count, time, text

    def now(self) -> float:
        return time.time() - self.zero

    def stamp(self, at: float) -> str:
        return datetime.fromtimestamp(self.zero + at, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")

    def messages(self, receiver: str = "/ring") -> list[Json]:
        return [{**json.loads(text), "at": at} for path, at, text in list(self.received) if path == receiver]

    def during(self, kinds: str, begin: float, end: float) -> bool:
        return any(re.search(kinds, event.kind) and event.begin <= end and begin <= event.end for event in self.events)

    def surroundings(self, name: str) -> Json:
        env = {key: value for key, value in os.environ.items() if not key.startswith("SENSORCTL_")}
        return {
            "cwd": self.folder,
            "stdin": subprocess.DEVNULL,
            "env": {**env, "SENSORCTL_HOME": str(self.folder / name), "TZ": "UTC"},
        }

    def cli(self, gateway: str, *words: str, check: bool = False) -> subprocess.CompletedProcess[str]:
        with subprocess.Popen(
            ["timeout", "--foreground", "90", self.program, *words],
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            encoding="utf-8",
            **self.surroundings(gateway),
        ) as child:  # A signal waits for it, so nothing is left behind.
            out, errors = child.communicate()
        if check and child.returncode:
            raise RuntimeError(f"`{words[0]}` at {gateway} ends with {child.returncode}: {errors}")
        return subprocess.CompletedProcess(words, child.returncode, out, errors)

    def ask(self, gateway: str, *words: str) -> list[Json]:
        """The rows of a command that has no reason to fail."""
        if (done := self.cli(gateway, *words, "-o", "ndjson")).returncode:
            self.faults.append(
                ("answers", self.now(), f"`{' '.join(words[:3])}` at {gateway} ends with {done.returncode}: {done.stderr}")
            )
        return [json.loads(line) for line in done.stdout.splitlines() if line.startswith("{")]

    def start(self, name: str) -> None:
        with open(self.folder / f"{name}.log", "a") as log:
            self.children[name] = subprocess.Popen(self.commands[name], stdout=log, stderr=log, **self.surroundings(name))

    def stop(self, name: str) -> None:
        self.children[name].terminate()
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.children[name].wait(20)
        self.children[name].kill()
        self.children[name].wait()

    def upload(self, logger: Sensor) -> None:
        stored, opener = 0, urllib.request.build_opener(urllib.request.ProxyHandler({}))
        for newest in itertools.count(-WARM_UP - UPLOAD_AGE, UPLOAD_EVERY):
            time.sleep(max(0, newest + UPLOAD_AGE - self.now()))
            batch = [
                {"channel": logger.pattern, "value": logger.measure(at), "unit": "°C", "time": self.stamp(at)}
                for at in range(newest - UPLOAD_EVERY + 5, newest + 5, 5)
            ]
            while stored < len(logger.sent):
                with contextlib.suppress(OSError, http.client.HTTPException):
                    opener.open(
                        f"http://127.0.0.1:{self.port + 102}/v1/readings?ack=disk", json.dumps(batch).encode(), 20
                    ).close()
                    stored = len(logger.sent)
                time.sleep(2)

    def settings(self, gateway: str) -> str:
        web, broker = f"http://127.0.0.1:{self.port + 11}", f'server = "127.0.0.1:{self.port + 10}"\n'
        has_probe = self.has("probe") and (gateway == "gw-2" or gateway == "gw-3" and self.has("second-reader"))
        picks = ", ".join(
            f'{{ path = "{s.name}", channel = "{s.pattern}", unit = "°C" }}' for s in self.sensors if s.make == "probe"
        )
        return (
            f'\n[[send]]\nname = "duty"\nwebhook = "{web}/ring"\n[[send]]\nname = "manager"\nwebhook = "{web}/manager"\n'
            f'[[send]]\nname = "watcher"\nwebhook = "{web}/beat"\nheartbeat = "5s"\n'
            f'[[outputs]]\nkind = "influx"\nurl = "{web}"\nsensors = "**"\n'
            + f"[mqtt]\n{broker}" * self.has("mqtt-output")
            + f'[[sources]]\nkind = "mqtt"\nname = "house"\n{broker}topics = ["#"]\n' * (gateway == "gw-1")
            + f'[[sources]]\nkind = "http"\nname = "probe"\nurl = "{web}/probe"\ninterval = "2s"\n'
            f"pick = [{picks}]\n" * has_probe
        )

    def write_rules(self) -> None:
        """The rooms and alarms. Each version differs from the last in the rooms' labels alone."""
        text = "".join(manual.table("alarm", rule) for rule in manual.OF_GATEWAYS)
        for place in self.places.values():
            text += manual.table("alarm", place.rule)
            if name := place.rule.get("group"):
                channels = [f"{sensor.name}/**" for sensor in self.sensors if sensor.place is place]
                text += manual.table("fusion.group", {"name": name, "label": f"{name} {len(self.events)}", "channels": channels})
        (self.folder / "rules.toml").write_text(text, "utf-8")

    def set_up(self) -> None:
        Web.site, server = self, http.server.ThreadingHTTPServer(("127.0.0.1", self.port + 11), Web)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        conf = f"listener {self.port + 10} 127.0.0.1\nallow_anonymous true\npersistence true\nuser {getpass.getuser()}\n"
        (self.folder / "broker.conf").write_text(conf)
        self.start("broker")
        time.sleep(2)
        if self.children["broker"].poll() is not None:
            raise RuntimeError("Mosquitto does not start")
        for n, name in enumerate(GATEWAYS):
            how = (
                ["join", re.findall(r"sctl_\w+", self.cli("gw-1", "token", "gateway", check=True).stdout)[-1]]
                if n
                else ["init", "home"]
            )
            self.cli(name, *how, "--name", name, "--address", "127.0.0.1", "--port", str(self.port + n), check=True)
            self.cli(name, "cluster", "stop", check=True)  # From here on it runs as a service does.
            file = next((self.folder / name).rglob("node.toml"))
            file.write_text(file.read_text("utf-8") + self.settings(name), "utf-8")
            self.commands[name] = [self.program, "node", "--config", str(file)]
            self.start(name)
            self.cli(name, "wait", "ready", "--timeout", "60", check=True)
        time.sleep(10)
        self.zero = int(time.time()) + WARM_UP
        for work in [d.play for d in self.devices.values()] + [
            functools.partial(self.upload, s) for s in self.sensors if s.make == "logger"
        ]:
            threading.Thread(target=work, daemon=True).start()
        time.sleep(WARM_UP - 5)
        self.write_rules()
        self.cli("gw-1", "rules", "apply", "rules.toml", check=True)

    def happen(self, kind: str, gateway: str, make: str, seconds: float) -> None:
        if kind in ("broker-restart", "reboot"):
            self.stop(name := gateway if kind == "reboot" else "broker")
            time.sleep(seconds)
            self.ask(GATEWAYS[GATEWAYS.index(gateway) - 1], "get", "**", "--since", "1h", "--until", self.stamp(self.now() - 30))
            self.start(name)
        elif kind in ("bridge-restart", "device-restart"):
            if device := self.devices.get("zigbee" if kind == "bridge-restart" else make):
                device.off_until, device.is_starting = self.now() + seconds, True
            time.sleep(seconds)
        elif path := {"database-away": "/write", "receiver-away": "/ring", "failed-polls": "/probe"}.get(kind):
            self.away = path
            time.sleep(seconds if kind == "receiver-away" else 2.5 * seconds if kind == "database-away" else 1.5 * seconds)
            self.away = "no path"
        elif kind == "acknowledge":  # It may fail, since the alarm may just have ended.
            for name in {m["name"] for m in {m["key"]: m for m in self.messages()}.values() if m["state"] == "ringing"}:
                self.cli(gateway, "alarms", "acknowledge", name)
        else:
            self.write_rules()
            self.ask(gateway, kind, *{"reload": [], "rules": ["apply", "rules.toml"], "backup": ["backup.ndjson"]}[kind])

    def live(self) -> None:
        at, deck = self.rng.uniform(10, 20), list[str]()
        while at < self.length - 25:
            kind = (deck := deck or self.rng.sample(EVENTS, len(EVENTS))).pop()
            gateway, make, seconds = self.rng.choice(GATEWAYS), self.rng.choice(["tasmota", "esphome"]), self.rng.uniform(4, 10)
            if self.has(kind):
                time.sleep(max(10, at - self.now()))
                self.events.append(Spell(f"reboot of {gateway}" if kind == "reboot" else kind, self.now(), math.inf))
                self.happen(kind, gateway, make, seconds)
                self.events[-1].end = self.now()
            at += self.rng.uniform(25, 35)
        time.sleep(max(self.length - self.now(), 0))
        if self.has("queue") or self.has("slow"):
            self.thaw_during_outage()
        time.sleep(SLACK / 2 if self.events[-1:] and "long" in self.events[-1].kind else SLACK)

    def report_slow_sensors(self, at: float) -> None:
        time.sleep(max(at - self.now(), 0))
        for sensor in self.sensors:
            sensor.is_owed |= sensor.make == "slow"

    def thaw_during_outage(self) -> None:
        """The broker queues messages without times. The crate thaws and freezes again, the vat freezes, the larder thaws."""
        begin = self.now() + SLACK / 2
        end = begin + OUTAGE
        for name, spell in ("vat", (begin - 30, begin + 35)), ("crate", (begin + 5, end - 10)), ("larder", (begin + 5, end + 35)):
            if name in self.places:
                self.places[name].spells.append(Spell("excursion", *spell))
        self.report_slow_sensors(begin - 15)

        time.sleep(max(begin - self.now(), 0))
        self.events.append(outage := Spell("long reboot of gw-1", self.now(), math.inf))
        self.stop("gw-1")
        self.report_slow_sensors(begin + 45)
        time.sleep(max(end - self.now(), 0))
        self.start("gw-1")
        outage.end = self.now()

        self.report_slow_sensors(end + 36)
