#!/usr/bin/env python3
"""What a site with rooms and an alarm costs three gateways. Several programs take turns.

Each room has three thermometers, one at each gateway, and one alarm watches all rooms. Every second, each gateway gets one
batch with the readings that are due. All settings are the defaults.

The first gateway keeps its data in TMPDIR, and the others in /dev/shm. All writes to TMPDIR's block device are counted, as
by `sensorctl bench disk`, so use an otherwise idle device.
"""

import argparse
import json
import math
import os
import random
import re
import socket
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from contextlib import ExitStack
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[1]))
from gateways import running

GATEWAYS = range(3)
BATCH_MAX = 1000
# After so many flushes, the files of a new history's tail have their full length. Until then each page is written twice.
GROWING_FLUSHES = 2200
RULES = """
[[fusion.group]]
name = "{room}"
channels = ["{room}/*/temp"]

[[alarm]]
name = "too warm"
group = "*"
above = 40.0
for = "10m"
"""
ROWS = [
    "processor µs of all three for a reading",
    "processor ms a second, busiest gateway",
    "resident MB, largest gateway",
    "at its peak",
    "MB a day to the device of TMPDIR, first gateway",
]


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


def processor_s(pid: int) -> float:
    """The clock of a whole process, as clock_getcpuclockid(3) makes it."""
    return time.clock_gettime(~pid << 3 | 2)


def memory_kb(pid: int, name: str) -> int:
    """A field of proc_pid_status(5)."""
    return int(re.findall(rf"(?m)^{name}:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())[0])


def device_bytes(folder: Path) -> float:
    """The bytes written so far to a folder's block device, or NaN if it has none: see Linux's Documentation/block/stat.rst."""
    subprocess.run(["sync", "--file-system", folder], check=True)
    device = folder.stat().st_dev
    stat = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
    return int(stat.read_text().split()[6]) * 512 if stat.exists() else math.nan


class Site:
    """Three gateways with the rules, and their sensors."""

    def __init__(self, program: str, rooms: int, interval_s: int, cleanup: ExitStack) -> None:
        self.program, self.rooms, self.interval_s = program, rooms, interval_s
        self.folder = Path(cleanup.enter_context(tempfile.TemporaryDirectory(dir="/dev/shm")))
        self.measured = Path(cleanup.enter_context(tempfile.TemporaryDirectory()))
        self.apis = [f"127.0.0.1:{free_port()}" for _ in GATEWAYS]
        self.random = random.Random(1)

        peers = [f"127.0.0.1:{free_port()}" for _ in GATEWAYS]
        names = [f"gw-{number}" for number in GATEWAYS]
        cluster = f'name = "site"\nvoters.main = {json.dumps(names)}\nbootstrap = {json.dumps(peers)}'
        self.pids = []
        for name, peer, api in zip(names, peers, self.apis, strict=True):
            config = self.folder / f"{name}.toml"
            data = self.measured if name == names[0] else self.folder
            node = f'id = "{name}"\nlisten = "{peer}"\napi = "{api}"\ndata_dir = "{data / name}"'
            config.write_text(f"[node]\n{node}\n[cluster]\n{cluster}\n")
            self.pids.append(cleanup.enter_context(running(program, self.folder, "node", "--config", config)).pid)

        (self.folder / "rules.toml").write_text(RULES)
        self.ask("wait", "healthy")
        self.ask("rules", "apply", "rules.toml")

    def ask(self, *words: str) -> None:
        environment = os.environ | {"SENSORCTL_HOME": str(self.folder)}
        command = [str(Path(self.program).resolve()), "--node", self.apis[0], *words]
        done = subprocess.run(command, cwd=self.folder, env=environment, capture_output=True, text=True)
        if done.returncode:
            raise SystemExit(f"{self.program} {words[0]}: {done.stderr}{(self.folder / 'log').read_text()[-1000:]}")

    def report(self, seconds: int) -> int:
        """Lets the sensors report for this long, and returns the number of readings."""
        begun, count = time.monotonic(), 0
        for second in range(seconds):
            due = range(second % self.interval_s, self.rooms, self.interval_s)
            for gateway in GATEWAYS:
                for first in range(0, len(due), BATCH_MAX):
                    count += self.write(gateway, due[first : first + BATCH_MAX])
            time.sleep(max(0, begun + second + 1 - time.monotonic()))
        return count

    def write(self, gateway: int, rooms: range, query: str = "") -> int:
        values = {room: round(self.random.gauss(20, 0.1), 2) for room in rooms}
        batch = [{"channel": f"room-{room}/s{gateway}/temp", "value": value, "unit": "°C"} for room, value in values.items()]
        urllib.request.urlopen(f"http://{self.apis[gateway]}/v1/readings{query}", json.dumps(batch).encode(), 60).close()
        return len(batch)


def measure(program: str, sensors: int, interval_s: int, seconds: int) -> list[float]:
    """One figure for each of ROWS."""
    with ExitStack() as cleanup:
        site = Site(program, sensors // len(GATEWAYS), interval_s, cleanup)
        for _ in range(GROWING_FLUSHES):
            site.write(0, range(1), "?ack=disk")
        # A sensor's first reading costs more than the others.
        site.report(interval_s + 5)

        before = [processor_s(pid) for pid in site.pids]
        written_before = device_bytes(site.measured)
        begun = time.monotonic()
        readings = site.report(seconds)
        elapsed = time.monotonic() - begun
        used = [processor_s(pid) - earlier for pid, earlier in zip(site.pids, before, strict=True)]
        written = device_bytes(site.measured) - written_before

        resident_kb, peak_kb = (max(memory_kb(pid, name) for pid in site.pids) for name in ("VmRSS", "VmHWM"))
        site.ask("wait", "healthy")
        daily_bytes = written / elapsed * 86400
        return [sum(used) / readings * 1e6, max(used) / elapsed * 1e3, resident_kb / 1e3, peak_kb / 1e3, daily_bytes / 1e6]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", nargs="+", metavar="PROGRAM")
    parser.add_argument("--sensors", type=int, default=1000)
    parser.add_argument("--interval", type=int, default=10, help="seconds between the readings of a sensor")
    parser.add_argument("--seconds", type=int, default=60, help="how long each measurement takes")
    parser.add_argument("--rounds", type=int, default=3)
    args = parser.parse_args()

    results: dict[str, list[list[float]]] = {program: [] for program in args.programs}
    for _ in range(args.rounds):
        for program, rounds in results.items():
            rounds.append(measure(program, args.sensors, args.interval, args.seconds))

    print(f"| | {' | '.join(results)} |\n|---|{'---|' * len(results)}")
    for row, title in enumerate(ROWS):
        medians = [statistics.median(figures[row] for figures in rounds) for rounds in results.values()]
        print(f"| {title} | {' | '.join(f'{median:.0f}' for median in medians)} |")


if __name__ == "__main__":
    main()
