"""The devices and servers that the gateways talk to."""

from __future__ import annotations

import contextlib
import gzip
import http.client
import http.server
import json
import math
import select
import socket
import struct
import time
from typing import TYPE_CHECKING, Any

from truth import (
    WARM_UP,
    Json,
    Sensor,
)

if TYPE_CHECKING:
    from home import Site

WILLS = {
    "queue": ("crate/status", "online", "offline"),
    "slow": ("pantry/status", "online", "offline"),
    "zigbee": ("zigbee2mqtt/bridge/state", '{"state":"online"}', '{"state":"offline"}'),
    "esphome": ("desk/status", "online", "offline"),
    "tasmota": ("tele/bench/LWT", "Online", "Offline"),
    "shelly": ("shellyplus1pm-0011/online", "true", "false"),
}


class Device:
    """A client of the broker, which connects again when it is cut off."""

    def __init__(self, site: Site, make: str) -> None:
        self.site, self.make, self.sensors = site, make, [sensor for sensor in site.sensors if sensor.make == make]
        self.off_until, self.minute, self.is_starting, self.cache = -math.inf, 0.0, True, dict[str, Json]()

    def send(self, head: int, *parts: str | bytes) -> None:
        body = b"".join(
            part if isinstance(part, bytes) else struct.pack(">H", len(part.encode())) + part.encode() for part in parts
        )
        self.link.sendall(bytes([head, len(body)] if len(body) < 128 else [head, len(body) & 127 | 128, len(body) >> 7]) + body)
        if head & 0xFE != 0x30 and len(self.link.recv(4)) < 4:  # Only a message of QoS 0 has no answer.
            raise ConnectionError

    def say(self, topic: str, payload: Any, retain: bool = False) -> None:
        text, qos = (
            payload if isinstance(payload, str) else json.dumps(payload, ensure_ascii=False),
            self.make in ("zigbee", "shelly", "queue", "slow"),
        )
        self.send(0x30 | qos << 1 | retain, topic, b"\0\1" * qos, text.encode())

    def greet(self) -> None:
        topic, online, offline = WILLS[self.make]
        self.send(0x10, "MQTT", b"\x04\x26\xff\xff", self.make, topic, offline)
        self.say(topic, online, True)
        if self.make == "zigbee" and self.is_starting:
            for sensor in self.sensors:
                self.say(f"zigbee2mqtt/{sensor.name}/availability", online, True)
            for name, state in self.cache.items():
                self.say(f"zigbee2mqtt/{name}", state)
        elif self.make == "esphome":
            self.say(
                "homeassistant/sensor/desk/bme280_temperature/config",
                {
                    "name": "BME280 Temperature",
                    "dev_cla": "temperature",
                    "unit_of_meas": "°C",
                    "stat_t": "desk/sensor/bme280_temperature/state",
                    "avty_t": topic,
                    "dev": {"ids": "desk"},
                },
                True,
            )
        elif self.make == "tasmota" and self.site.has("chatter"):
            self.say(
                "tasmota/discovery/020000000001/config",
                {
                    "dn": "bench",
                    "mac": "020000000001",
                    "ofln": offline,
                    "onln": online,
                    "t": "bench",
                    "ft": "%prefix%/%topic%/",
                    "tp": ["cmnd", "stat", "tele"],
                    "rl": [0] * 32,
                    "btn": [0] * 32,
                    "ver": 1,
                },
                True,
            )
            self.sensors[0].is_owed, copy = (
                True,
                {"AM2301": {"Temperature": self.sensors[0].measure(self.site.now())}, "TempUnit": "C"},
            )
            self.say("tasmota/discovery/020000000001/sensors", {"sn": copy, "ver": 1}, True)
        self.is_starting = False

    def notify(self, part: str, state: Json) -> None:
        params = (
            {"ts": round(time.time(), 2), part: {"id": int(part.split(":")[1]), **state}}
            if self.site.has("chatter")
            else {part: state}
        )
        self.say("shellyplus1pm-0011/events/rpc", {"src": "shellyplus1pm-0011", "method": "NotifyStatus", "params": params})

    def report(self, sensor: Sensor, at: float) -> None:
        sensor.is_owed, sensor.reported = True, at
        if at >= sensor.fails_from:
            self.say(sensor.pattern, "nan")
            sensor.is_owed, sensor.fails_from = False, math.inf
            return

        value = sensor.measure(at)
        if self.make == "zigbee":
            self.cache[sensor.name] = {
                "battery": 90,
                "humidity": 55.5,
                "last_seen": self.site.stamp(at),
                "linkquality": 80,
                "temperature": value,
            }
            self.say(f"zigbee2mqtt/{sensor.name}", self.cache[sensor.name])
        elif self.make == "tasmota":
            self.say(
                "tele/bench/SENSOR",
                {"Time": self.site.stamp(at)[:19], "AM2301": {"Temperature": value, "Humidity": 61.0}, "TempUnit": "C"},
            )
        elif self.make == "esphome":
            self.say("desk/sensor/bme280_temperature/state", str(value), True)
        elif self.make in ("queue", "slow"):
            self.say(sensor.pattern, str(value))
        else:
            self.notify(sensor.name, {"tC": value, "tF": round(value * 1.8 + 32, 1)})
        sensor.is_owed = False

    def play(self) -> None:
        while True:
            with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", self.site.port + 10), 20) as self.link:
                self.greet()
                while not select.select([self.link], [], [], 0.3)[0] and (at := self.site.now()) > self.off_until:
                    for s in self.sensors:
                        if (
                            s.is_owed
                            or at - s.reported >= s.period
                            and abs(s.place.temperature(at, s.corner) - s.sent[-1][1]) >= s.change
                        ):
                            self.report(s, at)
                    if self.make == "shelly" and self.minute != at // 60:
                        self.minute = at // 60
                        self.notify("switch:0", {"aenergy": {"total": round(900 + at / 60, 3)}})
            time.sleep(max(2, self.off_until - self.site.now()))


class Web(http.server.BaseHTTPRequestHandler):
    """The probe, the webhook, the heartbeat's watcher and the database."""

    site: Site

    def do_POST(self) -> None:
        site, body = self.site, self.rfile.read(size := int(self.headers.get("content-length") or 0))
        status, text = 503 if self.path.startswith(site.away) or len(body) < size else 204, ""
        if self.path == "/probe" and status == 204:
            values = {s.name: s.measure(max(site.now(), -WARM_UP)) for s in site.sensors if s.make == "probe"}
            status, text = 200, json.dumps(values)
        elif status == 204:
            body = gzip.decompress(body) if self.headers.get("content-encoding") == "gzip" else body
            site.received.append((self.path.split("?")[0], site.now(), body.decode()))
        with contextlib.suppress(OSError):
            self.wfile.write(f"HTTP/1.0 {status} -\r\ncontent-length: {len(text)}\r\n\r\n{text}".encode())

    do_GET = do_POST
