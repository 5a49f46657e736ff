#!/usr/bin/env python3
"""measure_size.py PROGRAM [REGIONS [GATEWAYS]]: how long everyday commands take in a fleet of 40 regions with 13 gateways each.

All gateways run in one process, on loopback. Each has ten sensors with five calibration records, in two labelled rooms with an
alarm each. Use a release build: an unoptimized one cannot start a hundred gateways on two cores.
"""

import json
import os
import subprocess
import sys
import tempfile
import threading
import time
import tomllib
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).parents[1]))
from gateways import running  # noqa: E402

ROOMS, PROBES, RECORDS = 2, 5, 5
START_TIMEOUT_S = 900
PAGE_REFRESH_S = 2


def table(kind: str, **keys: object) -> str:
    return f"[[{kind}]]\n" + "".join(f"{key} = {json.dumps(value)}\n" for key, value in keys.items())


def rules_file(nodes: list[dict[str, str]], limit: float) -> str:
    tables = []
    for n, node in enumerate(nodes):
        for room in (f"room-{n}-{number}" for number in range(ROOMS)):
            channels = [f"{room}/*/temp"]
            tables.append(table("fusion.group", name=room, label=f"Cold {room}", regions=[node["region"]], channels=channels))
            tables.append(table("alarm", name=f"{room} is warm", group=room, quantity="temp", above=limit if n == 0 else 8.0))
            tables += (
                table("fusion.sensor", sensors=f"{node['id']}:{room}/p{probe}/temp", offset=year / 10, date=f"202{year}-01-31")
                for probe in range(PROBES)
                for year in range(RECORDS)
            )
    return "\n".join(tables)


def request(node: dict[str, str], path: str, body: object = None) -> None:
    data = None if body is None else json.dumps(body).encode()
    headers = {"Content-Type": "application/json"}
    with urllib.request.urlopen(urllib.request.Request(f"http://{node['api']}{path}", data, headers)) as answer:
        answer.read()


@contextmanager
def page_open(node: dict[str, str]) -> Iterator[None]:
    """Asks for the overview as often as an open page does."""
    closed = threading.Event()

    def refresh() -> None:
        while not closed.is_set():
            request(node, "/v1/overview")
            closed.wait(PAGE_REFRESH_S)

    with ThreadPoolExecutor() as pool:
        page = pool.submit(refresh)
        try:
            yield
        finally:
            closed.set()
        page.result()


def measure(name: str, action: Callable[[], object]) -> None:
    began = time.monotonic()
    action()
    print(f"{name}: {time.monotonic() - began:.1f} s", flush=True)


def main(program: str, regions: int = 40, each: int = 13) -> None:
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        os.environ["SENSORCTL_HOME"] = name
        nodes: list[dict[str, str]] = []

        def run(*words: str | Path, check: bool = True) -> int:
            done = subprocess.run([program, *words], capture_output=True, text=True)
            assert not (check and done.returncode), done.stderr
            return done.returncode

        def wait_until_healthy() -> None:
            deadline = time.monotonic() + START_TIMEOUT_S
            # The founders are healthy before the others have started.
            while f"{regions * each} gateways in" not in (folder / "log").read_text() or run("status", check=False):
                assert cluster.poll() is None and time.monotonic() < deadline, (folder / "log").read_text()[-2000:]
                time.sleep(2)

        def write_readings() -> None:
            for n, node in enumerate(nodes):
                channels = [f"room-{n}-{room}/p{probe}/temp" for room in range(ROOMS) for probe in range(PROBES)]
                request(node, "/v1/readings", [{"channel": channel, "value": 4.0, "unit": "°C"} for channel in channels])

        shape = ["--regions", str(regions), "--nodes", str(each)]
        with running(program, folder, "cluster", "start", "--in-process", *shape, "--base-port", "24000") as cluster:
            measure("start", wait_until_healthy)
            nodes += (tomllib.loads(file.read_text())["node"] for file in sorted(folder.glob("clusters/*/nodes/*/node.toml")))
            measure("a reading of each sensor", write_readings)
            for what, limit in ("rules apply", 8.0), ("rules apply, two alarms changed", 9.0):
                (folder / "rules.toml").write_text(rules_file(nodes, limit))
                measure(what, lambda: run("rules", "apply", folder / "rules.toml"))
                measure("  until healthy", wait_until_healthy)
            measure("the page's first screen", lambda: request(nodes[0], "/v1/overview"))
            with page_open(nodes[0]):
                measure("status", lambda: run("status", check=False))
                measure("alarms", lambda: run("alarms", check=False))
                measure("backup --all", lambda: run("backup", "--all", folder / "backup"))
                measure("  until healthy", wait_until_healthy)


if __name__ == "__main__":
    if not 2 <= len(sys.argv) <= 4:
        sys.exit(__doc__)
    main(sys.argv[1], *map(int, sys.argv[2:]))
