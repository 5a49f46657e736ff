#!/usr/bin/env python3
"""check_world.py PROGRAM: joined regions that can dial each other exchange readings directly, also without their hub.

The hub is in Frankfurt, and the sites in Tokyo and Osaka, with three gateways each. Prints the times for scale.md.
"""

import re
import statistics
import subprocess
import sys
from itertools import permutations
from pathlib import Path
from typing import Any

sys.dont_write_bytecode = True
import fleet  # noqa: E402
from fleet import Fleet, eventually  # noqa: E402

# Half the round trips of `bench convergence --places world`.
DELAYS_MS = {("frankfurt", "osaka"): 116, ("frankfurt", "tokyo"): 116, ("osaka", "tokyo"): 5}
PROBES = 11


class World:
    def __init__(self, bed: Fleet) -> None:
        self.bed = bed
        self.regions = {name: bed.hub(name, 3) for name in ("frankfurt", "tokyo", "osaka")}
        self.ports = {pair: 7410 + number for number, pair in enumerate(permutations(self.regions, 2))}
        self.relays: list[subprocess.Popen[bytes]] = []
        self.redirect_to_relays()
        self.reset_links()

        first = self.regions["frankfurt"][0]
        first.sensorctl("init", "fleet", "--name", first.name, "--region", first.region)
        for machine in bed.machines[1:]:
            machine.sensorctl("join", first.token("gateway", "--region", machine.region), "--name", machine.name)
        self.token = first.token("admin")

    def redirect_to_relays(self) -> None:
        def addresses(region: str) -> str:
            shown = (fleet.run(f"ip -n {machine.namespace} -4 address show eth0") for machine in self.regions[region])
            return ", ".join(re.findall(r"inet ([\d.]+)", text)[0] for text in shown)

        rules = "".join(
            f"ip saddr {{ {addresses(source)} }} ip daddr {{ {addresses(target)} }} tcp dport 7401 redirect to :{port};"
            for (source, target), port in self.ports.items()
        )
        table = f"table ip delay {{ chain prerouting {{ type nat hook prerouting priority -100; {rules} }}; }}"
        fleet.run(f"ip netns exec {self.bed.router} nft -f -", table)

    def reset_links(self) -> None:
        """Closes every connection between regions."""
        for relay in self.relays:
            relay.kill()
            relay.wait()

        self.relays = []
        for pair, port in self.ports.items():
            delay = DELAYS_MS[min(pair), max(pair)]
            self.relays.append(fleet.start_relay(self.bed.router, port, delay, delay))

    def probe(self, regions: list[str]) -> list[dict[str, Any]]:
        """Where a probe from Tokyo has arrived in these regions."""
        names = [machine.name for region in regions for machine in self.regions[region]]
        arrivals = self.regions["tokyo"][-1].probe(names, self.token)
        return [arrival for arrival in arrivals if arrival["region"] in regions]

    def expect_direct_links(self, regions: list[str], when: str) -> None:
        def enters_each_region_once_from_tokyo() -> list[dict[str, Any]]:
            arrivals = self.probe(regions)
            entries = [(it["from"].split("-")[0], it["region"]) for it in arrivals if not it["from"].startswith(it["region"])]
            assert len(arrivals) == 3 * len(regions) and sorted(entries) == [("tokyo", region) for region in regions], arrivals
            return arrivals

        eventually(enters_each_region_once_from_tokyo)
        probes = [self.probe(regions) for _ in range(PROBES)]
        for region in regions:
            last_us = [max(it["after_us"] for it in arrivals if it["region"] == region) for arrivals in probes]
            print(f"ok: {when}, Tokyo to all of {region} takes {statistics.median(last_us) / 1000:.0f} ms")


def main(bed: Fleet) -> None:
    world = World(bed)
    world.expect_direct_links(["frankfurt", "osaka"], "after joining")

    world.reset_links()
    world.expect_direct_links(["frankfurt", "osaka"], "after a reset")

    for machine in world.regions["frankfurt"]:
        fleet.run(f"ip -n {machine.namespace} link set eth0 down")
    world.expect_direct_links(["osaka"], "while the hub is silent")


if len(sys.argv) != 2:
    sys.exit(__doc__)
if not fleet.is_possible():
    print("SKIPPED: a worldwide fleet in network namespaces, since it needs root, iproute2 and nftables")
    sys.exit(0)
with fleet.start(Path(sys.argv[1])) as started:
    main(started)
