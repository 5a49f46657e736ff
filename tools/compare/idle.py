#!/usr/bin/env python3
"""What one gateway with very many sensors costs while no reading arrives. Several programs take turns."""

import argparse
import json
import os
import re
import socket
import statistics
import subprocess
import tempfile
import time
import urllib.request
from pathlib import Path

BATCH = 1000
# Spans the periodic work of every two and three seconds, and ends before the readings are stale.
MEASURED_S = 12
# The last batch is in its groups, and the first checkpoint is written.
SETTLE_S = 6
ROWS = ["processor ms a second", "seconds for `status`", "private kB for a sensor"]


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


def processor_ms(pid: int) -> float:
    """`utime` and `stime`, see proc_pid_stat(5)."""
    fields = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) * 1000 / os.sysconf("SC_CLK_TCK")


def private_kb(pid: int) -> int:
    return int(re.findall(r"RssAnon:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())[0])


def write_readings(api: str, sensors: int) -> None:
    for first in range(0, sensors, BATCH):
        numbers = range(first, min(first + BATCH, sensors))
        body = json.dumps([{"channel": f"room-{number}/temp", "value": 21.5, "unit": "°C"} for number in numbers])
        request = urllib.request.Request(f"http://{api}/v1/readings", body.encode(), {"Content-Type": "application/json"})
        urllib.request.urlopen(request).close()


def measure(program: str, sensors: int, folder: Path) -> list[float]:
    """One figure for each of ROWS."""
    api = f"127.0.0.1:{free_port()}"
    config = folder / "gateway.toml"
    node = f'id = "gw-1"\nlisten = "127.0.0.1:{free_port()}"\napi = "{api}"\ndata_dir = "data"'
    config.write_text(f'[node]\n{node}\n[cluster]\nname = "idle"\nvoters.main = ["gw-1"]\n')
    environment = os.environ | {"SENSORCTL_HOME": str(folder)}

    def ask(*words: str) -> int:
        return subprocess.run([program, "--node", api, *words], env=environment, capture_output=True).returncode

    with subprocess.Popen([program, "node", "--config", config], env=environment, stderr=subprocess.DEVNULL) as gateway:
        try:
            if ask("wait", "healthy"):
                raise SystemExit(f"{program} does not start")
            empty_kb = private_kb(gateway.pid)
            write_readings(api, sensors)
            time.sleep(SETTLE_S)

            before_ms = processor_ms(gateway.pid)
            time.sleep(MEASURED_S)
            idle_ms = (processor_ms(gateway.pid) - before_ms) / MEASURED_S
            sensor_kb = (private_kb(gateway.pid) - empty_kb) / sensors

            begun = time.monotonic()
            ask("status")
            return [idle_ms, time.monotonic() - begun, sensor_kb]
        finally:
            gateway.kill()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", nargs="+", metavar="PROGRAM")
    parser.add_argument("--sensors", type=int, default=100_000)
    parser.add_argument("--rounds", type=int, default=5)
    args = parser.parse_args()

    results: dict[str, list[list[float]]] = {program: [] for program in args.programs}
    for _ in range(args.rounds):
        for program, rounds in results.items():
            with tempfile.TemporaryDirectory() as folder:
                rounds.append(measure(program, args.sensors, Path(folder)))

    print(f"| | {' | '.join(results)} |\n|---|{'---|' * len(results)}")
    for row, title in enumerate(ROWS):
        medians = [statistics.median(figures[row] for figures in rounds) for rounds in results.values()]
        print(f"| {title} | {' | '.join(f'{median:.3g}' for median in medians)} |")


if __name__ == "__main__":
    main()
