#!/usr/bin/env python3
"""How long a client waits after a leader is lost, beside etcd: from the signal until a linearizable read at another member
is answered under a new leader. All settings are the defaults, and the systems take turns.

etcd is left out unless it is installed (apt-get install etcd-server). Several programs show what a change is worth.
"""

import argparse
import json
import os
import random
import shutil
import signal
import socket
import statistics
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Callable
from contextlib import ExitStack, suppress
from http.client import HTTPException
from pathlib import Path
from typing import Any, Protocol

FAULTS = {"killed": signal.SIGKILL, "stopped": signal.SIGTERM, "hung": signal.SIGSTOP}
# etcd holds a read for seconds if its leader is lost, so the client gives up early and asks again.
READ_TIMEOUT_S = 0.1
READ_PAUSE_S = 0.005
TIMEOUT_S = 60
# A link that is younger than a second is not dialed again at once.
SETTLE_S = 2


class System(Protocol):
    def choose(self) -> tuple[int, Callable[[], bool]]:
        """The process of the leader, and a read that returns true once another member leads."""

    def repair(self) -> None:
        """Starts the member again that was chosen last, after its process has ended."""


def request(port: int, path: str, body: object = None, timeout: float = READ_TIMEOUT_S) -> Any:
    """The JSON of a successful answer, or else an empty object."""
    data = None if body is None else json.dumps(body).encode()
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", data, timeout) as answer:
            return json.load(answer)
    except (OSError, HTTPException):
        return {}


def until(condition: Callable[[], object], pause: float = 0.1) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"no leader within {TIMEOUT_S} s")
        time.sleep(pause)


def free_ports() -> int:
    """The first of 120 free ports."""
    while True:
        first = random.randrange(20_000, 30_000)
        with suppress(OSError), ExitStack() as servers:
            for port in range(first, first + 120):
                servers.enter_context(socket.create_server(("127.0.0.1", port)))
            return first


class Gateways:
    """A flat cluster of three, three regions of three, or a hub of three and a site that `init` and `join` have made."""

    def __init__(self, program: str, shape: str, cleanup: ExitStack) -> None:
        self.program, self.shape = program, shape
        self.folder = Path(cleanup.enter_context(tempfile.TemporaryDirectory()))
        self.port = free_ports()
        self.victim = 0
        self.members = range(1, 10 if shape == "regions" else 4)
        cleanup.callback(self.stop)

        if shape == "hub":
            self.run(1, "init", "fleet", "--region", "hub", *self.address(1))
            for number, region in [(2, "hub"), (3, "hub"), (4, "shop")]:
                words = self.run(1, "token", "gateway", "--region", region).split()
                token = next(word for word in words if word.startswith("sctl_"))
                self.run(number, "join", token, *self.address(number))
            # Gateways join as observers, and get their votes one at a time.
            until(lambda: any(region["voters"] == 3 for region in request(self.api(1), "/v1/status").get("regions", [])))
        else:
            layout = ["--regions", "3"] if shape == "regions" else ["--flat"]
            self.run(1, "cluster", "start", *layout, "--detach", "--base-port", str(self.port))

    def address(self, number: int) -> list[str]:
        return ["--name", f"gw-{number}", "--address", "127.0.0.1", "--port", str(self.port + number)]

    def run(self, number: int, *words: str, check: bool = True) -> str:
        home = self.folder / str(number if self.shape == "hub" else 1)
        environment = os.environ | {"SENSORCTL_HOME": str(home)}
        done = subprocess.run([self.program, *words], env=environment, stdin=subprocess.DEVNULL, capture_output=True, text=True)
        if check and done.returncode:
            raise RuntimeError(f"sensorctl {words[0]}: {done.stderr}")
        return done.stdout

    def api(self, number: int) -> int:
        return self.port + 100 + number

    def leaders(self) -> dict[int, int]:
        """The gateways that lead the group in question, with their processes."""
        nodes = {number: request(self.api(number), "/v1/node", timeout=5) for number in self.members}
        if self.shape == "flat":
            return {number: node["pid"] for number, node in nodes.items() if node.get("role") == "leader"}
        return {number: node["pid"] for number, node in nodes.items() if node.get("leads_top")}

    def choose(self) -> tuple[int, Callable[[], bool]]:
        self.run(1, "wait", "healthy")
        until(self.leaders)
        self.victim, process = self.leaders().popitem()

        asked = self.api(random.choice([number for number in self.members if number != self.victim]))
        path = "/v1/checkpoints/latest?linearizable=true" + ("" if self.shape == "flat" else "&group=top")
        return process, lambda: request(asked, path).get("node") not in (None, f"gw-{self.victim}")

    def repair(self) -> None:
        self.run(self.victim, "cluster", "restart", f"gw-{self.victim}")

    def stop(self) -> None:
        for number in range(1, 5 if self.shape == "hub" else 2):
            self.run(number, "cluster", "stop", check=False)


class Etcd:
    """Three members."""

    def __init__(self, cleanup: ExitStack) -> None:
        self.cleanup = cleanup
        self.folder = cleanup.enter_context(tempfile.TemporaryDirectory())
        self.port = free_ports()
        self.victim = 0
        self.processes = [self.start(number) for number in range(3)]

    def start(self, number: int) -> subprocess.Popen[bytes]:
        peers = [f"http://127.0.0.1:{self.port + 100 + other}" for other in range(3)]
        client = f"http://127.0.0.1:{self.port + number}"
        flags = {
            "name": f"m{number}",
            "listen-peer-urls": peers[number],
            "initial-advertise-peer-urls": peers[number],
            "listen-client-urls": client,
            "advertise-client-urls": client,
            "initial-cluster": ",".join(f"m{other}={peer}" for other, peer in enumerate(peers)),
        }
        command = ["etcd", *(f"--{flag}={value}" for flag, value in flags.items())]
        process = subprocess.Popen(command, cwd=self.folder, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        self.cleanup.callback(process.wait)
        self.cleanup.callback(process.kill)
        return process

    def term(self, number: int) -> int:
        """The term in which a member answers a linearizable read, or 0."""
        answer = request(self.port + number, "/v3/kv/range", {"key": "YQ=="})
        return int(answer.get("header", {}).get("raft_term", 0))

    def choose(self) -> tuple[int, Callable[[], bool]]:
        until(lambda: all(self.term(number) for number in range(3)))
        statuses = [request(self.port + number, "/v3/maintenance/status", {}, timeout=5) for number in range(3)]
        self.victim = [status["leader"] == status["header"]["member_id"] for status in statuses].index(True)

        asked = random.choice([number for number in range(3) if number != self.victim])
        before = int(statuses[self.victim]["raftTerm"])
        return self.processes[self.victim].pid, lambda: self.term(asked) > before

    def repair(self) -> None:
        self.processes[self.victim].wait()
        self.processes[self.victim] = self.start(self.victim)


def failover(system: System, fault: signal.Signals) -> float:
    """Seconds until a read succeeds again."""
    # The random part makes the fault fall anywhere between two heartbeats.
    time.sleep(SETTLE_S + random.random())
    process, is_answered = system.choose()

    begun = time.monotonic()
    os.kill(process, fault)
    try:
        until(is_answered, READ_PAUSE_S)
        return time.monotonic() - begun
    finally:
        if fault == signal.SIGSTOP:
            os.kill(process, signal.SIGKILL)
        system.repair()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("programs", nargs="+", metavar="PROGRAM")
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--shape", choices=["flat", "regions", "hub"], default="flat", help="regions lose the top leader")
    args = parser.parse_args()

    with ExitStack() as cleanup:
        systems: dict[str, System] = {program: Gateways(program, args.shape, cleanup) for program in args.programs}
        if args.shape == "flat" and shutil.which("etcd"):
            systems["etcd"] = Etcd(cleanup)

        print("| system | leader | median | worst |\n|---|---|---|---|")
        for what, fault in FAULTS.items():
            rounds = [[failover(system, fault) for system in systems.values()] for _ in range(args.rounds)]
            for name, seconds in zip(systems, zip(*rounds, strict=True), strict=True):
                print(f"| {name} | {what} | {statistics.median(seconds):.3f} s | {max(seconds):.3f} s |", flush=True)


if __name__ == "__main__":
    main()
