#!/usr/bin/env python3
"""check_metered.py PROGRAM: metered sites keep one link, give complete answers, and are missed when they are gone.

The fleet is closed: a hub of three gateways, and two metered sites behind NAT, of one gateway and of three.
"""

import json
import shutil
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.dont_write_bytecode = True
import fleet  # noqa: E402
from fleet import Fleet, Machine, eventually  # noqa: E402

UNHEALTHY, UNREACHABLE = 3, 4
ALARM = '\n[[alarm]]\nname = "freezer warm"\nsensor = "**/freezer/temp"\nabove = -15.0\n'
BEGAN = time.monotonic()


def passed(what: str) -> None:
    print(f"ok after {time.monotonic() - BEGAN:.0f} s: {what}", flush=True)


def uplinks(site: list[Machine]) -> list[Machine]:
    """The machines of a site, once for each of their connections to the hub."""
    command = "ss -Htn state established dst 10.77.0.0/16"
    return [machine for machine in site for _ in fleet.run(f"ip netns exec {machine.namespace} {command}").splitlines()]


def settle(machines: list[Machine], sites: list[list[Machine]]) -> None:
    def has_one_link_each() -> None:
        assert [len(uplinks(site)) for site in sites] == [1] * len(sites)

    eventually(has_one_link_each)
    for machine in machines:
        machine.says("status", "healthy", seconds=120)


def start(machines: list[Machine]) -> None:
    """Starts gateways together, since each command waits until the whole cluster is healthy."""
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda machine: machine.sensorctl("cluster", "start", "--name", "fleet", "--detach"), machines))


def check_polls_are_cheap(viewers: list[Machine], site: Machine) -> None:
    before = site.traffic()
    for _ in range(20):
        for viewer in viewers:
            assert not viewer.poll_as_page().get("silent")

    # One request across the uplink takes more than 1,000 bytes, and a batch that falls into this time about 3,000.
    used = site.traffic() - before
    assert used < 15_000, f"{site.name} has used {used} bytes"


def await_on_page(viewer: Machine, region: str, is_unconfirmed: bool, seconds: float) -> None:
    def is_shown() -> None:
        alarms = viewer.poll_as_page()["alarms"]
        assert (region, "ringing", is_unconfirmed) in [(it["region"], it["state"], it["unconfirmed"]) for it in alarms], alarms

    eventually(is_shown, seconds)


def await_silent(viewer: Machine, region: str) -> None:
    def is_named() -> None:
        assert region in viewer.poll_as_page().get("silent", [])

    eventually(is_named, 10)


def check_copy_at(hub: list[Machine], sensor: str) -> None:
    assert any(machine.get(f"/v1/history?here=true&pattern={sensor}")["rows"] for machine in hub), f"the hub lacks {sensor}"


def main(bed: Fleet) -> None:
    hub, kiosk, shop = bed.hub("hub", 3), bed.site("kiosk", 1), bed.site("shop", 3)
    hub[0].sensorctl("init", "fleet", "--name", hub[0].name, "--region", "hub")
    hub[0].configure(ALARM)
    for machines, flags in (hub[1:], []), (kiosk, ["--metered"]), (shop[:2], ["--metered"]):
        token = hub[0].token("gateway", "--region", machines[0].region, "--uses", str(len(machines)), *flags)
        for machine in machines:
            machine.sensorctl("join", token, "--name", machine.name)
    settle(hub + kiosk + shop[:2], [kiosk, shop[:2]])

    # A later token needs no --metered.
    shop[2].sensorctl("join", hub[0].token("gateway", "--region", "shop"), "--name", shop[2].name)
    settle(hub + kiosk + shop, [kiosk, shop])
    hub[2].says("status", "uplink to hub-")
    passed("each site has one link, and all are healthy")

    hub[1].sensorctl("put", "door/temp", "11.5")
    kiosk[0].sensorctl("put", "safe/temp", "7.75", "--ack", "disk")
    kiosk[0].sensorctl("put", "door/temp", "12.5")
    for command, text in [
        ("get hub-2:door/temp", "11.5"),
        ("get kiosk-1:door/temp --since 10m", "12.5"),
        ("checkpoint ls --group top", "hub-"),
        ("checkpoint verify --group top", "whole"),
    ]:
        shop[2].says(command, text, seconds=10)
    hub[2].says("get kiosk-1:door/temp", "12.5", seconds=55)
    passed("a site reads the hub, another site and the global ledger, and the hub has its readings within a minute")

    viewers = [hub[2], shop[2]]
    # The first polls fill the caches.
    eventually(lambda: check_polls_are_cheap(viewers, kiosk[0]))
    eventually(lambda: check_polls_are_cheap(kiosk, kiosk[0]))
    passed("a page costs a quiet site nothing, wherever it is open")

    kiosk[0].sensorctl("put", "freezer/temp", "3.25")
    for viewer in hub[2], kiosk[0]:
        await_on_page(viewer, "kiosk", is_unconfirmed=False, seconds=10)
    hub[2].says("alarms", "freezer warm", code=UNHEALTHY, seconds=10)
    hub[2].says("get kiosk-1:freezer/temp", "3.25", seconds=10)
    await_on_page(shop[2], "kiosk", is_unconfirmed=False, seconds=55)
    passed("an alarm takes its reading along at once, and another site shows it with its next batch")

    fleet.check_from_desk(hub[2], shop[2])
    hub[2].says("events --region kiosk", "freezer warm", seconds=20)
    backup = bed.folder / "backup"
    hub[0].sensorctl("backup", str(backup), "--all")
    assert any('"name":"kiosk","events":' in line and "freezer warm" in line for line in backup.read_text().splitlines())
    passed("the hub reloads a site, looks into it, selects its events, and backs up its alarms")

    with bed.without_uplink("kiosk"):
        hub[2].attempt("alarms")
        await_silent(hub[2], "kiosk")
    await_on_page(hub[2], "kiosk", is_unconfirmed=False, seconds=90)
    passed("a site that fails to answer a query is missing on the page too")

    holder = uplinks(shop)[0]
    killed = [kiosk[0], holder]
    for machine in killed:
        machine.kill()
    hub[1].says("status", "kiosk-1 is dead", code=UNHEALTHY)
    await_silent(hub[2], "kiosk")
    hub[1].says("get kiosk-1:door/temp --since 10m", "12.5", code=UNREACHABLE, seconds=10)
    next(machine for machine in shop if machine is not holder).says("get hub-2:door/temp", "11.5")
    start(killed)
    settle(hub + kiosk + shop, [kiosk, shop])
    hub[1].says("get kiosk-1:door/temp --since 10m", "12.5", seconds=10)
    passed("after kill -9 the hub has the past of the kiosk and calls it incomplete, and another gateway takes the shop's link")

    status = json.loads(hub[1].sensorctl("-o", "json", "status"))
    hosts = {(region.get("uplink") or {}).get("hub") for region in status["regions"]}
    host = next(machine for machine in hub if machine.name in hosts)
    host.kill()
    kiosk[0].says("--node shop-2 sensors", "")
    start([host])
    settle(hub + kiosk + shop, [kiosk, shop])
    # A reading that was only in the memory of the two killed gateways may be lost.
    hub[1].says("get kiosk-1:safe/temp --since 10m", "7.75", seconds=10)
    passed("after kill -9 at the hub the sites dial another gateway")

    # The killed gateway may not have written its copy, and the next one gets it with a later batch.
    eventually(lambda: check_copy_at(hub, "kiosk-1:safe/temp"), 120)
    kiosk[0].kill()
    shutil.rmtree(kiosk[0].home)
    kiosk[0].sensorctl("join", hub[0].token("gateway", "--name", kiosk[0].name))
    settle(hub + kiosk, [kiosk])
    answer = hub[1].attempt("get", "kiosk-1:safe/temp", "--since", "1h")
    assert answer.returncode == UNREACHABLE and "the lost disk of kiosk-1" in answer.stderr, answer
    assert "7.75" in answer.stdout, answer
    passed("after the kiosk has lost its disk, the hub shows what it has and names the loss")

    for machine in shop[1:]:
        machine.kill()
    hub[2].says("status", "no majority", code=UNHEALTHY, seconds=120)
    hub[2].poll_as_page()
    shop[0].sensorctl("put", "freezer/temp", "4.25")
    await_on_page(hub[2], "shop", is_unconfirmed=True, seconds=30)
    passed("the page shows the alarm of a site without a leader")


if len(sys.argv) != 2:
    sys.exit(__doc__)
if not fleet.is_possible():
    print("SKIPPED: metered sites in network namespaces, since that needs root, iproute2 and nftables")
    sys.exit(0)
with fleet.start(Path(sys.argv[1])) as started:
    main(started)
