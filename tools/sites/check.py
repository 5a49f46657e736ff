#!/usr/bin/env python3
"""check.py PROGRAM: every gateway of a fleet gives the same complete answers, or says what is missing.

The fleet is closed: a hub of five gateways, and two sites behind NAT with the same subnet. One site keeps its readings to itself.
"""

import json
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.dont_write_bytecode = True
import fleet  # noqa: E402
from fleet import eventually  # noqa: E402

UNHEALTHY, UNREACHABLE = 3, 4
OTHER_COMMANDS = [
    "regions", "leader", "events", "checkpoint ls", "checkpoint latest --linearizable", "checkpoint verify", "history verify",
]
GROUP = '\n[[fusion.group]]\nname = "doors"\nchannels = ["door/temp"]\n'
ALARM = '\n[[alarm]]\nname = "freezer warm"\nsensor = "**/freezer/temp"\nabove = -15.0\n'


def ask(machine, *arguments, code=0):
    return json.loads(machine.sensorctl("-o", "json", *arguments, code=code))


def same(machine, what, found, expected):
    assert found == expected, f"{machine.name}: {what} gives {found}, not {expected}"


def on_each(machines, check):
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(check, machines))


def healthy(machines):
    on_each(machines, lambda machine: eventually(lambda: machine.sensorctl("status"), 120))


def set_up(hub, shop, barn):
    first = hub[0]
    first.sensorctl("init", "fleet", "--name", first.name, "--region", "hub")
    first.configure(ALARM)
    for machines in hub[1:], shop, barn:
        token = first.token("gateway", "--region", machines[0].region, "--uses", str(len(machines)))
        for machine in machines:
            machine.sensorctl("join", token, "--name", machine.name)
    # Scripts that add regions by hand still work, also at a site.
    shop[0].sensorctl("cluster", "grow")
    barn[0].sensorctl("cluster", "add-region", "shop")
    for machine in hub + shop + barn:
        machine.configure(GROUP + ('\n[state]\nscope = "region"\n' if machine in barn else ""))


def complete_answers(machine, everyone):
    """Runs every command that only reads."""
    values = {other.name: float(number) for number, other in enumerate(everyone)}
    regions = {other.region for other in everyone}

    def rows(answer, field):
        return {row["node"]: row["value"] for row in answer[field]}

    status = ask(machine, "status")
    same(machine, "status", {region["id"] for region in status["regions"]}, regions)
    same(machine, "get", rows(ask(machine, "get", "door/temp"), "readings"), values)
    same(machine, "get --since", rows(ask(machine, "get", "door/temp", "--since", "1h"), "rows"), values)
    same(machine, "forgotten channel", rows(ask(machine, "get", "old/temp", "--since", "1h"), "rows"), {"shop-1": 7.0})
    expired = ask(machine, "get", "old/hum", "--since", "1h")
    same(machine, "forgotten channel of a region of five", rows(expired, "rows"), {"hub-5": 8.0})
    for since in [], ["--since", "1h"]:
        lines = ask(machine, "plot", "door/temp", *since)["series"]
        same(machine, f"plot {since}", {line["node"] for line in lines}, set(values))
        estimates = ask(machine, "fuse", "door/temp", *since)["estimates"]
        same(machine, f"fuse {since}", {row["region"] for row in estimates if row.get("region")}, regions)
    week = ask(machine, "fuse", "--room", "doors", "--since", "1h", "--every", "7d")["estimates"]
    same(machine, "fuse --since across regions", sum(row["n"] for row in week if not row.get("region")), len(values))
    same(machine, "sensors --all", {of["node"] for of in ask(machine, "sensors", "--all")["gateways"]}, set(values))
    ringing = [(alarm["region"], alarm["state"]) for alarm in ask(machine, "alarms", code=UNHEALTHY)["alarms"]]
    assert ("barn", "ringing") in ringing, f"{machine.name}: alarms gives {ringing}"
    same(machine, "--node", ask(machine, "--node", "shop-2", "status")["answered_by"], "shop-2")
    for command in OTHER_COMMANDS:
        machine.sensorctl(*command.split())


def watched_from_another_site(watcher, writer):
    command = watcher.command("-o", "ndjson", "watch", "bell", "--count", "1")
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as watch:

        def is_seen():
            writer.sensorctl("put", "bell", "1")
            assert watch.poll() is not None, f"{watcher.name} does not see the reading of {writer.name}"

        try:
            eventually(is_seen)
        finally:
            watch.kill()
        same(watcher, "watch", json.loads(watch.stdout.read())["node"], writer.name)


def incomplete_answers(machine):
    """What a gateway says while the barn cannot be reached."""
    for command in "get door/temp", "get door/temp --since 1h", "fuse door/temp", "alarms", "sensors --all":
        done = machine.attempt("-o", "json", *command.split())
        assert done.returncode in (UNHEALTHY, UNREACHABLE), f"{machine.name}: {command} ends with {done.returncode}"
        answer = json.loads(done.stdout)
        missing = answer.get("silent") or [way["region"] for way in answer.get("forwarded", []) if way.get("error")]
        assert any("barn" in name for name in missing), f"{machine.name}: {command} names {missing} as missing"


def main(bed):
    began = time.monotonic()

    def passed(what):
        print(f"{time.monotonic() - began:4.0f} s  {what}", flush=True)

    hub, shop, barn = bed.hub("hub", 5), bed.site("shop", 2), bed.site("barn", 1)
    everyone = bed.machines
    set_up(hub, shop, barn)
    healthy(everyone)
    passed("one command for each gateway sets the fleet up")

    for number, machine in enumerate(everyone):
        machine.sensorctl("put", "door/temp", str(number), "--sigma", "50", "--ack", "disk")
    shop[0].sensorctl("put", "old/temp", "7", "--ack", "disk")
    shop[0].sensorctl("forget", "shop-1:old/temp")
    hub[4].sensorctl("put", "old/hum", "8", "--ack", "disk")
    hub[4].sensorctl("forget", "hub-5:old/hum")
    barn[0].sensorctl("put", "freezer/temp", "-2", "--sigma", "0.1", "--ack", "disk")

    def all_answer():
        on_each(everyone, lambda machine: eventually(lambda: complete_answers(machine, everyone)))

    all_answer()
    watched_from_another_site(shop[1], barn[0])
    passed("every gateway gives complete answers")

    leader = ask(hub[0], "status")["leader"]
    killed = [machine for machine in everyone if machine.name in (leader, "barn-1")]
    for machine in killed:
        machine.kill()
    on_each([machine for machine in (hub[4], shop[1]) if machine not in killed], incomplete_answers)
    on_each(killed, lambda machine: machine.sensorctl("cluster", "start", "--name", "fleet", "--detach"))
    healthy(everyone)
    all_answer()
    passed("after kill -9 of the leader and of a site, what is missing is named, and answers are complete after the restart")

    with bed.without_uplink("barn"):

        def is_told():
            said = barn[0].attempt("status").stdout
            assert "uplink" in said and "stays down" not in said, said

        eventually(is_told)
        incomplete_answers(shop[0])
    healthy(everyone)
    all_answer()
    passed("a site without its uplink is told so, and comes back")


if len(sys.argv) != 2:
    sys.exit(__doc__)
if not fleet.is_possible():
    print("SKIPPED: the fleet in network namespaces, since it needs root, iproute2 and nftables")
    sys.exit(0)
with fleet.start(Path(sys.argv[1])) as started:
    main(started)
