#!/usr/bin/env python3
"""What tables in and out cost, beside DuckDB: processor time of the client and one gateway together.

Needs Linux and `pip install duckdb`. Several programs take turns, to show what a change is worth.
"""

import argparse
import math
import os
import random
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).parents[1]))
from gateways import running  # noqa: E402

SENSORS = [f"room{number // 5}/t{number % 5}" for number in range(50)]
# A tenth of the sensors.
EXPORTED = "room0/"
STEP = timedelta(minutes=6)
# A gateway that uses less processor time in half a second has sealed and summarized all that it was given.
IDLE_SECONDS = 0.005

Figures = dict[str, float]


def write_table(path: Path, start: datetime, days: int, is_wide: bool) -> None:
    """Temperatures with a daily wave and noise, the same in every run."""
    noise = random.Random(1)
    with path.open("w") as file:
        file.write(f"time,{','.join(SENSORS)}\n" if is_wide else "time,sensor,value\n")
        for step in range(timedelta(days=days) // STEP):
            at = f"{start + step * STEP:%Y-%m-%dT%H:%M:%SZ}"
            wave = 3 * math.sin(2 * math.pi * (step * STEP / timedelta(days=1)))
            values = [f"{18 + number / 10 + wave + noise.gauss(0, 0.1):.2f}" for number in range(len(SENSORS))]
            if is_wide:
                file.write(f"{at},{','.join(values)}\n")
            else:
                file.writelines(f"{at},{sensor},{value}\n" for sensor, value in zip(SENSORS, values, strict=True))


def free_address() -> str:
    with socket.create_server(("127.0.0.1", 0)) as server:
        return f"127.0.0.1:{server.getsockname()[1]}"


class Gateway:
    def __init__(self, program: str, home: Path, api: str, pid: int) -> None:
        self.program, self.home, self.api, self.pid = program, home, api, pid

    def seconds(self) -> float:
        """Its processor time so far: see clock_getcpuclockid(3)."""
        return time.clock_gettime(~self.pid << 3 | 2)

    def seconds_when_idle(self) -> float:
        while True:
            before = self.seconds()
            time.sleep(0.5)
            if self.seconds() - before < IDLE_SECONDS:
                return before

    def run(self, *args: str, zone: str = "UTC") -> tuple[float, float]:
        """Runs a client. Returns the processor seconds of both, and the client's peak memory in MB."""
        before = self.seconds()
        env = {**os.environ, "SENSORCTL_HOME": str(self.home), "SENSORCTL_NODE": self.api, "TZ": zone}
        with (self.home / "output").open("w") as output:
            client = subprocess.Popen([self.program, *args], env=env, stdin=subprocess.DEVNULL, stdout=output)
            _, status, usage = os.wait4(client.pid, 0)
        if status != 0:
            raise SystemExit(f"{self.program} {' '.join(args)} failed")
        return usage.ru_utime + usage.ru_stime + self.seconds_when_idle() - before, usage.ru_maxrss * 1024 / 1e6

    def printed_lines(self) -> int:
        with (self.home / "output").open() as output:
            return sum(1 for _ in output)


@contextmanager
def started(program: str, folder: Path) -> Iterator[Gateway]:
    with tempfile.TemporaryDirectory(dir=folder) as name:
        home, api = Path(name), free_address()
        (home / "node.toml").write_text(
            f'[node]\nid = "gw-1"\nlisten = "{free_address()}"\napi = "{api}"\ndata_dir = "{home}/data"\n'
            '[cluster]\nbootstrap = []\n[cluster.voters]\nmain = ["gw-1"]\n'
        )
        with running(program, home, "node", "--config", "node.toml") as process:
            gateway = Gateway(program, home, api, process.pid)
            gateway.run("wait")
            yield gateway


def measure_sensorctl(program: str, table: Path, start: datetime, exported_rows: int) -> Figures:
    since = ["--since", f"{start:%Y-%m-%d}"]
    export = ["get", f"{EXPORTED}*", *since]
    by_day = ["get", "room*/*", *since, "--every", "1d", "-o", "csv"]
    figures: Figures = {}
    with started(program, table.parent) as gateway:
        figures["import, s"], _ = gateway.run("import", str(table))
        figures["export as CSV, s"], _ = gateway.run(*export, "-o", "csv")
        assert gateway.printed_lines() == 1 + exported_rows
        figures["export as a table, s"], _ = gateway.run(*export, "-o", "table")
        figures["export as JSON, s"], figures["its memory in the client, MB"] = gateway.run(*export, "-o", "json")
        figures["by day in Berlin, s"], _ = gateway.run(*by_day, zone="Europe/Berlin")
        figures["by day in Kolkata, s"], _ = gateway.run(*by_day, zone="Asia/Kolkata")
        figures["the same import again, s"], _ = gateway.run("import", str(table))
    return figures


def measure_duckdb(table: Path, is_wide: bool) -> Figures:
    """Runs in a process of its own, since a client's peak memory includes that of the process that starts it."""
    import duckdb  # type: ignore[import-not-found, unused-ignore]

    with tempfile.TemporaryDirectory(dir=table.parent) as folder, duckdb.connect(f"{folder}/readings.db") as database:

        def seconds(statement: str) -> float:
            before = time.process_time()
            database.execute(statement)
            return time.process_time() - before

        rows = "(UNPIVOT readings ON COLUMNS(* EXCLUDE time) INTO NAME sensor VALUE value)" if is_wide else "readings"
        exported = f"SELECT * FROM {rows} WHERE sensor LIKE '{EXPORTED}%' ORDER BY time, sensor"
        loaded = seconds(f"CREATE TABLE readings AS FROM read_csv('{table}'); CHECKPOINT")
        summarized = seconds(
            f"""CREATE TABLE minutes AS SELECT sensor, date_trunc('minute', time) AS time, count(value) AS count,
                    sum(value) AS sum, min(value) AS min, max(value) AS max FROM {rows} GROUP BY ALL ORDER BY 1, 2;
                CREATE TABLE hours AS SELECT sensor, date_trunc('hour', time) AS time, sum(count) AS count,
                    sum(sum) AS sum, min(min) AS min, max(max) AS max FROM minutes GROUP BY ALL ORDER BY 1, 2;
                CHECKPOINT"""
        )
        return {
            "import, s": loaded + summarized,
            "import without minute and hour tables, s": loaded,
            "export as CSV, s": seconds(f"COPY ({exported}) TO '{folder}/output.csv'"),
        }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", nargs="+", metavar="PROGRAM", help="an optimized build of sensorctl")
    parser.add_argument("--days", type=int, default=365, help="days of readings, 12,000 each")
    parser.add_argument("--rounds", type=int, default=3, help="figures are the medians of so many rounds")
    parser.add_argument("--wide", action="store_true", help="a column for each sensor, not a row for each reading")
    args = parser.parse_args()
    start = datetime.now(UTC).replace(hour=0, minute=0, second=0, microsecond=0) - timedelta(days=args.days + 1)
    exported_rows = timedelta(days=args.days) // STEP * sum(sensor.startswith(EXPORTED) for sensor in SENSORS)
    rounds: dict[str, list[Figures]] = {name: [] for name in [*args.programs, "DuckDB"]}
    with tempfile.TemporaryDirectory() as folder:
        table = Path(folder) / "readings.csv"
        write_table(table, start, args.days, args.wide)
        for _ in range(args.rounds):
            for program in args.programs:
                rounds[program].append(measure_sensorctl(program, table, start, exported_rows))
            with ProcessPoolExecutor(1) as process:
                rounds["DuckDB"].append(process.submit(measure_duckdb, table, args.wide).result())
    print(f"| | {' | '.join(rounds)} |\n|---|{'---|' * len(rounds)}")
    for what in dict.fromkeys(what for runs in rounds.values() for what in runs[0]):
        medians = [f"{statistics.median(one[what] for one in runs):.2f}" if what in runs[0] else "" for runs in rounds.values()]
        print(f"| {what} | {' | '.join(medians)} |")


if __name__ == "__main__":
    main()
