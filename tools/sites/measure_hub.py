#!/usr/bin/env python3
"""measure_hub.py PROGRAM SITES [--filtered]: megabytes a day at a hub of one gateway, by its interface counters.

Each site has one gateway with ten sensors, which are read every 10 s. Needs root, iproute2 and nftables.
"""

import sys
import time
from pathlib import Path

sys.dont_write_bytecode = True
import fleet  # noqa: E402
from fleet import Fleet, Machine, eventually  # noqa: E402

WARM_UP_S, MEASURED_S = 60, 120
SENSOR = '[[sources]]\nkind = "simulated"\nname = "s{0}"\nchannel = "room-{0}/temp"\nseed = {0}\ninterval = "10s"\n'


def set_sensors(machine: Machine, count: int) -> None:
    file = next(machine.home.rglob("node.toml"))
    file.write_text(file.read_text().split("[[sources]]")[0] + "".join(map(SENSOR.format, range(count))))
    machine.sensorctl("reload")


def main(bed: Fleet, count: int, flags: list[str]) -> None:
    hub = bed.hub("hub", 1)[0]
    hub.sensorctl("init", "fleet", "--name", hub.name, "--region", "hub")
    set_sensors(hub, 0)
    for number in range(count):
        site = bed.site(f"shop{number}", 1)[0]
        site.sensorctl("join", hub.token("gateway", "--region", site.region, *flags), "--name", site.name)
        set_sensors(site, 10)
    eventually(lambda: hub.sensorctl("status"))
    time.sleep(WARM_UP_S)
    before = hub.traffic()
    time.sleep(MEASURED_S)
    megabytes = (hub.traffic() - before) * 86_400 / MEASURED_S / 1e6
    print(f"{count} sites: {megabytes:.0f} MB a day at the hub, {megabytes / count:.0f} for each site")


if len(sys.argv) < 3 or not fleet.is_possible():
    sys.exit(__doc__)
with fleet.start(Path(sys.argv[1])) as started:
    main(started, int(sys.argv[2]), sys.argv[3:])
