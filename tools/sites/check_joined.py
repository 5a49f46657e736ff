#!/usr/bin/env python3
"""check_joined.py PROGRAM [SITES GATEWAYS]: a fleet made by `init` and `join` has border links, and fills a central database.

The sites are behind NAT, with 30 ms on each uplink. Every region has GATEWAYS gateways. Prints what `bench convergence --live`
measures at a site; `4 6` gives the figure in scale.md.
"""

import json
import re
import subprocess
import sys
from collections import Counter
from pathlib import Path

sys.dont_write_bytecode = True
import fleet  # noqa: E402
from fleet import Fleet, Machine, eventually  # noqa: E402

UPLINK_MS = 30
# The test bed lets only the port of gateways through.
OUTPUT = '\n[[outputs]]\nname = "central"\nkind = "influx"\nurl = "http://{address}:7401/write?db=fleet"\nsensors = "{sensors}"\n'
DATABASE = """
import gzip, http.server, socketserver, sys
class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        with open(sys.argv[1], "ab") as lines:
            lines.write((gzip.decompress(body) if self.headers.get("content-encoding") else body) + b"\\n")
        self.send_response(204)
        self.end_headers()
    do_GET = do_POST
socketserver.ThreadingTCPServer(("", 7401), Handler).serve_forever()
"""


def set_up(bed: Fleet, site_count: int, size: int) -> tuple[list[Machine], list[list[Machine]]]:
    """The last site has one gateway if there are only two, so that the hub has a copy of its history."""
    hub = bed.hub("hub", size)
    sizes = [size, 1] if site_count == 2 else [size] * site_count
    sites = [bed.site(f"site{number}", count) for number, count in enumerate(sizes, 1)]
    for site in sites:
        bed.delay_uplink(site[0].region, UPLINK_MS, UPLINK_MS)

    hub[0].sensorctl("init", "fleet", "--name", hub[0].name, "--region", "hub")
    for machine in bed.machines[1:]:
        machine.sensorctl("join", hub[0].token("gateway", "--region", machine.region), "--name", machine.name)
    return hub, sites


def probe_enters_each_region_once(bed: Fleet, writer: Machine, token: str) -> None:
    arrivals = writer.probe([machine.name for machine in bed.machines], token)

    regions = {machine.name: machine.region for machine in bed.machines}
    entered = Counter(it["region"] for it in arrivals if it.get("from") and regions[it["from"]] != it["region"])
    assert len(arrivals) == len(regions) and entered == Counter(set(regions.values()) - {writer.region}), arrivals


def check_borders(bed: Fleet, hub: list[Machine], sites: list[list[Machine]]) -> None:
    def hub_is_linked_to_each_site() -> None:
        links = [peer for machine in hub for peer in machine.get("/v1/node").get("border_links", [])]
        assert sorted(peer.split("-")[0] for peer in links) == [site[0].region for site in sites], links

    eventually(hub_is_linked_to_each_site)
    token = hub[0].token("admin")
    eventually(lambda: probe_enters_each_region_once(bed, hub[-1], token))
    eventually(lambda: probe_enters_each_region_once(bed, sites[0][-1], token))
    print("ok: a probe enters each region once")
    print(sites[0][-1].sensorctl("bench", "convergence", "--live"))


def check_central_database(bed: Fleet, hub: list[Machine], sites: list[list[Machine]]) -> None:
    """Follows the recipe in connect.md."""
    namespace = bed.uplink("database", "10.77")
    address = re.findall(r"inet ([\d.]+)", fleet.run(f"ip -n {namespace} -4 address show eth0"))[0]
    lines = bed.folder / "lines"
    lines.touch()
    subprocess.Popen(["ip", "netns", "exec", namespace, sys.executable, "-c", DATABASE, lines], stderr=subprocess.DEVNULL)

    def add_output(machines: list[Machine], sensors: str) -> None:
        for machine in machines:
            with next(machine.home.rglob("node.toml")).open("a") as file:
                file.write(OUTPUT.format(address=address, sensors=sensors))
            machine.sensorctl("reload")

    def are_missing(expected: list[str]) -> None:
        rows = json.loads(hub[0].sensorctl("-o", "json", "outputs"))["outputs"]
        assert sorted({site for row in rows for site in row.get("missing_sites", [])}) == expected, rows

    add_output(hub, "hub/*:**")
    eventually(lambda: are_missing([site[0].region for site in sites]))
    assert "gets nothing from site1, site2" in " ".join(hub[0].attempt("doctor").stdout.split())
    hub[0].says("status", "healthy")

    add_output([machine for site in sites for machine in site], "**")
    eventually(lambda: are_missing([]))
    for machine in bed.machines:
        machine.sensorctl("put", "fridge/temp", "4.5")

    def has_each_value_once() -> None:
        senders = re.findall(r"^sensorctl_reading\S*channel=fridge/temp\S*node=([\w-]+)", lines.read_text(), re.M)
        assert sorted(senders) == sorted(machine.name for machine in bed.machines), senders

    eventually(has_each_value_once)
    print("ok: sites without an output are named, and with one the database gets each value once")


def main(bed: Fleet, site_count: int = 2, size: int = 2) -> None:
    hub, sites = set_up(bed, site_count, size)
    for machine in hub[0], sites[0][0]:
        assert 'interval = "1m"' in next(machine.home.rglob("node.toml")).read_text(), "an idle fleet is quiet"

    check_borders(bed, hub, sites)
    check_central_database(bed, hub, sites)


if len(sys.argv) not in (2, 4):
    sys.exit(__doc__)
if not fleet.is_possible():
    print("SKIPPED: a joined fleet in network namespaces, since it needs root, iproute2 and nftables")
    sys.exit(0)
with fleet.start(Path(sys.argv[1])) as started:
    main(started, *map(int, sys.argv[2:]))
