#!/usr/bin/env python3
"""check_releases.py PROGRAM RELEASED.xz: gateways of the newest release work beside new ones in a cluster with regions.

Five gateways in three regions begin with the packed program, and are upgraded by kill -9, some at a time. Then they go back.
All the while a client writes to each of them, and no confirmed reading may be lost.
"""

import itertools
import json
import lzma
import re
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.dont_write_bytecode = True
import fleet  # noqa: E402
from fleet import Fleet, Machine, eventually  # noqa: E402

REGIONS = {"hub": 3, "east": 1, "west": 1}
CONFIG = """
[node]
id = "{name}"
region = "{region}"
listen = "{address}:7401"
api = "127.0.0.1:7501"
data_dir = "{home}/data"

[cluster]
name = "mixed"
bootstrap = {bootstrap}

[cluster.voters]
{voters}

[hierarchy]
checkpoint_interval = "2s"
"""


def address(machine: Machine) -> str:
    return str(re.findall(r"inet ([\d.]+)", fleet.run(f"ip -n {machine.namespace} -4 address show eth0"))[0])


def configure(machines: list[Machine]) -> None:
    voters = "\n".join(f"{region} = {json.dumps([it.name for it in machines if it.region == region])}" for region in REGIONS)
    for machine in machines:
        bootstrap = json.dumps([f"{address(other)}:7401" for other in machines if other is not machine])
        machine.home.mkdir()
        text = CONFIG.format(**vars(machine), address=address(machine), bootstrap=bootstrap, voters=voters)
        (machine.home / "node.toml").write_text(text)


def restart(machine: Machine, program: Path) -> None:
    machine.kill()
    machine.program = program
    with (machine.home / "log").open("a") as log:
        command = machine.command("node", "--config", str(machine.home / "node.toml"))
        subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)


def ask(machine: Machine, *arguments: str) -> str:
    return machine.sensorctl("--node", "127.0.0.1:7501", *arguments)


def global_index(machine: Machine) -> int:
    """The newest global checkpoint of a gateway that calls the cluster healthy."""
    status = json.loads(ask(machine, "-o", "json", "status"))
    assert status["mode"] == "hierarchical" and status["checkpoint"], f"{machine.name}: {status}"
    return int(status["checkpoint"]["index"])


def suspicions(machines: list[Machine]) -> list[str]:
    return [line for machine in machines for line in (machine.home / "log").read_text().splitlines() if "suspect" in line]


def works(machines: list[Machine], stage: str) -> None:
    """All are healthy and get each other's readings, and global checkpoints go on without a suspicion."""
    eventually(lambda: [global_index(machine) for machine in machines])
    for machine in machines:
        ask(machine, "put", stage, "17.25")

    def all_have_all() -> None:
        for machine in machines:
            said = ask(machine, "get", f"*:{stage}")
            assert said.count("17.25") == len(machines), f"{machine.name} after {stage}:\n{said}"

    eventually(all_have_all)
    before, wanted = suspicions(machines), max(map(global_index, machines)) + 1

    def all_go_on() -> None:
        assert min(map(global_index, machines)) >= wanted, f"global checkpoints stop after {stage}"

    eventually(all_go_on)
    new = [line for line in suspicions(machines) if line not in before]
    assert not new, f"after {stage}: {new}"


def write_until(stop: threading.Event, machines: list[Machine]) -> set[tuple[str, int]]:
    """Writes rising numbers to the gateways in turn, and returns those that were confirmed."""
    confirmed = set()
    for number, machine in enumerate(itertools.cycle(machines)):
        if stop.wait(0.05):
            break
        if machine.attempt("--node", "127.0.0.1:7501", "put", "counter", str(number), "--ack", "disk").returncode == 0:
            confirmed.add((machine.name, number))
    return confirmed


def has_all(machine: Machine, confirmed: set[tuple[str, int]]) -> None:
    rows = map(json.loads, ask(machine, "get", "*:counter", "--since", "1h", "-o", "ndjson").splitlines())
    lost = confirmed - {(row["node"], row["value"]) for row in rows}
    assert not lost, f"{machine.name} lacks the confirmed readings {sorted(lost)}"


def upgrade(bed: Fleet, released: Path) -> None:
    hub, (east,), (west,) = (bed.hub(region, count) for region, count in REGIONS.items())
    configure(bed.machines)
    for machine in bed.machines:
        restart(machine, released)
    eventually(lambda: [global_index(machine) for machine in bed.machines])
    groups = {"some": [hub[0], east], "most": hub[1:], "all": [west]}
    stop = threading.Event()
    with ThreadPoolExecutor() as pool:
        writer = pool.submit(write_until, stop, bed.machines)
        try:
            for direction, program in ("up", bed.program), ("back", released):
                for stage, machines in groups.items():
                    for machine in machines:
                        restart(machine, program)
                    works(bed.machines, f"{direction}-{stage}")
        finally:
            stop.set()

    confirmed = writer.result()
    assert {name for name, _ in confirmed} == {machine.name for machine in bed.machines}, "a gateway has confirmed no write"
    eventually(lambda: has_all(west, confirmed))
    assert suspicions(bed.machines), "the logs do not tell of the kills, so they say nothing about suspicions"


def check(packed: Path) -> str:
    with fleet.start(Path(sys.argv[1])) as bed:
        released = bed.folder / "released"
        released.write_bytes(lzma.decompress(packed.read_bytes()))
        released.chmod(0o755)
        upgrade(bed, released)
    return f"ok: {packed.parent.name} beside new gateways, upgraded, and back"


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    if not fleet.is_possible():
        print("SKIPPED: released versions in network namespaces, since that needs root, iproute2 and nftables")
        sys.exit(0)
    print(check(Path(sys.argv[2])))
