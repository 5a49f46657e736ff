#!/usr/bin/env python3
"""check_chaos.py PROGRAM [SEED [ROUNDS]]: the guarantees, judged from outside while a closed fleet has faults.

The fleet is a hub of three, a site of three, a site of one and a metered site. The seed chooses the faults and who is asked, and
not the timing. Answers are compared with what this script has written, never with another answer.
"""

import contextlib
import json
import os
import random
import shutil
import signal
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

sys.dont_write_bytecode = True
import fleet  # noqa: E402
from fleet import Fleet, Machine, eventually  # noqa: E402

INCOMPLETE = 4
FAULTS = ["kill one", "kill most", "kill region", "stop one", "freeze one", "cut uplink", "isolate one", "new disk"]
FAULT_SECONDS = (20, 40)
# A replica answers for a gateway until it suspects it, so the readings of the last seconds may be on their way.
IN_TRANSIT_SECONDS = 10
RECOVERY_SECONDS = 240
ISOLATE = """table ip isolate { chain input { type filter hook input priority 0; iifname "eth0" drop; };
  chain output { type filter hook output priority 0; oifname "eth0" drop; }; }"""


@dataclass
class Write:
    machine: Machine
    acknowledged: float | None = None


class Readings:
    """Each write has its index as its value."""

    def __init__(self) -> None:
        self.writes: list[Write] = []
        self.answers: Counter[int] = Counter()

    def write(self, machine: Machine) -> None:
        self.writes.append(Write(machine))
        if machine.attempt("put", "serial", str(len(self.writes) - 1), "--ack", "disk").returncode == 0:
            self.writes[-1].acknowledged = time.monotonic()

    def query(self, machine: Machine, in_transit: float = IN_TRANSIT_SECONDS) -> int:
        """An answer has every acknowledged reading once, or names its gateway or region. Returns the exit code."""
        cutoff = time.monotonic() - in_transit
        done = machine.attempt("get", "serial", "--since", "1d", "-o", "json")
        assert done.returncode in (0, INCOMPLETE) and done.stdout, f"{machine.name} gives no answer: {done.stderr}"
        answer = json.loads(done.stdout)
        assert bool(answer["silent"]) == bool(done.returncode), f"{machine.name}: the exit code contradicts {answer['silent']}"
        found = Counter((row["node"], row["value"]) for row in answer["rows"])
        excess = found - Counter((write.machine.name, value) for value, write in enumerate(self.writes))
        assert not excess, f"{machine.name} has these twice, or nobody wrote them: {excess}"
        for value, write in enumerate(self.writes):
            name = write.machine.name
            is_named = name in answer["silent"] or f"region {write.machine.region}" in answer["silent"]
            if write.acknowledged and write.acknowledged < cutoff and not is_named:
                age = cutoff + in_transit - write.acknowledged
                assert found[name, value], f"{machine.name} lacks {value} of {name}, {age:.0f} s old; names {answer['silent']}"
        self.answers[done.returncode] += 1
        return done.returncode

    def complete(self, machine: Machine) -> None:
        assert self.query(machine, 0) == 0, f"the answer of {machine.name} stays incomplete"


class Alarms:
    """Round N uses the rule `warm-N`, which is applied during the fault before it."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.inbox = folder / "notifications"
        self.inbox.touch()
        self.expected: set[tuple[str, str]] = set()

    def apply_rule(self, machine: Machine, number: int) -> bool:
        rules = (f'[[alarm]]\nname = "warm-{n}"\nsensor = "freezer-{n}/*"\nabove = -15.0\n' for n in range(number + 1))
        path = self.folder / "rules.toml"
        path.write_text('[[fusion.sensor]]\nsensors = "freezer-*/*"\nttl = "12h"\n' + "".join(rules))
        return machine.attempt("rules", "apply", str(path)).returncode == 0

    def measure(self, machine: Machine, number: int, state: str) -> None:
        channel = f"freezer-{number}/{machine.name}"
        self.none_false()
        self.expected.add((f"{machine.name}:{channel}", state))
        machine.sensorctl("put", channel, "-2" if state == "ringing" else "-20", "--sigma", "0.1", "--ack", "disk")

    def received(self) -> set[tuple[str, str]]:
        found = set()
        for message in map(json.loads, self.inbox.read_text().split("\n")[:-1]):
            # One message stands for an excursion that was found afterwards.
            states = ["ringing", "over"] if message.get("ended") == "past" else [message["state"]]
            found |= {(message.get("sensor"), state) for state in states}
        return found

    def none_false(self) -> None:
        assert not (false := self.received() - self.expected), f"notified without a cause: {false}"

    def all_notified(self) -> None:
        assert not (missing := self.expected - self.received()), f"not notified: {missing}"


def send_signal(machine: Machine, number: int) -> None:
    for pid in fleet.run(f"ip netns pids {machine.namespace}").split():
        with contextlib.suppress(ProcessLookupError):
            os.kill(int(pid), number)


def has_rule(machine: Machine, number: int) -> None:
    assert f'"warm-{number}"' in machine.sensorctl("rules", "show"), f"{machine.name} lacks the rule warm-{number}"


class Run:
    def __init__(self, bed: Fleet, seed: int) -> None:
        self.bed = bed
        self.random = random.Random(seed)
        self.hub = bed.hub("hub", 3)
        self.sites = [bed.site("shop", 3), bed.site("kiosk", 1), bed.site("barn", 1)]
        self.readings = Readings()
        self.alarms = Alarms(bed.folder)

    def set_up(self) -> None:
        first, *others = self.bed.machines
        first.sensorctl("init", "fleet", "--name", first.name, "--region", "hub")
        for machine in others:
            flags = ["--metered"] if machine.region == "barn" else []
            machine.sensorctl("join", first.token("gateway", "--region", machine.region, *flags), "--name", machine.name)
        for machine in self.hub:
            machine.add_receiver(self.alarms.inbox)
        self.recover(0, is_applied=False)

    def everywhere(self, check) -> None:
        for machine in self.bed.machines:
            eventually(lambda machine=machine: check(machine), RECOVERY_SECONDS)

    def recover(self, rule: int, is_applied: bool) -> None:
        def is_healthy(machine: Machine) -> None:
            status = machine.sensorctl("status")
            assert machine not in self.hub or status.count("voters 3/3") >= 2, status

        self.everywhere(is_healthy)
        assert is_applied or self.alarms.apply_rule(self.hub[0], rule), "a healthy fleet refuses rules"
        self.everywhere(lambda machine: has_rule(machine, rule))
        self.everywhere(self.readings.complete)
        eventually(self.alarms.all_notified, RECOVERY_SECONDS)

    def victims(self, fault: str) -> list[Machine]:
        large = self.random.choice([self.hub, self.sites[0]])
        choices = {
            "kill most": self.random.sample(large, 2),
            "new disk": self.random.sample(large, 1),
            "kill region": self.random.choice([self.hub, *self.sites]),
            "cut uplink": self.random.choice(self.sites),
        }
        return choices.get(fault, self.random.sample(self.bed.machines, 1))

    @contextlib.contextmanager
    def inject(self, fault: str, victims: list[Machine]) -> Iterator[list[Machine]]:
        """Yields the machines whose gateways run meanwhile."""
        victim = victims[0]
        others = [machine for machine in self.bed.machines if machine not in victims]
        if fault == "cut uplink":
            with self.bed.without_uplink(victim.region):
                yield self.bed.machines
        elif fault == "isolate one":
            fleet.run(f"ip netns exec {victim.namespace} nft -f -", ISOLATE)
            yield self.bed.machines
            fleet.run(f"ip netns exec {victim.namespace} nft delete table ip isolate")
        elif fault == "freeze one":
            send_signal(victim, signal.SIGSTOP)
            yield others
            send_signal(victim, signal.SIGCONT)
        elif fault == "new disk":
            victim.kill()
            shutil.rmtree(victim.home)
            yield others
            victim.sensorctl("join", others[0].token("gateway", "--name", victim.name))
            if victim in self.hub:
                victim.add_receiver(self.alarms.inbox)
        else:
            for machine in victims:
                if fault == "stop one":
                    machine.sensorctl("cluster", "stop")
                machine.kill()
            yield others
            with ThreadPoolExecutor() as pool:
                list(pool.map(lambda machine: machine.sensorctl("cluster", "start", "--name", "fleet", "--detach"), victims))

    def round(self, number: int, fault: str) -> None:
        victims = self.victims(fault)
        print(f"{time.strftime('%X')} round {number}: {fault}: {' '.join(machine.name for machine in victims)}", flush=True)
        # This alarm rings throughout the fault of its gateway, and must get no all-clear.
        self.alarms.measure(victims[0], number, "ringing")
        # The next rule needs a sensor from its start: after a minute without one, no gateway would be healthy again.
        self.hub[0].sensorctl("put", f"freezer-{number + 1}/spare", "-20", "--sigma", "0.1", "--ack", "disk")
        for machine in self.bed.machines:
            self.readings.write(machine)
        eventually(self.alarms.all_notified, RECOVERY_SECONDS)
        with self.inject(fault, victims) as running, ThreadPoolExecutor(len(running) + 1) as pool:
            end = time.monotonic() + self.random.uniform(*FAULT_SECONDS)
            applied = pool.submit(self.alarms.apply_rule, self.random.choice(running), number + 1)
            queries = [pool.submit(self.keep_asking, machine, end) for machine in running]
            # These begin and end within the fault.
            warm = [machine for machine in running if machine != victims[0] and self.random.random() < 0.5]
            for machine in warm:
                self.alarms.measure(machine, number, "ringing")
            while time.monotonic() < end:
                for machine in running:
                    self.readings.write(machine)
                    time.sleep(0.3)
            for machine in warm:
                self.alarms.measure(machine, number, "over")
            for query in queries:
                query.result()
        for machine in victims:
            self.readings.query(machine)
        self.recover(number + 1, applied.result())
        self.alarms.measure(victims[0], number, "over")
        eventually(self.alarms.all_notified, RECOVERY_SECONDS)

    def keep_asking(self, machine: Machine, end: float) -> None:
        while time.monotonic() < end:
            self.readings.query(machine)
            time.sleep(4)


def main(bed: Fleet, seed: int = 1, rounds: int = len(FAULTS)) -> None:
    print(f"seed {seed}", flush=True)
    run = Run(bed, seed)
    faults = run.random.sample(FAULTS, len(FAULTS))
    try:
        run.set_up()
        for number in range(rounds):
            run.round(number, faults[number % len(faults)])
        run.alarms.none_false()
    except AssertionError:
        kept = Path(tempfile.mkdtemp(prefix="sensorctl-chaos-"))
        for log in bed.folder.rglob("log"):
            shutil.copy(log, kept / log.parent.name)
        shutil.copy(run.alarms.inbox, kept)
        print(f"seed {seed} fails; logs and notifications are in {kept}", flush=True)
        raise
    writes = sum(write.acknowledged is not None for write in run.readings.writes)
    answers = run.readings.answers
    assert writes, "no write was acknowledged"
    print(f"ok: {writes} writes, {answers[0]} complete and {answers[INCOMPLETE]} incomplete answers", end=", ")
    print(f"{len(run.alarms.expected) // 2} alarms, {rounds} rule changes")


if not 2 <= len(sys.argv) <= 4 or not all(map(str.isdigit, sys.argv[2:])):
    sys.exit(__doc__)
if not fleet.is_possible():
    print("SKIPPED: faults in a fleet, since it needs root, iproute2 and nftables")
    sys.exit(0)
with fleet.start(Path(sys.argv[1])) as started:
    main(started, *map(int, sys.argv[2:]))
