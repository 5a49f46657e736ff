"""conformance.py [--short] [TARGET...]: takes outputs through one story against the real programs, and compares row by row.

Targets are prometheus, influxdb, victoriametrics, jetstream, minio and mosquitto; all if none is named. SENSORCTL names the
program to test. The 300 ports from PORT on, 28500 if unset, must be free. --short ends the story after the kills.
"""

import contextlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterable
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any

from targets import ALL, Mosquitto, Row, Target, request

PORT = int(os.environ.get("PORT", "28500"))
GATEWAYS = ["gw-1", "gw-2", "gw-3"]
TIMEOUT_S = 240
DAY_MS = 86_400_000
SETTINGS = """
[defaults.consensus]
checkpoint_interval = "1s"
bodies_kept = 1000
[[defaults.fusion.derived]]
name = "total"
operation = "sum"
of = ["load/*/power"]
[[defaults.fusion.sensor]]
sensors = "load/a/power"
offset = 2.0
"""


def now_ms() -> int:
    return time.time_ns() // 1_000_000


def timestamp(ms: int) -> str:
    return datetime.fromtimestamp(ms / 1000, UTC).isoformat(timespec="milliseconds")


def expect(what: str, problem: Callable[[], object]) -> None:
    """Waits until `problem` returns nothing, or ends the script with what it returns."""
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        try:
            found = problem()
        except OSError as error:
            found = error
        if not found:
            return
        if time.monotonic() > deadline:
            sys.exit(f"FAILED {what}: {found}")
        time.sleep(0.5)


class Story:
    """A closed cluster of three gateways, and the rows that each target must have."""

    def __init__(self, folder: Path, targets: list[Target]) -> None:
        self.folder = folder
        self.targets = targets
        self.expected: dict[Target, set[Row]] = {target: set() for target in targets}
        self.newest: dict[str, float] = {}
        self.count = 0
        self.running = list(GATEWAYS)

    def cli(self, *words: str, codes: Iterable[int] = (0,)) -> str:
        environment = {"PATH": os.environ["PATH"], "HOME": str(self.folder), "SENSORCTL_HOME": str(self.folder)}
        command = [os.environ["SENSORCTL"], *words]
        done = subprocess.run(command, env=environment, stdin=subprocess.DEVNULL, capture_output=True, text=True)
        if done.returncode not in codes:
            raise OSError(f"sensorctl {' '.join(words)} ends with {done.returncode}: {done.stdout}{done.stderr}")
        return done.stdout

    def outputs(self) -> Any:
        return json.loads(self.cli("outputs", "-o", "json", codes=(0, 3, 4)))["outputs"]

    def post(self, gateway: str, readings: list[dict[str, object]]) -> None:
        port = PORT + 201 + GATEWAYS.index(gateway)
        for first in range(0, len(readings), 1000):
            request(port, "/v1/readings", json.dumps(readings[first : first + 1000]).encode(), ack="mirrored")

    def write(self, gateway: str, channel: str, times: Iterable[int], to: Iterable[Target]) -> None:
        rows = [(gateway, channel, at, float(self.count + number)) for number, at in enumerate(times)]
        self.count += len(rows)
        self.post(gateway, [{"channel": channel, "time": timestamp(at), "value": value} for _, _, at, value in rows])
        for target in to:
            self.expected[target].update(rows)

    def write_live(self) -> None:
        for gateway in self.running * 3:
            self.write(gateway, "story/live", [now_ms()], self.targets)
            self.newest[gateway] = self.count - 1

    def seal(self) -> None:
        """A megabyte of readings that no output wants makes each gateway seal a block."""
        for gateway in self.running:
            first = now_ms() - 6000
            times = range(first, first + 6000)
            self.post(gateway, [{"channel": "filler", "time": timestamp(at), "value": 0, "note": f"{at:0200}"} for at in times])

    def difference(self, target: Target, once: bool) -> str:
        stored = Counter(target.rows())
        expected = self.expected[target]
        if isinstance(target, Mosquitto):
            expected = {(gateway, "story/live", 0, value) for gateway, value in self.newest.items()}
        problems = {
            "missing": [row for row in expected if row not in stored and (row[0] in self.running or not target.has_files)],
            "unexpected": [row for row in stored if row not in expected],
            "twice": [row for row, count in stored.items() if once and count > 1],
        }
        return "; ".join(f"{len(rows)} {name}, such as {min(rows)}" for name, rows in problems.items() if rows)

    def compare(self, chapter: str, once: bool = True) -> None:
        self.write_live()
        if any(target.has_files for target in self.targets):
            self.seal()
        for target in self.targets:
            expect(f"{chapter}, {target.name}", partial(self.difference, target, once))
        print(f"ok     {chapter}: every row is there{', once' if once else ''}", flush=True)

    def start(self) -> None:
        file = self.folder / "cluster.toml"
        nodes = "".join(f'[[nodes]]\nid = "{gateway}"\n' for gateway in GATEWAYS)
        outputs = "".join(target.settings() for target in self.targets)
        file.write_text(f'name = "story"\nbase_port = {PORT + 100}\n{SETTINGS}{outputs}{nodes}')
        self.cli("cluster", "start", "--config", str(file), "--detach")
        self.running = list(GATEWAYS)

    def lacks_computed_values(self) -> list[str]:
        self.post("gw-1", [{"channel": f"load/{name}/power", "value": 10, "unit": "W", "sigma": 1} for name in "ab"])
        return [target.name for target in self.targets if not target.has_estimate("total", 22)]

    def orderly_restarts(self) -> None:
        for gateway in GATEWAYS:
            self.write_live()
            self.cli("cluster", "restart", gateway)
            self.cli("wait", "healthy", "--timeout", str(TIMEOUT_S))
        for _ in range(2):
            self.write_live()
            self.cli("cluster", "stop")
            self.start()
        self.compare("orderly restarts")

    def outage_and_slow_link(self) -> None:
        for target in self.targets:
            target.link.is_cut = True
        self.write("gw-1", "story/backlog", range(now_ms() - 600_000, now_ms() - 300_000, 100), self.targets)
        self.write_live()
        expect("the outage is listed", lambda: all(row["state"] != "failing" for row in self.outputs()))
        self.cli("outputs", "test", self.outputs()[0]["name"], codes=[1])
        for target in self.targets:
            target.link.bytes_per_second = 16_000
            target.link.is_cut = False
        self.compare("an outage, then 128 kbit/s")
        for target in self.targets:
            target.link.bytes_per_second = 0

    def kills(self) -> None:
        expect("a sender is listed", lambda: not any(row["sends_estimates"] for row in self.outputs()))
        sender = max(self.outputs(), key=lambda row: bool(row["sends_estimates"]))["gateway"]
        self.write_live()
        self.cli("cluster", "kill", sender)
        self.running.remove(sender)
        self.compare("kill -9 of the sender", once=False)
        self.write_live()
        for gateway in self.running:
            self.cli("cluster", "kill", gateway)
        self.start()
        self.compare("kill -9 of all", once=False)

    def old_readings(self) -> None:
        expect("repeats do not count as lost", lambda: [row for row in self.outputs() if row["skipped"]])
        self.write("gw-2", "story/live", [now_ms() - 1_800_000], [it for it in self.targets if it.takes_late])
        self.compare("a late reading", once=False)
        first = now_ms() - 60 * DAY_MS
        self.write("gw-3", "story/old", range(first, first + 5 * DAY_MS, 60_000), [it for it in self.targets if it.takes_expired])
        self.write("gw-3", "story/old", [now_ms()], self.targets)
        self.compare("an import beyond retention", once=False)
        names = {target.name for target in self.targets}
        lacking = {name: count for name, count in {"prometheus": 7201, "influxdb": 7200}.items() if name in names}
        expect("skipped readings are counted", lambda: self.skipped() != lacking and self.outputs())
        self.cli("cluster", "restart", "gw-3")
        expect("and reported after a restart", lambda: set(lacking) - self.with_problems("gw-3"))

    def with_problems(self, gateway: str) -> set[str]:
        return {row["name"] for row in self.outputs() if row["gateway"] == gateway and row["problems"]}

    def skipped(self) -> dict[str, int]:
        return dict(sum((Counter({row["name"]: row["skipped"]}) for row in self.outputs()), Counter[str]()))

    def resend(self) -> None:
        for target in self.targets:
            if target.name == "influxdb":
                request(target.port, "/query", b"", db="story", q="DROP MEASUREMENT sensorctl_reading")
                expect("resend", lambda: not self.cli("outputs", "resend", "influxdb", "--since", "1d"))
                self.compare("a time span sent again", once=False)

    def run(self, is_short: bool) -> None:
        self.start()
        self.compare("normal flow")
        expect("derived and calibrated values arrive", self.lacks_computed_values)
        self.orderly_restarts()
        self.outage_and_slow_link()
        self.kills()
        if not is_short:
            self.old_readings()
            self.resend()


def main() -> None:
    kinds = {kind.__name__.lower(): kind for kind in ALL}
    names = [word for word in sys.argv[1:] if word != "--short"]
    if unknown := set(names) - set(kinds):
        sys.exit(f"no target {min(unknown)}; there are {', '.join(kinds)}")
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as cleanup:
        targets = []
        for number, name in enumerate(names or kinds):
            programs = [kinds[name].program, *(["duckdb", "curl"] if kinds[name].has_files else [])]
            if not all(map(shutil.which, programs)):
                print(f"SKIPPED: {name}, which needs {', '.join(programs)}")
                continue
            targets.append(kinds[name](Path(folder), PORT + 10 * number))
            cleanup.callback(targets[-1].stop)
            expect(f"{name} starts", targets[-1].prepare)
        if targets:
            story = Story(Path(folder), targets)
            cleanup.callback(story.cli, "cluster", "destroy", "--name", "story", "--yes", codes=(0, 1))
            story.run("--short" in sys.argv)


if __name__ == "__main__":
    main()
