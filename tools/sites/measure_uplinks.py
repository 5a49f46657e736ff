#!/usr/bin/env python3
"""measure_uplinks.py PROGRAM [SECONDS]: megabytes a day on the uplinks of sites of one gateway, by interface counters.

Two closed fleets of six regions run side by side: one idle at default settings, and one whose sites are metered and take ten
readings a minute. A Mosquitto bridge (QoS 1, without TLS) carries the same readings.
Needs root, iproute2, nftables and mosquitto.
"""

import json
import re
import subprocess
import sys
import time
from pathlib import Path

sys.dont_write_bytecode = True
import fleet  # noqa: E402
from fleet import Fleet, Machine, eventually  # noqa: E402

SITES, SENSORS, WARM_UP = 5, 10, 120
BROKER = "listener 7401\nallow_anonymous true\n"
BRIDGE = "listener 1883 127.0.0.1\nallow_anonymous true\nconnection hub\naddress {}:7401\ntopic # out 1\n"


def without_sensors(machine: Machine) -> None:
    file = next(machine.home.rglob("node.toml"))
    file.write_text(file.read_text().split("[[sources]]")[0])
    machine.configure("")


def set_up(bed: Fleet, name: str, *flags: str) -> list[Machine]:
    hub, sites = bed.hub(name, 1)[0], [bed.site(f"{name}{number}", 1)[0] for number in range(SITES)]
    hub.sensorctl("init", name, "--name", hub.name, "--region", name)
    for site in sites:
        site.sensorctl("join", hub.token("gateway", "--region", site.region, *flags), "--name", site.name)
    for machine in [*sites, hub]:
        without_sensors(machine)
    eventually(lambda: hub.sensorctl("status"))
    return [hub, *sites]


def start_bridge(bed: Fleet) -> Machine:
    broker, bridge = bed.hub("broker", 1)[0], bed.site("bridge", 1)[0]
    address = re.findall(r"inet ([\d.]+)", fleet.run(f"ip -n {broker.namespace} address show eth0"))[0]
    for machine, text in (broker, BROKER), (bridge, BRIDGE.format(address)):
        file = bed.folder / f"{machine.name}.conf"
        file.write_text(text)
        subprocess.Popen(["ip", "netns", "exec", machine.namespace, "mosquitto", "-c", str(file)], stderr=subprocess.DEVNULL)
    return bridge


def measure(seconds: float, metered: list[Machine], bridge: Machine) -> None:
    """Lets each site take a reading of each sensor once a minute, one sensor after another."""
    began = time.monotonic()
    for step in range(int(seconds / 60 * SENSORS)):
        time.sleep(max(0.0, began + (step + 1) * 60 / SENSORS - time.monotonic()))
        channel, value = f"room-{step % SENSORS}/temp", round(20 + time.time() % 3, 2)
        for site in metered:
            site.sensorctl("put", channel, str(value), "--unit", "C")
        message = json.dumps({"value": value, "unit": "C", "time": int(time.time() * 1000)}, separators=(",", ":"))
        fleet.run(f"ip netns exec {bridge.namespace} mosquitto_pub -q 1 -t {bridge.name}/{channel} -m {message}")


def main(bed: Fleet, seconds: float) -> None:
    (_, *idle), (hub, *metered), bridge = set_up(bed, "idle"), set_up(bed, "lte", "--metered"), start_bridge(bed)
    measure(WARM_UP, metered, bridge)
    groups = {"idle": idle, "metered": metered, "Mosquitto": [bridge]}
    before, began = {machine.name: machine.traffic() for group in groups.values() for machine in group}, time.monotonic()
    measure(seconds, metered, bridge)
    per_day = 86_400 / (time.monotonic() - began) / 1e6
    for name, group in groups.items():
        print(name, *(f"{mb:.1f}" for mb in sorted((it.traffic() - before[it.name]) * per_day for it in group)), "MB a day")
    print(*(line for line in hub.sensorctl("status").splitlines() if "uplink" in line), sep="\n")


if len(sys.argv) not in (2, 3):
    sys.exit(__doc__)
if not fleet.is_possible():
    sys.exit("this needs root, iproute2 and nftables")
with fleet.start(Path(sys.argv[1])) as started:
    main(started, float(sys.argv[2]) if sys.argv[2:] else 480)
