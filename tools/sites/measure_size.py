#!/usr/bin/env python3
"""measure_size.py PROGRAM [GATEWAYS [REGIONS]]: how long everyday commands take in a fleet of 500 gateways in 40 regions.

All gateways run in one process, on loopback. Each has ten sensors with five calibration records, in two labelled rooms with an
alarm each. Use a release build: an unoptimized one cannot start a hundred gateways on two cores.
"""

import json
import os
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path

BASE_PORT = 24000
ROOMS, PROBES, RECORDS = 2, 5, 5
START_TIMEOUT_S = 900


def cluster_file(regions: list[str]) -> str:
    nodes = (
        f'[[nodes]]\nid = "gw-{n}"\nregion = "{region}"\nlisten = "127.0.0.1:{BASE_PORT + 2 * n}"\napi = "{api(n)}"\n'
        for n, region in enumerate(regions)
    )
    return 'name = "size"\n' + "".join(nodes)


def api(gateway: int) -> str:
    return f"127.0.0.1:{BASE_PORT + 2 * gateway + 1}"


def table(kind: str, **keys: object) -> str:
    return f"[[{kind}]]\n" + "".join(f"{key} = {json.dumps(value)}\n" for key, value in keys.items())


def rules_file(regions: list[str], limit: float) -> str:
    tables = []
    for n, region in enumerate(regions):
        for room in (f"room-{n}-{number}" for number in range(ROOMS)):
            tables.append(table("fusion.group", name=room, label=f"Cold {room}", regions=[region], channels=[f"{room}/*/temp"]))
            tables.append(table("alarm", name=f"{room} is warm", group=room, quantity="temp", above=limit if n == 0 else 8.0))
            tables += (
                table("fusion.sensor", sensors=f"gw-{n}:{room}/p{probe}/temp", offset=year / 10, date=f"202{year}-01-31")
                for probe in range(PROBES)
                for year in range(RECORDS)
            )
    return "\n".join(tables)


def request(gateway: int, path: str, body: object = None) -> None:
    data = None if body is None else json.dumps(body).encode()
    headers = {"Content-Type": "application/json"}
    with urllib.request.urlopen(urllib.request.Request(f"http://{api(gateway)}{path}", data, headers)) as answer:
        answer.read()


def measure(name: str, action: Callable[[], object]) -> None:
    began = time.monotonic()
    action()
    print(f"{name}: {time.monotonic() - began:.1f} s", flush=True)


def main(program: str, gateways: int = 500, region_count: int = 40) -> None:
    regions = [f"site-{n * region_count // gateways}" for n in range(gateways)]
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        os.environ["SENSORCTL_HOME"] = name
        (folder / "cluster.toml").write_text(cluster_file(regions))

        def run(*words: str | Path, check: bool = True) -> int:
            done = subprocess.run([program, *words], capture_output=True, text=True)
            assert not (check and done.returncode), done.stderr
            return done.returncode

        def wait_until_healthy() -> None:
            deadline = time.monotonic() + START_TIMEOUT_S
            while run("status", check=False):
                assert cluster.poll() is None and time.monotonic() < deadline, (folder / "log").read_text()[-2000:]
                time.sleep(2)

        def write_readings() -> None:
            for n in range(gateways):
                channels = [f"room-{n}-{room}/p{probe}/temp" for room in range(ROOMS) for probe in range(PROBES)]
                request(n, "/v1/readings", [{"channel": channel, "value": 4.0, "unit": "°C"} for channel in channels])

        command = [program, "cluster", "start", "--in-process", "--config", str(folder / "cluster.toml")]
        cluster = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=(folder / "log").open("w"))
        try:
            measure("start", wait_until_healthy)
            measure("a reading of each sensor", write_readings)
            for what, limit in ("rules apply", 8.0), ("rules apply, two alarms changed", 9.0):
                (folder / "rules.toml").write_text(rules_file(regions, limit))
                measure(what, lambda: run("rules", "apply", folder / "rules.toml"))
                measure("  until healthy", wait_until_healthy)
            measure("status", lambda: run("status", check=False))
            measure("alarms", lambda: run("alarms", check=False))
            measure("the page's first screen", lambda: request(0, "/v1/overview"))
            measure("backup --all", lambda: run("backup", "--all", folder / "backup"))
        finally:
            cluster.terminate()
            cluster.wait()


if __name__ == "__main__":
    if not 2 <= len(sys.argv) <= 4:
        sys.exit(__doc__)
    main(sys.argv[1], *map(int, sys.argv[2:]))
