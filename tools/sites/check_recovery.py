#!/usr/bin/env python3
"""check_recovery.py PROGRAM: runs the commands of src/docs/recovery.md as they are written, each section after its damage.

It also runs commands that `status` advises, as they are printed.
"""

import json
import re
import shutil
import sys
import time
from pathlib import Path

sys.dont_write_bytecode = True
import fleet  # noqa: E402
from fleet import Fleet, Machine, eventually  # noqa: E402

PAGE = Path(__file__).parents[2] / "src/docs/recovery.md"
RULES = '[[alarm]]\nname = "freezer warm"\nsensor = "**/freezer/temp"\nabove = -15.0\n'
WARM_SOURCE = '[[sources]]\nkind = "exec"\ncommand = ["/bin/echo", "-2"]\nchannel = "back/freezer/temp"\ninterval = "200ms"\n'


class Page:
    """The sections of the page that have not been run yet."""

    def __init__(self, bed: Fleet) -> None:
        self.bed = bed
        self.sections = PAGE.read_text().split("\n## ")[1:]
        self.began = time.monotonic()

    def run(self, heading: str) -> None:
        section, token = self.sections.pop(0), ""
        assert section.startswith(heading), f"the next section is not {heading!r}"
        print(f"{time.monotonic() - self.began:4.0f} s  {heading}", flush=True)
        for name, command in re.findall(r"^(\S+)\$ sensorctl (.*)$", section, re.MULTILINE):
            machine = next(machine for machine in self.bed.machines if machine.name == name)
            actual = {"sctl_…": token, "fleet.ndjson": str(self.bed.folder / "fleet.ndjson")}
            printed = machine.sensorctl(*(actual.get(word, word) for word in command.split()))
            token = next(iter(re.findall(r"sctl_\w+", printed)), token)


def healthy(*machines: Machine) -> None:
    eventually(lambda: [machine.sensorctl("status") for machine in machines], 120)


def shows(machine: Machine, command: str, pattern: str) -> str:
    """Waits until the output of a command has this pattern, and returns the match."""
    found: list[str] = []

    def look() -> None:
        done = machine.attempt(*command.split())
        found.extend(re.findall(pattern, done.stdout + done.stderr))
        assert found, f"{machine.name}: {command} lacks {pattern!r}\n{done.stdout}{done.stderr}"

    eventually(look, 120)
    return found[0]


def follow_advice(machine: Machine, verb: str) -> None:
    machine.sensorctl(*shows(machine, "status", f"`sensorctl ({verb}[^`]*)`").split())


def has_history(asked: Machine, *writers: Machine) -> None:
    for writer in writers:
        shows(asked, f"get {writer.name}:door/temp --since 1h -o csv", ",4.25,")


def regions_of(machine: Machine) -> dict[str, str]:
    return {node["id"]: node["region"] for node in json.loads(machine.attempt("status", "-o", "json").stdout)["nodes"]}


def is_notified(inbox: Path, sensor: str, state: str) -> None:
    def look() -> None:
        messages = [json.loads(line) for line in inbox.read_text().split("\n")[:-1]]
        assert (sensor, state) in [(message.get("sensor"), message["state"]) for message in messages], messages

    eventually(look, 120)


def alarms_about(machine: Machine, sensor: str) -> list[tuple[str, str | None]]:
    """The region of each alarm about a sensor, and when it was acknowledged."""
    alarms = json.loads(machine.attempt("alarms", "-o", "json").stdout)["alarms"]
    return [(alarm["region"], alarm["seen"]) for alarm in alarms if alarm.get("sensor") == sensor]


def lose_disks(*machines: Machine) -> None:
    for machine in machines:
        machine.kill()
        shutil.rmtree(machine.home)


def stays_out(machine: Machine) -> None:
    machine.sensorctl("cluster", "restart", machine.name)
    shows(machine, "status", f"refuse {machine.name}")
    machine.kill()


def set_up(bed: Fleet) -> None:
    first, *others = bed.machines
    first.sensorctl("init", "fleet", "--name", first.name, "--region", "hub")
    for machine in others:
        # The keys of the hub's gateways name no region, as in the manual.
        region = [] if machine.region == first.region else ["--region", machine.region]
        machine.sensorctl("join", first.token("gateway", *region), "--name", machine.name)
    for region in "hub", "shop":
        shows(first, "status", f"{region} .*voters 3/3")
    healthy(*bed.machines)
    first.token("read", "--name", "grafana")
    (bed.folder / "rules.toml").write_text(RULES)
    first.sensorctl("rules", "apply", str(bed.folder / "rules.toml"))
    for machine in bed.machines:
        # The first reading is then in the history alone.
        for value in "4.25", "4.3":
            machine.sensorctl("put", "door/temp", value, "--ack", "disk")


def main(bed: Fleet) -> None:
    hubs, shop = bed.hub("hub", 3), bed.site("shop", 3)
    hub, kiosk = hubs[0], bed.site("kiosk", 1)[0]
    page = Page(bed)
    set_up(bed)
    hub.sensorctl("regions", "vote", "kiosk", "on")
    follow_advice(hub, "regions vote")
    page.run("Every night")

    with bed.without_uplink("shop"):
        shop[0].kill()
        page.run("After a reboot")
        shop[0].sensorctl("put", "bell", "1")
        for machine in shop:
            shows(machine, "status", "check its uplink")
    healthy(hub, *shop)

    # The running gateways of a site get new addresses, and find each other again.
    for host, machine in enumerate(shop, 101):
        machine.change_address(host)
    for host in 101, 102, 103:
        shows(shop[0], "status -o json", rf"192\.168\.1\.{host}:")
    healthy(hub, *shop)

    lose_disks(hub)
    page.run("A new disk in the hub")
    healthy(*hubs)
    has_history(hub, hub)

    lose_disks(kiosk)
    page.run("A new disk at a site")
    healthy(hub, kiosk)
    has_history(hub, kiosk)
    shows(hub, "get door/temp --since 1h", "readings of the lost disk of kiosk-1")
    eventually(lambda: hub.sensorctl("get", "door/temp", "--since", "2h", "--until", "1h"))
    kiosk.sensorctl("put", "freezer/temp", "-2", "--sigma", "0.1")
    shows(hub, "status", "ringing: freezer warm")
    kiosk.sensorctl("checkpoint", "verify")

    for machine in shop[1:]:
        machine.kill()
    for machine in *hubs, shop[0]:
        shows(machine, "status", "shop has lost its majority: only 1 .*`sensorctl regions recover shop`")
    page.run("A site has lost most")
    shop[1].sensorctl("cluster", "restart", shop[1].name)
    shows(shop[1], "checkpoint latest", r"1000000\d{4}")

    page.run("A gateway was stolen")
    stays_out(shop[2])
    healthy(hub, *shop[:2])

    page.run("Move a gateway")
    healthy(hub, *shop[:2])
    assert regions_of(hub)["shop-2"] == "depot"
    has_history(hub, shop[1])
    for machine in hub, *shop[:2]:
        shows(machine, "get shop/*:door/temp --since 1h -o csv", "shop-2,shop,door/temp,4.25,")

    kiosk.kill()
    shows(hub, "status", "kiosk has no reachable majority")
    page.run("Close a site")
    healthy(hub)
    eventually(lambda: hub.sensorctl("get", "kiosk/*:door/temp", "--since", "1s"))
    shows(hub, "get kiosk/*:door/temp --since 1h", "readings of region kiosk")
    shows(hub, "plot door/temp --since 1h -o csv", "hub-2,door/temp")
    shows(hub, f"backup {bed.folder / 'fleet.ndjson'} --all", "region kiosk is closed; the file has its history until")
    follow_advice(kiosk, "cluster start")
    hub.sensorctl("regions", "open", "kiosk")

    shop[1].kill()
    shows(hub, "status", "`sensorctl cluster remove-region depot`")
    page.run("A site is lost")
    stays_out(shop[1])
    healthy(hub, shop[0], kiosk)
    shows(hub, "get depot/*:door/temp --since 1h", "readings of the removed region depot")
    shows(hub, "get door/temp --since 1h", "region depot was removed at")

    hub.add_receiver(bed.folder / "before")
    is_notified(bed.folder / "before", "kiosk-1:freezer/temp", "ringing")
    kiosk.sensorctl("put", "spare/temp", "77.5", "--ack", "disk")
    shows(hub, "get kiosk-1:spare/temp --since 1h", "77.5")
    shop[0].configure(WARM_SOURCE)
    hub.sensorctl("alarms", "acknowledge", shows(hub, "alarms", r"(shop:\d+) .*shop-1:back/freezer/temp"))
    shows(shop[0], "alarms -o json", r'"seen": ?"')
    acknowledged = alarms_about(shop[0], "shop-1:back/freezer/temp")
    hubs[1].sensorctl("put", "freezer/temp", "-1", "--ack", "checkpoint")
    hub.sensorctl("backup", str(bed.folder / "fleet.ndjson"), "--all")
    kiosk.sensorctl("put", "freezer/temp", "-3", "--sigma", "0.1", "--ack", "disk")
    lose_disks(*hubs)
    shop[0].sensorctl("put", "freezer/temp", "-4", "--sigma", "0.1", "--ack", "disk")
    shows(shop[0], "alarms", "shop-1:freezer/temp")
    shop[0].sensorctl("put", "freezer/temp", "-20", "--sigma", "0.1", "--ack", "disk")
    page.run("The hub is lost")
    hub.add_receiver(bed.folder / "after")
    for state in "ringing", "over":
        is_notified(bed.folder / "after", "shop-1:freezer/temp", state)
    shows(hub, "alarms", "hub-2:freezer/temp")
    assert [region for region, _ in alarms_about(hub, "hub-2:freezer/temp")] == ["hub"]
    for machine in hubs[1:]:
        follow_advice(hub, f"remove {machine.name}")
    healthy(hub, shop[0], kiosk)
    assert alarms_about(shop[0], "shop-1:back/freezer/temp") == acknowledged
    assert regions_of(hub) == {"hub-1": "hub", "shop-1": "shop", "kiosk-1": "kiosk"}
    has_history(hub, *hubs, shop[0], kiosk)
    shows(hub, "get hub-2:door/temp --since 1h", "readings of the lost disk of hub-2")
    shows(hub, "token ls", "grafana")
    shows(hub, "status", "ringing: freezer warm")
    shows(kiosk, "rules show", "freezer warm")
    kiosk.sensorctl("history", "strike", "spare/temp", "--since", "1h", "--until", "1s", "--reason", "test")
    shows(hub, "get kiosk-1:spare/temp --since 1h", "struck out by a correction")
    assert not page.sections, "the page has a section that is not run"


if len(sys.argv) != 2:
    sys.exit(__doc__)
if not fleet.is_possible():
    print("SKIPPED: the recovery page, since it needs root, iproute2 and nftables")
    sys.exit(0)
with fleet.start(Path(sys.argv[1])) as started:
    main(started)
