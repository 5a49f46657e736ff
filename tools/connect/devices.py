"""Tries sources with the real programs that they read: Modbus servers, an exporter for Prometheus, an MQTT broker and client.

Installs pymodbus and pyserial beside the build if this Python has none. The ports from PORT on, 28000 if unset, must be free. SENSORCTL
names the program to test.
"""

import asyncio
import json
import logging
import os
import select
import shutil
import subprocess
import sys
import tempfile
import threading
import time
import tty
import venv
from pathlib import Path

from report import check, end

try:
    import serial  # noqa: F401
    from pymodbus import FramerType
    from pymodbus.server import ModbusSerialServer, ModbusTcpServer
    from pymodbus.simulator import DataType, SimData, SimDevice
except ImportError:
    own = Path(os.environ.get("CARGO_TARGET_DIR", "target")) / "devices"
    if Path(sys.prefix).resolve() == own.resolve():
        raise
    venv.create(own, with_pip=True)
    if subprocess.run([own / "bin/pip", "install", "--quiet", "pymodbus==3.17.0", "pyserial==3.5"]).returncode:
        print("SKIPPED: tools/connect/devices.py needs pymodbus")
        sys.exit()
    os.execv(own / "bin/python", [own / "bin/python", *sys.argv])

PORT = int(os.environ.get("PORT", "28000"))
EXPORTER, BROKER, LISTENER, PLANT, MANY = PORT + 2, PORT + 3, PORT + 4, PORT + 200, PORT + 201
SERVERS, DEAD = 100, 10
logging.disable()  # pymodbus tells of each request that it refuses


def within(seconds, look):
    """The first thing that `look` finds; None if there is nothing in time."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        if found := look():
            return found
        time.sleep(0.05)
    return None


def example(text, instead):
    """The example of the manual that has this text, with another in its place."""
    manual = (Path(__file__).parents[2] / "src/docs/devices.md").read_text(encoding="utf-8")
    examples = [rest.split("```")[0] for rest in manual.split("```toml\n")[1:]]
    return next(one for one in examples if text in one).replace(text, instead)


def device(number, holding, inputs, asked=None):
    """A device with numbers at these addresses and nothing between; `asked` is told of each request."""
    table = lambda numbers: [SimData(at, values=value, datatype=kind) for at, (kind, value) in numbers.items()]
    switches = [SimData(0, values=[True, False] * 8, datatype=DataType.BITS)]

    async def act(*_):
        if asked is not None:
            asked.append(time.monotonic())

    return SimDevice(number, simdata=(switches, switches, table(holding), table(inputs)), action=act)


class Servers:
    """Modbus servers in a thread of their own."""

    def __init__(self):
        self.loop = asyncio.new_event_loop()
        threading.Thread(target=self.loop.run_forever, daemon=True).start()

    def run(self, work):
        return asyncio.run_coroutine_threadsafe(work, self.loop).result(30)

    def modbus(self, port, devices, **options):
        """`port` is a number, or the path of a serial port."""

        async def start():
            if isinstance(port, str):
                server = ModbusSerialServer(devices, port=port, baudrate=9600)
            else:
                server = ModbusTcpServer(devices, address=("127.0.0.1", port), **options)
            await server.serve_forever(background=True)
            return server

        return self.run(start())

    def silent(self, port):
        """Takes connections and never says a word."""

        async def hold(reader, _):
            while await reader.read(1000):
                pass

        self.run(asyncio.start_server(hold, "127.0.0.1", port))


def found(program, package):
    """The program, which Debian's package is installed for if it may be."""
    if not shutil.which(program) and os.getuid() == 0 and shutil.which("apt-get"):
        quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
        subprocess.run(["apt-get", "install", "-y", "--no-install-recommends", package], **quiet)
    if not shutil.which(program):
        print(f"SKIPPED: {program} is not there")
    return shutil.which(program)


def attempt(folder, sources):
    """What `source try` says of these sources, and its exit code."""
    file = folder / "try.toml"
    file.write_text(sources)
    command = [os.environ["SENSORCTL"], "source", "try", file, "-o", "json"]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True)
    return json.loads(done.stdout)["sources"], done.returncode


class Gateway:
    """One gateway with these sources."""

    def __init__(self, folder, sources, data=":memory:"):
        file = folder / "gw-1.toml"
        own = f'listen = "127.0.0.1:{PORT}"\napi = "127.0.0.1:{PORT + 1}"\ndata_dir = "{data}"\n'
        alone = '[cluster]\nbootstrap = []\n[cluster.voters]\nmain = ["gw-1"]\n'
        history = "[history]\nkeep = false\n" if data == ":memory:" else ""
        file.write_text(f'[node]\nid = "gw-1"\n{own}{alone}{history}{sources}')
        self.env = {"PATH": os.environ["PATH"], "HOME": str(folder), "SENSORCTL_HOME": str(folder)}
        command = [os.environ["SENSORCTL"], "node", "--config", file]
        self.log = open(folder / "log", "w")
        self.process = subprocess.Popen(command, env=self.env, stdin=subprocess.DEVNULL, stdout=self.log, stderr=self.log)

    def ask(self, *words):
        command = [os.environ["SENSORCTL"], *words, "-o", "ndjson", "--node", f"127.0.0.1:{PORT + 1}"]
        done = subprocess.run(command, env=self.env, stdin=subprocess.DEVNULL, capture_output=True, text=True)
        return [json.loads(line) for line in done.stdout.splitlines()]

    def readings(self):
        return {row["channel"]: row for row in self.ask("get", "**")}

    def stop(self):
        self.process.terminate()
        self.process.wait()
        self.log.close()


def source(port, read, unit=1, interval="1s"):
    name = f"modbus-{port}-{unit}"
    settings = f'name = "{name}"\nserver = "127.0.0.1:{port}"\nunit = {unit}\ninterval = "{interval}"\n'
    return f'[[sources]]\nkind = "modbus"\n{settings}read = [{", ".join(read)}]\n'


def modbus(servers, folder):
    boiler = device(
        1,
        {0: (DataType.INT16, -55), 8: (DataType.REGISTERS, 0x8000)},
        {0: (DataType.FLOAT32, 21.5), 5: (DataType.UINT32, 70000), 20: (DataType.FLOAT64, 1013.25)},
    )
    server = servers.modbus(PLANT, [boiler, device(2, {0: (DataType.INT16, 7)}, {0: (DataType.INT16, 7)})])
    read = [
        '{ holding = 0, channel = "out", unit = "°C", type = "i16", scale = 0.1 }',
        '{ holding = 8, channel = "none", type = "i16", none = 0x8000 }',
        '{ holding = 40001, channel = "manual" }',
        '{ input = 0, channel = "in", unit = "°C", type = "f32" }',
        '{ input = 5, channel = "count", type = "u32" }',
        '{ input = 20, channel = "pressure", unit = "hPa", type = "f64" }',
        '{ coil = 0, channel = "on" }',
        '{ discrete = 1, channel = "off" }',
    ]
    gateway = Gateway(folder, source(PLANT, read) + source(PLANT, ['{ holding = 0, channel = "second" }'], 2))
    try:
        channels = ["out", "in", "count", "pressure", "on", "off", "second"]
        is_there = lambda: all(name in (seen := gateway.readings()) for name in channels) and seen
        seen = within(60, is_there) or gateway.readings()
        values = [round(seen.get(name, {}).get("value") or 0, 6) for name in channels]
        check("a Modbus server is read in all tables and types", values == [-5.5, 21.5, 70000, 1013.25, 1, 0, 7], values)
        check("with units", seen["pressure"]["unit"] == "hPa", seen["pressure"])
        check("a device that has no value says so", "no value" in (seen["none"].get("note") or ""), seen["none"])
        check("an address out of a manual is explained", "write holding = 0" in (seen["manual"].get("note") or ""), seen["manual"])
        servers.run(server.shutdown())
        gone = within(60, lambda: gateway.readings()["in"]["quality"] == "bad")
        check("a server that has gone leaves no good reading behind", gone, gateway.readings()["in"])
        server = servers.modbus(PLANT, [boiler])
        back = within(60, lambda: gateway.readings()["in"]["quality"] == "good")
        check("and is read again when it comes back", back, gateway.readings()["in"])
    finally:
        gateway.stop()
        servers.run(server.shutdown())


def tried(servers, folder):
    inputs = {0: (DataType.REGISTERS, [0x0000, 0x41AC])}
    server = servers.modbus(PLANT, [device(1, inputs, inputs)])
    read = source(PLANT, ['{ input = 0, channel = "in" }'])
    [plant], code = attempt(folder, read)
    numbers = [value for value in plant["registers"][0]["values"] if value["value"] == 21.5]
    right = [(value["type"], value["order"]) for value in numbers]
    check("`source try` shows the right type and order among all", (code, right) == (0, [("f32", "cdab")]), plant)
    servers.run(server.shutdown())
    [plant], code = attempt(folder, read)
    check("and says why nothing comes", code == 3 and "refused" in plant["error"], plant)


def values(folder, sources):
    """The values that `source try` gets of one source, or what it says is wrong."""
    [one], code = attempt(folder, sources)
    return {row["channel"]: row["value"] for row in one["readings"]} if code == 0 else one["error"]


def null_modem():
    """The paths of two pseudo-terminals that are wired to each other."""
    (one, one_port), (other, other_port) = os.openpty(), os.openpty()
    tty.setraw(one_port)
    tty.setraw(other_port)

    def carry():
        while True:
            for end in select.select([one, other], [], [])[0]:
                os.write(other if end == one else one, os.read(end, 1000))

    threading.Thread(target=carry, daemon=True).start()
    return os.ttyname(one_port), os.ttyname(other_port)


def modbus_examples(servers, folder):
    words = lambda *numbers: (DataType.REGISTERS, [number & 0xFFFF for number in numbers])
    boiler = device(1, {10: words(1250), 20: words(23456, -2, 8)}, {0: words(-55)})
    meant = {"boiler/temp": -5.5, "boiler/power": 1250, "boiler/flow": 234.56, "boiler/burner": 1}
    for framing in FramerType.SOCKET, FramerType.RTU:
        server = servers.modbus(PLANT, [boiler], framer=framing)
        rtu = 'framing = "rtu"\n' if framing == FramerType.RTU else ""
        seen = values(folder, example("192.0.2.30", f"127.0.0.1:{PLANT}") + rtu)
        check(f"the manual's boiler is read {'as RTU over TCP' if rtu else 'by Modbus TCP'}", seen == meant, seen)
        servers.run(server.shutdown())

    theirs, ours = null_modem()
    volts = {0: (DataType.FLOAT32, 230.5)}
    server = servers.modbus(theirs, [device(2, volts, volts)])
    seen = values(folder, example("/dev/ttyUSB0", ours))
    check("its meter is read on a serial port", seen == {"meter/voltage": 230.5}, seen)
    servers.run(server.shutdown())

    common, inverter = [0] * 48 + [0x3745, 0x3132, 0x3334, 0x3536] + [0] * 14, [0x8000] * 50
    inverter[12:14], inverter[36] = [23456, -2], 4
    models = {40000: words(0x5375, 0x6E53, 1, 66, *common, 103, 50, *inverter, 0xFFFF, 0)}
    server = servers.modbus(PLANT, [device(1, models, volts)])
    seen = values(folder, example("192.0.2.31", f"127.0.0.1:{PLANT}"))
    check("its inverter is found by SunSpec", seen == {"roof/7E123456/inverter/W": 234.56, "roof/7E123456/inverter/St": 4}, seen)
    servers.run(server.shutdown())


def publish(port, topic, lines, *options):
    """Publishes each line as a message, and says whether that has worked."""
    command = ["mosquitto_pub", "-h", "127.0.0.1", "-p", str(port), "-t", topic, "-l", *options]
    return subprocess.run(command, input="\n".join(lines), text=True, capture_output=True, timeout=60).returncode == 0


def restart(folder):
    """Messages of QoS 1 that are published while the gateway is down."""
    if not (found("mosquitto", "mosquitto") and found("mosquitto_pub", "mosquitto-clients")):
        return
    broker = subprocess.Popen(["mosquitto", "-p", str(BROKER)], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    settings = example("192.0.2.5", f"127.0.0.1:{BROKER}")
    say = lambda numbers: publish(BROKER, "zigbee2mqtt/attic", [f'{{"count":{n}}}' for n in numbers], "-q", "1")
    gateway = Gateway(folder, settings, folder / "data")
    try:
        within(60, lambda: say([0]) and gateway.readings())
        say(range(1, 101))
        gateway.stop()
        say(range(101, 301))
        gateway = Gateway(folder, settings, folder / "data")
        missing = lambda: set(range(301)) - {row.get("value") for row in gateway.ask("get", "attic/count", "--since", "1h")}
        check("messages of QoS 1 survive a restart", within(60, lambda: not missing()), sorted(missing()))
    finally:
        gateway.stop()
        broker.terminate()
        broker.wait()


def listener(folder):
    if not found("mosquitto_pub", "mosquitto-clients"):
        return
    gateway = Gateway(folder, example("0.0.0.0:1883", f"127.0.0.1:{LISTENER}"))
    try:
        for qos in range(3):
            within(60, lambda qos=qos: publish(LISTENER, f"lobby/qos{qos}", ["21.5"], "-q", str(qos)))
        meant = {f"lobby/qos{qos}": 21.5 for qos in range(3)}
        seen = lambda: {name: row.get("value") for name, row in gateway.readings().items()}
        check("Mosquitto's client publishes to the listener with each QoS", within(60, lambda: seen() == meant), seen())
        for version in "31", "5":
            sent = [publish(LISTENER, f"v{version}/{qos}", ["4"], "-q", str(qos), "-V", version) for qos in (1, 2)]
            check(f"and with -V {version}", all(sent) and seen().get(f"v{version}/2") == 4, seen())
    finally:
        gateway.stop()


def exporter(folder):
    program = found("prometheus-node-exporter", "prometheus-node-exporter")
    if not program:
        return
    quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
    own = "/CN=exporter -addext subjectAltName=DNS:exporter".split()
    command = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", "key.pem", "-out", "cert.pem", "-subj", *own]
    subprocess.run(command, cwd=folder, check=True, **quiet)
    (folder / "web.yml").write_text("tls_server_config:\n  cert_file: cert.pem\n  key_file: key.pem\n")
    options = [f"--web.listen-address=127.0.0.1:{EXPORTER}", f"--web.config.file={folder}/web.yml"]
    process = subprocess.Popen([program, *options], **quiet)
    try:
        url = f"https://127.0.0.1:{EXPORTER}/metrics"
        strange = f'[[sources]]\nkind = "scrape"\nurl = "{url}"\nmetrics = ["node_memory_MemTotal_bytes", "node_cpu_seconds_*"]\n'
        scrape = f'{strange}ca_file = "cert.pem"\n'
        seen = within(60, lambda: (all := attempt(folder, scrape))[1] == 0 and all[0][0]["readings"])
        rows = {row["channel"]: row for row in seen or attempt(folder, scrape)[0][0]["readings"]}
        total = 1024 * int(Path("/proc/meminfo").read_text().split()[1])
        memory = rows.get("node_memory_MemTotal_bytes", {})
        check("an exporter is read", (memory.get("value"), memory.get("unit")) == (total, "B"), memory)
        check("with its labels in the channels", "node_cpu_seconds_total/0/idle" in rows, list(rows)[:5])
        [refused], _ = attempt(folder, strange)
        check("but not if nobody vouches for its certificate", "ca_file" in (refused["error"] or ""), refused)
    finally:
        process.terminate()
        process.wait()


def announced(folder):
    """Units that zigbee2mqtt and ESPHome announce, in messages as long as those of a large house."""
    program = found("mosquitto", "mosquitto") and found("mosquitto_pub", "mosquitto-clients")
    if not program:
        return
    quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
    process = subprocess.Popen(["mosquitto", "-p", str(BROKER)], **quiet)

    def say(topic, payload, *options):
        command = ["mosquitto_pub", "-p", str(BROKER), "-t", topic, "-s", *options]
        return subprocess.run(command, input=payload, text=True, **quiet).returncode == 0

    exposes = [{"type": "numeric", "property": "flow", "unit": "l/min", "description": "x" * 1000}]
    devices = [{"friendly_name": f"meter {number}", "definition": {"exposes": exposes}} for number in range(1000)]
    water = {"stat_t": "pool/sensor/water/state", "unit_of_meas": "°C"}
    topics = '["zigbee2mqtt/#", "+/sensor/+/state"]'
    settings = f'[[sources]]\nkind = "mqtt"\nserver = "127.0.0.1:{BROKER}"\ntopics = {topics}\n'
    try:
        within(60, lambda: say("zigbee2mqtt/bridge/devices", json.dumps(devices), "-r"))
        say("homeassistant/sensor/pool/water/config", json.dumps(water), "-r")
        gateway = Gateway(folder, settings)

        def units():
            say("zigbee2mqtt/meter 999", '{"flow":2.5}')
            say("pool/sensor/water/state", "21.4")
            seen = gateway.readings()
            return {name: seen[name].get("unit") for name in ("meter_999/flow", "pool/water") if name in seen}

        meant = {"meter_999/flow": "l/min", "pool/water": "°C"}
        check("units come from what zigbee2mqtt and ESPHome announce", within(60, lambda: units() == meant), units())
        gateway.stop()
    finally:
        process.terminate()
        process.wait()


def many(servers, folder):
    """Whether devices that do not answer delay others."""
    asked = [[] for _ in range(SERVERS - DEAD)]
    for place, times in enumerate(asked):
        numbers = {0: (DataType.INT16, place)}
        servers.modbus(MANY + place, [device(1, numbers, numbers, times)])
    for place in range(SERVERS - DEAD, SERVERS):
        servers.silent(MANY + place)
    read = lambda place: [f'{{ input = 0, channel = "many/{place}" }}']
    gateway = Gateway(folder, "".join(source(MANY + place, read(place)) for place in range(SERVERS)))
    try:
        all_read = within(60, lambda: all(len(times) > 15 for times in asked))
        check(f"{SERVERS - DEAD} servers are read while {DEAD} are silent", all_read, [len(times) for times in asked])
    finally:
        gateway.stop()
    late = sorted(1000 * (after - before - 1) for times in asked for before, after in zip(times, times[1:]))
    worst, usual = late[-1], late[len(late) // 2]
    print(f"       {len(late)} requests to them were late by {usual:.1f} ms (median) and {worst:.1f} ms (worst)")


def main():
    servers = Servers()
    with tempfile.TemporaryDirectory() as folder:
        modbus(servers, Path(folder))
        tried(servers, Path(folder))
        modbus_examples(servers, Path(folder))
        exporter(Path(folder))
        announced(Path(folder))
        restart(Path(folder))
        listener(Path(folder))
        many(servers, Path(folder))
    end()


main()
