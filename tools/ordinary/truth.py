"""What really happens at the site: its temperatures, and what its sensors have measured."""

from __future__ import annotations

import itertools
import math
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from home import Site

EVENTS = "broker-restart bridge-restart device-restart reboot reboot reload rules database-away receiver-away".split()
EVENTS += "acknowledge backup failed-polls failed-polls".split()
# What a temperature does, and for how many seconds. `hover` crosses the limit after 50 s beyond it, `wobble` from its start.
SPELLS = {"excursion": 110, "hover": 95, "wobble": 110, "door": 10, "spread": 90}
# `slow` are sensors that report every few minutes, without times.
# `chatter` is what devices send besides measurements: Tasmota's discovery, and a Shelly's ids.
PARTS = "zigbee tasmota esphome shelly probe logger second-reader steady chatter mqtt-output queue slow".split()
COUNTS = ["missed", "false", "flood", "heartbeat", "unhealthy", "answers", "junk"]
GATEWAYS = ["gw-1", "gw-2", "gw-3"]
# In seconds. Times count from the end of the warm-up.
FOR, SLACK, HEARTBEAT_GAP, WARM_UP, UPLOAD_EVERY, UPLOAD_AGE, OUTAGE = 30, 60, 45, 25, 45, 15, 70
SLOW_PERIOD = 120  # of the sensors that report every few minutes
Json = dict[str, Any]
Series = list[tuple[float, float]]  # times and values


@dataclass
class Spell:
    kind: str
    begin: float
    end: float


class Place:
    """A room or an appliance, with its true temperature and its alarm. Its corners are `apart` from its middle."""

    def __init__(
        self, site: Site, name: str, usual: float, rule: Json, kinds: str, lateness: float = 0, apart: float = 0.1
    ) -> None:
        self.name, self.usual, self.rule, self.lateness, self.apart = name, usual, rule, lateness, apart
        self.spells = list[Spell]()
        self.sign, self.cause = (1, "above") if "above" in rule else (-1, "below")
        self.limit: float = rule[self.cause]
        self.until: float = rule["until" if "until" in rule else self.cause]
        self.swing = 0 if apart > 1 or not kinds and site.has("steady") else 0.6
        self.phase = site.rng.uniform(0, 7)
        at = site.rng.uniform(5, 20 if " " in kinds else 160)
        for kind in itertools.cycle(site.rng.sample(kinds.split(), len(kinds.split()))):
            if (end := at + SPELLS[kind] + site.rng.uniform(0, 15) * (kind == "excursion")) > site.length - lateness:
                break
            self.spells += [Spell(kind, at, end)] if site.has(kind) else []
            at = end + (55 if " " in kinds else site.rng.uniform(100, 300))

    def temperature(self, at: float, corner: int = 0) -> float:
        calm = self.usual + self.swing * math.sin(at / 55 + self.phase) + self.apart * corner
        if not (spell := next((spell for spell in self.spells if spell.begin <= at < spell.end), None)):
            return calm
        age, ramp = at - spell.begin, 3 if spell.kind == "door" else 15
        beyond = {"hover": 0.4 if age < 50 or age % 8 < 4 else -0.4, "wobble": 0.1 if age % 10 < 5 else -0.1, "door": 2}.get(
            spell.kind, 3 + age / 50
        )
        aim = calm + 2 * corner if spell.kind == "spread" else self.limit + self.sign * beyond + self.apart * corner
        return calm + (aim - calm) * min(1, age / ramp, (spell.end - at) / ramp)


@dataclass
class Sensor:
    make: str
    name: str
    pattern: str
    place: Place
    period: float  # the shortest time between two reports
    change: float = 0  # the least change that it reports
    corner: int = 0  # of its room
    sent: Series = field(default_factory=list)
    is_owed: bool = True
    reported: float = -math.inf  # when it last did, with or without a value
    fails_from: float = math.inf  # its first report after this time has no value

    def measure(self, at: float) -> float:
        self.sent.append((at, value := round(self.place.temperature(at, self.corner), 1)))
        return value

    def held(self, begin: float, end: float) -> list[float]:
        """For each second, the value that was reported last."""
        return [next((v for t, v in reversed(self.sent) if t <= at), self.sent[0][1]) for at in range(int(begin), int(end))]
