#!/usr/bin/env python3
"""check_arm.py PROGRAM EMULATOR ARM_PROGRAM: a program for ARM behaves like PROGRAM, and works beside it.

Both must be built from the same commit. EMULATOR is qemu-aarch64 or qemu-arm. Uses ports 23061 to 23063 and 23161 to 23163 on
loopback.
"""

import json
import shlex
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, contextmanager
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).parents[1]))
from gateways import running  # noqa: E402

TIMEOUT_S = 900
# Together they have faults of all kinds, a history, alarms, regions and a closed cluster.
SEEDS = [("mixed", 1), ("history", 1), ("alarms-regions", 1), ("closed", 1)]
GATEWAYS = (1, 2, 3)
# The byte of an ELF header that has the word size, and its value for 64 bits.
EI_CLASS, ELFCLASS64 = 4, 2
# The timeouts allow for emulation.
SETTINGS = """\
node = {{ id = "gw-{number}", listen = "127.0.0.1:2306{number}", api = "127.0.0.1:2316{number}" }}
cluster = {{ name = "arm", bootstrap = {others}, voters.main = {voters} }}
consensus = {{ checkpoint_interval = "2s", heartbeat_interval = "500ms", election_timeout = "3s" }}
fusion.group = [{{ name = "climate", channels = ["{{room}}/*/temp"] }}]
"""
# The last two are the hardest to write and read alike.
READINGS = {"cellar/a/temp": 4.1, "cellar/b/temp": 4.3, "cellar/c/temp": 3.9, "ice/a/temp": -0.0, "sun/a/temp": 1.7e308}
# ARM and x86 disagree on which of the two zeros is the greater one.
READINGS["ice/b/temp"] = 0.0


def run(program, *arguments):
    command = [program, *map(str, arguments)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, stdin=subprocess.DEVNULL)
    assert done.returncode == 0, f"{program.name} {arguments}: {done.stdout[-2000:]}{done.stderr[-2000:]}"
    return done


def ask(program, number, *arguments):
    return run(program, "--node", f"127.0.0.1:2316{number}", *arguments).stdout


def eventually(attempt):
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        try:
            return attempt()
        except AssertionError:
            if time.monotonic() > deadline:
                raise
        time.sleep(0.5)


def trace(program, scenario, seed):
    """The lines of a simulation, except for the memory that the process has used."""
    lines = run(program, "sim", "run", scenario, "--seed", seed, "--once", "--trace").stderr.splitlines()
    return [line for line in lines if not line.startswith("peak memory:")]


def check_traces(native, arm):
    for scenario, seed in SEEDS:
        ours, theirs = (trace(program, scenario, seed) for program in (native, arm))
        assert len(ours) > 1000, f"{scenario} has no trace"
        for our_line, their_line in zip(ours, theirs, strict=True):
            assert our_line == their_line, f"{scenario}, seed {seed}:\n{our_line}\n{their_line}"
        print(f"ok: seed {seed} of {scenario} has the same trace")


def configure(folder, numbers):
    for number in numbers:
        others = json.dumps([f"127.0.0.1:2306{other}" for other in numbers if other != number])
        voters = json.dumps([f"gw-{voter}" for voter in numbers])
        (folder / f"gw-{number}").mkdir(parents=True)
        (folder / f"gw-{number}/node.toml").write_text(SETTINGS.format(number=number, others=others, voters=voters))


@contextmanager
def cluster(folder, programs):
    with ExitStack() as stack:
        for number, program in enumerate(programs, 1):
            stack.enter_context(running(program, folder, "node", "--config", folder / f"gw-{number}/node.toml"))
        eventually(lambda: ask(programs[0], 1, "status"))
        yield


def values(program, number, *arguments):
    rows = json.loads(ask(program, number, "get", "gw-1:**", *arguments, "-o", "json"))["readings"]
    return {row["channel"]: row["value"] for row in rows}


def check_mixed(programs):
    """Each gateway leads once, and each kind of program recomputes the checkpoints and estimates of all."""
    for number in GATEWAYS:
        eventually(lambda number=number: ask(programs[0], number, "leader", "move", f"gw-{number}"))
        for channel, value in READINGS.items():
            ask(programs[0], 1, "put", "--ack", "checkpoint", "--timeout", "60s", "--unit", "°C", "--", channel, value)

    assert "cellar" in ask(programs[0], 1, "fuse"), "there is no room"
    for number in GATEWAYS:
        assert values(programs[0], number) == READINGS
        for program in set(programs):
            ask(program, number, "checkpoint", "verify")


def check_restore(folder, backup, program):
    configure(folder, [1])
    run(program, "checkpoint", "verify", backup)
    run(program, "restore", backup, "--config", folder / "gw-1/node.toml")
    with running(program, folder, "node", "--config", folder / "gw-1/node.toml"):

        def has_readings():
            assert values(program, 1) == READINGS

        eventually(has_readings)


def main(native, emulator, arm_program):
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        arm = folder / "arm"
        arm.write_text(f'#!/bin/sh\nexec {shlex.join([emulator, str(Path(arm_program).resolve())])} "$@"\n')
        arm.chmod(0o755)

        # lz4_flex packs short texts differently on 32 bits, and traces show the packed bytes.
        if Path(arm_program).read_bytes()[EI_CLASS] == ELFCLASS64:
            check_traces(native, arm)

        home = folder / "mixed"
        configure(home, GATEWAYS)
        # In the second round, each kind of program opens stores that the other has written.
        for programs in [native, arm, native], [arm, native, native]:
            with cluster(home, programs):
                check_mixed(programs)
                ask(programs[0], 1, "backup", folder / f"{programs[0].name}.ndjson")
        print("ok: both verify each other's checkpoints, and open each other's stores")

        for maker, reader in (native, arm), (arm, native):
            check_restore(folder / f"restored-{reader.name}", folder / f"{maker.name}.ndjson", reader)
        print("ok: both restore each other's backups")


if __name__ == "__main__":
    if len(sys.argv) != 4:
        sys.exit(__doc__)
    main(Path(sys.argv[1]).resolve(), *sys.argv[2:])
