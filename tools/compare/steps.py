#!/usr/bin/env python3
"""The longest step of a gateway's node at a large site, through six events. Several programs take turns.

A node sends no heartbeat during a step. Its thread also answers `/livez`, so a step is the processor time that this thread
spends between two answers. The site is that of rooms.py, with a second alarm on all sensors.

Ends with 1 if a step of the last program is longer than the goal.
"""

import argparse
import http.client
import json
import os
import signal
import sys
import threading
import time
import urllib.request
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from pathlib import Path

from rooms import BATCH_MAX, GATEWAYS, RULES, Site

GOAL_S = 0.2
POLL_S = 0.005
ON_SENSORS = '[[alarm]]\nname = "probe too warm"\nsensor = "**/temp"\nabove = 50.0\nfor = "10m"\n'
# A gateway's readings stop after it has been lost for 90 s.
LOST_S = 100
IMPORTED_ROOMS = 1000
IMPORTED_ROWS = 100
LATE_BY = timedelta(seconds=20)


def longest_step_s(pid: int, api: str, is_over: threading.Event) -> float:
    """By the first field of the main thread's schedstat: see Linux's Documentation/scheduler/sched-stats.rst."""
    schedstat = Path(f"/proc/{pid}/task/{pid}/schedstat")
    connection = http.client.HTTPConnection(api, timeout=600)
    before, longest = int(schedstat.read_text().split()[0]), 0
    while not is_over.wait(POLL_S):
        connection.request("GET", "/livez")
        connection.getresponse().read()
        now = int(schedstat.read_text().split()[0])
        before, longest = now, max(longest, now - before)
    connection.close()
    return longest / 1e9


def during(site: Site, event: Callable[[Site], None], settle_s: int) -> float:
    """The longest step of any gateway during an event, and for some time after it."""
    is_over = threading.Event()
    with ThreadPoolExecutor() as pool:
        steps = [pool.submit(longest_step_s, pid, api, is_over) for pid, api in zip(site.pids, site.apis, strict=True)]
        try:
            event(site)
            time.sleep(settle_s)
        finally:
            is_over.set()
        return max(step.result() for step in steps)


def apply_rules(site: Site, ttl: str, limit: float) -> None:
    rules = RULES.replace("[[alarm]]", f'ttl = "{ttl}"\n[[alarm]]').replace("40.0", str(limit))
    (site.folder / "rules.toml").write_text(f'{rules}{ON_SENSORS}[[fusion.sensor]]\nsensors = "**"\nttl = "{ttl}"\n')
    site.ask("rules", "apply", "rules.toml")


def write_all(site: Site) -> None:
    for gateway in GATEWAYS:
        for first in range(0, site.rooms, BATCH_MAX):
            site.write(gateway, range(site.rooms)[first : first + BATCH_MAX], "?ack=memory")
    site.ask("wait", "converged", "--timeout", "300")


def change_leader(site: Site) -> None:
    site.ask("leader", "move", "gw-1")


def change_rules(site: Site) -> None:
    apply_rules(site, "2h", 41.0)


def import_table(site: Site) -> None:
    channels = [f"room-{room}/s0/temp (°C)" for room in range(min(site.rooms, IMPORTED_ROOMS))]
    start = int(time.time()) - 2 * 60 * IMPORTED_ROWS
    rows = [f"{start + 60 * row}{',20.5' * len(channels)}" for row in range(IMPORTED_ROWS)]
    (site.folder / "table.csv").write_text("\n".join([",".join(["time", *channels]), *rows, ""]))
    site.ask("import", "table.csv")


def put_late_reading(site: Site) -> None:
    reading = {"channel": "room-0/s0/temp", "value": 20.5, "unit": "°C", "time": (datetime.now(UTC) - LATE_BY).isoformat()}
    urllib.request.urlopen(f"http://{site.apis[0]}/v1/readings", json.dumps(reading).encode(), 60).close()


def lose_gateway(site: Site) -> None:
    os.kill(site.pids[2], signal.SIGSTOP)
    try:
        time.sleep(LOST_S)
    finally:
        os.kill(site.pids[2], signal.SIGCONT)


def silence_sensors(site: Site) -> None:
    """Lasts until the alarms have rung."""
    apply_rules(site, "5s", 41.0)
    time.sleep(60)


EVENTS: dict[str, Callable[[Site], None]] = {
    "a change of leader": change_leader,
    "a change of rules": change_rules,
    "an import": import_table,
    "a late reading": put_late_reading,
    "a gateway's loss and return": lose_gateway,
    "all sensors fall silent": silence_sensors,
}


def measure(program: str, sensors: int, settle_s: int) -> list[float]:
    """One figure for each of EVENTS."""
    with ExitStack() as cleanup:
        site = Site(program, sensors // len(GATEWAYS), 60, cleanup)
        site.ask("leader", "move", "gw-0")
        apply_rules(site, "1h", 40.0)

        steps = []
        for name, event in EVENTS.items():
            write_all(site)
            steps.append(during(site, event, settle_s))
            print(f"{program}: {name}: {steps[-1]:.3f} s", file=sys.stderr)
        return steps


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", nargs="+", metavar="PROGRAM")
    parser.add_argument("--sensors", type=int, default=100_000)
    parser.add_argument("--settle", type=int, default=30, help="seconds for which each event is followed")
    args = parser.parse_args()

    results = [measure(program, args.sensors, args.settle) for program in args.programs]

    print(f"| longest step, processor seconds | {' | '.join(args.programs)} |\n|---|{'---|' * len(results)}")
    for row, name in enumerate(EVENTS):
        print(f"| {name} | {' | '.join(f'{steps[row]:.3f}' for steps in results)} |")
    sys.exit(max(results[-1]) > GOAL_S)


if __name__ == "__main__":
    main()
