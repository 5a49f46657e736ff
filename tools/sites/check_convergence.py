#!/usr/bin/env python3
"""check_convergence.py PROGRAM: `bench convergence --live` finds delays that were put in, and names a gateway that dies.

The fleet is closed: a hub of two gateways, and two sites behind NAT. The barn keeps its readings to itself, and its uplink is
slower in one direction. A busy machine only adds to the delays, so no time has an upper limit here.
"""

import json
import subprocess
import sys
from pathlib import Path

sys.dont_write_bytecode = True
import fleet  # noqa: E402
from fleet import eventually  # noqa: E402

UNREACHABLE = 4
# Milliseconds from a site to the hub, and back.
DELAYS = {"shop": (20, 20), "barn": (10, 70)}
LIVE = ["-o", "json", "bench", "convergence", "--live", "--rate", "20", "--timeout", "2s"]


def set_up(bed: fleet.Fleet) -> dict[str, fleet.Machine]:
    hub, shop, barn = bed.hub("hub", 2), bed.site("shop", 2), bed.site("barn", 1)
    hub[0].sensorctl("init", "fleet", "--name", hub[0].name, "--region", "hub")
    for region, (out, back) in DELAYS.items():
        bed.delay_uplink(region, out, back)
    for machine in hub[1:] + shop + barn:
        machine.sensorctl("join", hub[0].token("gateway", "--region", machine.region), "--name", machine.name)
    barn[0].configure('\n[state]\nscope = "region"\n')
    return {machine.name: machine for machine in bed.machines}


def delays_are_found(writer: fleet.Machine, delays_ms: dict[str, int]) -> None:
    """`delays_ms` has the least true time to each region that is to be measured."""
    run = json.loads(writer.sensorctl(*LIVE, "--writes", "20"))["runs"][0]
    regions = {row["region"]: row for row in run["live"]["regions"]}
    assert set(regions) == set(delays_ms), regions
    for region, row in regions.items():
        measured, error = row["to_all"]["p50_us"] / 1000, row["error"]["p50_us"] / 1000
        print(f"{writer.name} to {region}: {delays_ms[region]} ms put in, {measured:.1f} ± {error:.1f} ms measured")
        assert row["answered"] == row["gateways"] and measured + error >= delays_ms[region], row
        if region not in (writer.region, "hub"):
            assert measured >= 0.99 * sum(DELAYS[region]) / 2, f"less than half of the round trip: {row}"
    if len(regions) > 1:
        assert run["nodes"] == 5 and run["live"]["slowest_link"]["to"] == "barn-1", run["live"]


def a_killed_gateway_is_named(writer: fleet.Machine, victim: fleet.Machine) -> None:
    probes = 80
    command = writer.command(*LIVE, "--writes", str(probes))
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as bench:
        assert bench.stderr and f"plan: {probes} test entries" in bench.stderr.readline()
        assert "measuring 5 gateways" in bench.stderr.readline()
        victim.kill()
        out, said = bench.communicate(timeout=fleet.COMMAND_TIMEOUT)
    assert bench.returncode == UNREACHABLE and victim.name in said, f"ends with {bench.returncode}: {said}"
    missing = {row["node"]: row["unanswered"] for row in json.loads(out)["runs"][0]["live"]["missing"]}
    assert 0 < missing[victim.name] < probes, missing
    print(f"unanswered of {probes} probes after kill -9 of {victim.name}: {missing}")


def main(bed: fleet.Fleet) -> None:
    machines = set_up(bed)
    eventually(lambda: delays_are_found(machines["hub-1"], {"hub": 0, "shop": 20, "barn": 70}))
    eventually(lambda: delays_are_found(machines["shop-2"], {"hub": 20, "shop": 0, "barn": 90}))
    eventually(lambda: delays_are_found(machines["barn-1"], {"barn": 0}))
    a_killed_gateway_is_named(machines["hub-1"], machines["shop-2"])


if len(sys.argv) != 2:
    sys.exit(__doc__)
if not fleet.is_possible():
    print("SKIPPED: convergence in network namespaces, since it needs root, iproute2 and nftables")
    sys.exit(0)
with fleet.start(Path(sys.argv[1])) as started:
    main(started)
