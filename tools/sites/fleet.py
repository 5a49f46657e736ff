"""A test bed of machines in network namespaces: hubs with addresses of their own, and sites behind NAT.

All sites use the subnet 192.168.1.0/24. The router between them lets only connections to port 7401 of a hub through, and has no
way out of the test bed. Needs root, iproute2 and nftables.
"""

import contextlib
import json
import os
import re
import select
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

COMMAND_TIMEOUT = 90

FIREWALL = """table ip firewall { chain forward { type filter hook forward priority 0;
  ct state established accept; ip daddr 10.77.0.0/16 tcp dport 7401 accept; reject; }; }"""
NAT = 'table ip nat { chain postrouting { type nat hook postrouting priority 100; oifname "eth0" masquerade; }; }'
DELAY = """table ip delay { chain prerouting { type nat hook prerouting priority -100;
  iifname "lan" ip daddr 10.77.0.0/16 tcp dport 7401 dnat to 192.168.1.1:7400; }; }"""


def run(command: str, text: str | None = None) -> str:
    return subprocess.run(command.split(), input=text, text=True, check=True, stdout=subprocess.PIPE).stdout


def kill_all(namespace: str) -> None:
    """Kills every process in the namespace, and waits until each has ended."""
    for pid in run(f"ip netns pids {namespace}").split():
        with contextlib.suppress(ProcessLookupError):
            process = os.pidfd_open(int(pid))
            try:
                signal.pidfd_send_signal(process, signal.SIGKILL)
                select.select([process], [], [], 30)
            finally:
                os.close(process)


def start_relay(namespace: str, port: int, out_ms: int, back_ms: int) -> subprocess.Popen[bytes]:
    """Runs delay.py, and returns once it listens."""
    command = ["ip", "netns", "exec", namespace, sys.executable, str(Path(__file__).with_name("delay.py"))]
    relay = subprocess.Popen([*command, str(port), str(out_ms), str(back_ms)], stdout=subprocess.PIPE)
    assert relay.stdout and relay.stdout.readline(), "the relay does not start"
    return relay


def eventually(check: Callable[[], object], seconds: float = 60) -> None:
    """Repeats a check until it raises no AssertionError, or the time is over."""
    end = time.monotonic() + seconds
    while True:
        try:
            check()
            return
        except AssertionError:
            if time.monotonic() > end:
                raise
        time.sleep(0.3)


@dataclass
class Machine:
    """A network namespace with its own SENSORCTL_HOME."""

    name: str
    region: str
    namespace: str
    home: Path
    program: Path

    def command(self, *arguments: str) -> list[str]:
        return ["ip", "netns", "exec", self.namespace, "env", "-i", f"SENSORCTL_HOME={self.home}", str(self.program), *arguments]

    def attempt(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        command = self.command(*arguments)
        return subprocess.run(command, text=True, capture_output=True, stdin=subprocess.DEVNULL, timeout=COMMAND_TIMEOUT)

    def sensorctl(self, *arguments: str, code: int = 0) -> str:
        """The standard output of a command that must end with `code`."""
        done = self.attempt(*arguments)
        said = done.stdout[-1500:] + done.stderr
        assert done.returncode == code, f"{self.name}: {arguments} ends with {done.returncode}\n{said}"
        return done.stdout

    def token(self, *arguments: str) -> str:
        return str(re.findall(r"sctl_\w+", self.sensorctl("token", *arguments))[-1])

    def configure(self, text: str) -> None:
        """Appends to the gateway's file, and restarts it."""
        with next(self.home.rglob("node.toml")).open("a") as file:
            file.write(text)
        self.sensorctl("cluster", "restart", self.name)

    def add_receiver(self, inbox: Path) -> None:
        """From now on the gateway appends notifications to this file."""
        inbox.touch()
        with next(self.home.rglob("node.toml")).open("a") as file:
            file.write(f'\n[[send]]\nname = "duty"\ncommand = ["/bin/sh", "-c", "/bin/cat >>{inbox}"]\n')
        self.sensorctl("reload")

    def drop_in(self, name: str, text: str) -> Path:
        """Writes a drop-in file, and does not reload."""
        path = next(self.home.rglob("node.toml")).with_name("node.toml.d") / name
        path.parent.mkdir(exist_ok=True)
        path.write_text(text)
        return path

    def traffic(self) -> int:
        """The bytes that its interface has sent and received."""
        counters = json.loads(run(f"ip -n {self.namespace} -s -j link show eth0"))[0]["stats64"]
        return int(counters["rx"]["bytes"] + counters["tx"]["bytes"])

    def get(self, path: str) -> Any:
        """The JSON that the gateway's API answers."""
        return json.loads(run(f"ip netns exec {self.namespace} curl -sSf -m 30 http://127.0.0.1:7501{path}"))

    def probe(self, wait_for: list[str], token: str) -> list[dict[str, Any]]:
        """Sends a probe, and returns its arrivals once these gateways have answered, or after five seconds."""
        body = json.dumps({"wait_for": wait_for, "timeout_ms": 5000})
        headers = ["-H", "Content-Type: application/json", "-H", f"Authorization: Bearer {token}"]
        curl = ["ip", "netns", "exec", self.namespace, "curl", "-sSf", *headers, "-d", body, "http://127.0.0.1:7501/v1/probes"]
        done = subprocess.run(curl, text=True, capture_output=True)
        # A new token takes a moment to reach other regions.
        assert done.returncode == 0, done.stderr
        return list(json.loads(done.stdout)["arrivals"])

    def poll_as_page(self) -> dict[str, Any]:
        """Asks what the first screen of the page asks, and returns the alarms."""
        return dict(self.get("/v1/overview?span=1h&alarms=cached")["alarms"])

    def says(self, command: str, text: str, code: int = 0, seconds: float = 60) -> None:
        """Waits until a command prints this text, and ends with this code."""

        def check() -> None:
            said = self.sensorctl(*command.split(), code=code)
            assert text in said, f"{self.name}: `{command}` lacks {text!r}:\n{said}"

        eventually(check, seconds)

    def kill(self) -> None:
        kill_all(self.namespace)

    def change_address(self, host: int) -> None:
        """Gives a machine of a site another address in its network, as a new router would."""
        run(f"ip -n {self.namespace} address flush dev eth0")
        run(f"ip -n {self.namespace} address add 192.168.1.{host}/24 dev eth0")
        run(f"ip -n {self.namespace} route add default via 192.168.1.1")


class Fleet:
    def __init__(self, program: Path, folder: Path) -> None:
        self.program, self.folder = program, folder
        self.namespaces: list[str] = []
        self.machines: list[Machine] = []
        self.router = self.namespace("router")

    def namespace(self, name: str) -> str:
        namespace = f"sensorctl-{os.getpid()}-{name}"
        run(f"ip netns add {namespace}")
        self.namespaces.append(namespace)
        run(f"ip -n {namespace} link set lo up")
        run(f"ip netns exec {namespace} sysctl -qw net.ipv4.ip_forward=1")
        return namespace

    def connect(self, namespace: str, router: str, port: str, address: str, via: str) -> None:
        run(f"ip -n {namespace} link add eth0 type veth peer name {port} netns {router}")
        run(f"ip -n {router} link set {port} up")
        run(f"ip -n {namespace} address add {address}/24 dev eth0")
        run(f"ip -n {namespace} link set eth0 up")
        run(f"ip -n {namespace} route add default via {via}")

    def uplink(self, name: str, network: str) -> str:
        """A namespace at the router, in a subnet of its own within `network`."""
        namespace, subnet = self.namespace(name), f"{network}.{len(self.namespaces)}"
        self.connect(namespace, self.router, name, f"{subnet}.2", f"{subnet}.1")
        run(f"ip -n {self.router} address add {subnet}.1/24 dev {name}")
        return namespace

    def machine(self, name: str, region: str, namespace: str) -> Machine:
        self.machines.append(Machine(name, region, namespace, self.folder / name, self.program))
        return self.machines[-1]

    def hub(self, region: str, count: int) -> list[Machine]:
        names = [f"{region}-{number}" for number in range(1, count + 1)]
        return [self.machine(name, region, self.uplink(name, "10.77")) for name in names]

    def site(self, region: str, count: int) -> list[Machine]:
        router, machines = self.uplink(region, "10.78"), []
        run(f"ip netns exec {router} nft -f -", NAT)
        run(f"ip -n {router} link add lan up type bridge")
        run(f"ip -n {router} address add 192.168.1.1/24 dev lan")
        for number in range(1, count + 1):
            name = f"{region}-{number}"
            namespace = self.namespace(name)
            self.connect(namespace, router, name, f"192.168.1.{10 + number}", "192.168.1.1")
            run(f"ip -n {router} link set {name} master lan")
            machines.append(self.machine(name, region, namespace))
        return machines

    def delay_uplink(self, region: str, out_ms: int, back_ms: int) -> None:
        """Delays the connections that a site makes from now on. The relay ends with the site's router."""
        router = next(namespace for namespace in self.namespaces if namespace.endswith(f"-{region}"))
        start_relay(router, 7400, out_ms, back_ms)
        run(f"ip netns exec {router} nft -f -", DELAY)

    @contextlib.contextmanager
    def without_uplink(self, region: str) -> Iterator[None]:
        """Drops all packets to and from a site."""
        rules = f'type filter hook forward priority -1; iifname "{region}" drop; oifname "{region}" drop;'
        run(f"ip netns exec {self.router} nft -f -", f"table ip cut {{ chain forward {{ {rules} }}; }}")
        yield
        run(f"ip netns exec {self.router} nft delete table ip cut")


def check_from_desk(hub: Machine, site: Machine) -> None:
    """The hub rolls a source out to a site behind NAT, looks into it, and selects its events."""
    file = site.drop_in("fleet.toml", '[[sources]]\nkind = "simulated"\nname = "lobby"\nchannel = "lobby/temp"\n')
    assert "applied sources" in hub.sensorctl("reload", "--all")
    (described,) = json.loads(hub.sensorctl("-o", "json", "status", site.name))["gateways"]
    assert "lobby" in [source["name"] for source in described["sources"]], described
    assert any(link["round_trip_us"] for link in described["links"]), described

    file.write_text("[[sources]\n")
    assert "mistake" in hub.sensorctl("reload", "--all", code=78)
    file.unlink()
    hub.sensorctl("reload", "--all")

    events = json.loads(hub.sensorctl("-o", "json", "events", "--region", site.region))
    assert events["events"] and not events.get("silent") and not events.get("metered"), events
    assert all(event.get("region", site.region) == site.region for event in events["events"]), events


def is_possible() -> bool:
    if os.geteuid() != 0 or not all(map(shutil.which, ["ip", "nft", "unshare"])):
        return False
    rules = f"{NAT}\n{FIREWALL}".encode()
    script = "ip link add lan type bridge && ip link add eth0 type veth peer name eth1 && nft -f -"
    return subprocess.run(["unshare", "--net", "sh", "-c", script], input=rules, capture_output=True).returncode == 0


@contextlib.contextmanager
def start(program: Path) -> Iterator[Fleet]:
    """A fleet without machines. At the end its namespaces are deleted, with every process in them."""
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder:
        fleet = Fleet(program.resolve(), Path(folder))
        try:
            run(f"ip netns exec {fleet.router} nft -f -", FIREWALL)
            yield fleet
        finally:
            for namespace in fleet.namespaces:
                kill_all(namespace)
                run(f"ip netns delete {namespace}")
