#!/usr/bin/env python3
"""check_filtered.py PROGRAM: filtered sites send at once, give complete answers, and come back after a restore."""

import json
import shutil
import subprocess
import sys
from pathlib import Path

sys.dont_write_bytecode = True
import fleet  # noqa: E402
from fleet import Fleet, Machine, eventually  # noqa: E402


def all_are_filtered(bed: Fleet) -> None:
    def check() -> None:
        for machine in bed.machines:
            regions = json.loads(machine.sensorctl("-o", "json", "status"))["regions"]
            assert [it["id"] for it in regions if it.get("uplink", {}).get("filtered")] == ["kiosk", "shop"], regions

    eventually(check, 120)


def start(machine: Machine, program: Path) -> None:
    machine.kill()
    machine.program = program
    machine.sensorctl("cluster", "start", "--name", "fleet", "--detach")


def main(bed: Fleet) -> None:
    (hub,), (kiosk,), shop = bed.hub("hub", 1), bed.site("kiosk", 1), bed.site("shop", 2)
    hub.sensorctl("init", "fleet", "--name", hub.name, "--region", "hub")
    # A later token for a filtered site needs no option.
    for machine, flags in (kiosk, ["--filtered"]), (shop[0], ["--filtered"]), (shop[1], []):
        machine.sensorctl("join", hub.token("gateway", "--region", machine.region, *flags), "--name", machine.name)
    all_are_filtered(bed)

    hub.says("status", "healthy")
    fleet.check_from_desk(hub, kiosk)
    print("ok: the hub reloads a site, looks into it, and selects its events")

    kiosk.sensorctl("put", "door/temp", "12.5", "--ack", "disk")
    for machine in hub, shop[1]:
        machine.says("get kiosk-1:door/temp", "12.5", seconds=10)
        machine.says("get kiosk-1:door/temp --since 10m", "12.5", seconds=10)
    kiosk.kill()
    shop[1].says("status", "kiosk-1 is dead", code=3, seconds=30)
    assert not any(gateway.get("readings_stopped") for gateway in shop[1].get("/v1/overview")["gateways"])
    hub.says("status kiosk", "no answer", code=4, seconds=10)
    hub.says("reload --all", "no answer", code=4, seconds=10)
    hub.says("get kiosk-1:door/temp --since 10m", "12.5", code=4, seconds=10)
    hub.sensorctl("regions", "close", "kiosk")

    def misses_nothing() -> None:
        reasons = shop[1].get("/v1/overview")["reasons"]
        assert not any("rooms of region" in reason for reason in reasons), reasons

    eventually(misses_nothing, 30)
    hub.sensorctl("regions", "open", "kiosk")
    start(kiosk, bed.program)
    all_are_filtered(bed)
    print("ok: readings and deaths are known at once, and the hub has its copy of the history")

    backup = str(bed.folder / "backup")
    hub.sensorctl("backup", backup, "--all")

    shop[1].sensorctl("put", "door/temp", "14.5", "--ack", "disk")
    hub.kill()
    with next(hub.home.rglob("store.redb")).open("r+b") as store:
        store.write(bytes(4096))
    node = hub.command("node", "--config", str(next(hub.home.rglob("node.toml"))))
    process = subprocess.Popen(node, stderr=subprocess.DEVNULL)
    hub.says("get shop-2:door/temp --since 10m", "14.5")
    with bed.without_uplink("shop"):
        hub.says("get shop/*:door/temp --since 10m", "", code=4)
    print("ok: a hub without its store asks its sites, and names one that is missing")

    hub.kill()
    process.wait()
    shutil.rmtree(hub.home)
    hub.sensorctl("restore", backup)
    start(hub, bed.program)
    all_are_filtered(bed)
    print("ok: the sites follow a restored hub")


if len(sys.argv) != 2:
    sys.exit(__doc__)
if not fleet.is_possible():
    print("SKIPPED: filtered sites in network namespaces, since that needs root, iproute2 and nftables")
    sys.exit(0)
with fleet.start(Path(sys.argv[1])) as started:
    main(started)
