#!/usr/bin/env python3
"""Measures megabytes a day on the uplinks of sites, and between the gateways of their hub, by interface counters.

Each site has one gateway as `join` makes it, and ten sensors that are read every 10 s. Needs root, iproute2 and nftables.
"""

import argparse
import sys
import time
from pathlib import Path

sys.dont_write_bytecode = True
import fleet  # noqa: E402
from fleet import Fleet, Machine, eventually  # noqa: E402

# Whole batches of a metered site.
WARM_UP_S, MEASURED_S = 60, 144
# An open page asks a quiet site for its alarms every ten minutes.
MEASURED_WITH_PAGE_S = 624
PAGE_INTERVAL_S = 2
SENSOR = '\n[[sources]]\nkind = "simulated"\nname = "s{0}"\nchannel = "room-{0}/temp"\nseed = {0}\ninterval = "10s"\n'


def add_sensors(machine: Machine) -> None:
    with next(machine.home.rglob("node.toml")).open("a") as file:
        file.write("".join(map(SENSOR.format, range(10))))
    machine.sensorctl("reload")


def traffic(machines: list[Machine]) -> int:
    return sum(machine.traffic() for machine in machines)


def pass_time(seconds: float, viewer: Machine | None) -> None:
    """Waits, while a page at the `viewer` polls."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        if viewer:
            viewer.poll_as_page()
        time.sleep(PAGE_INTERVAL_S)


def main(bed: Fleet, hub_size: int, count: int, flags: list[str], page: str | None) -> None:
    hub = bed.hub("hub", hub_size)
    hub[0].sensorctl("init", "fleet", "--name", hub[0].name, "--region", "hub")
    for machine in hub[1:]:
        machine.sensorctl("join", hub[0].token("gateway"), "--name", machine.name)

    sites = [bed.site(f"shop{number}", 1)[0] for number in range(count)]
    for site in sites:
        site.sensorctl("join", hub[0].token("gateway", "--region", site.region, *flags), "--name", site.name)
        add_sensors(site)

    viewer = hub[0] if page == "hub" else None
    offices = []
    if page == "site":
        offices = bed.site("office", 1)
        viewer = offices[0]
        viewer.sensorctl("join", hub[0].token("gateway", "--region", viewer.region, "--filtered"), "--name", viewer.name)
    eventually(lambda: hub[0].sensorctl("status"))
    pass_time(WARM_UP_S, viewer)

    seconds = MEASURED_WITH_PAGE_S if page else MEASURED_S
    before = [traffic(machines) for machines in (hub, sites, offices)]
    pass_time(seconds, viewer)
    after = [traffic(machines) for machines in (hub, sites, offices)]
    at_hub, at_sites, at_office = ((end - start) * 86_400 / seconds / 1e6 for start, end in zip(before, after, strict=True))

    # Both ends count what passes between two gateways of the hub.
    within_hub = (at_hub - at_sites - at_office) / 2
    print(f"MB a day: {at_sites / count:.1f} for each uplink, {at_sites:.0f} for all, {within_hub:.0f} within the hub")
    if offices:
        print(f"MB a day: {at_office:.1f} for the site with the open page")


parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("program", type=Path)
parser.add_argument("sites", type=int)
parser.add_argument("--hub", type=int, default=3, help="the number of the hub's gateways")
parser.add_argument("--page", choices=["hub", "site"], help="keep the first screen open at the hub, or at a filtered site")
uplink = parser.add_mutually_exclusive_group()
for flag in "--filtered", "--metered":
    uplink.add_argument(flag, dest="flags", action="append_const", const=flag)
arguments = parser.parse_args()
if not fleet.is_possible():
    sys.exit("this needs root, iproute2 and nftables")
with fleet.start(arguments.program) as started:
    main(started, arguments.hub, arguments.sites, arguments.flags or [], arguments.page)
