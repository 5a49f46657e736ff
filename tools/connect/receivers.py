"""Sends an alarm and its end to a real Alertmanager, ntfy and mail server, and acknowledges it by its link.

The ports from PORT to 9 after it, 28950 if unset, must be free. SENSORCTL names the program to test. A server that is not
installed is left out.
"""

import email
import email.policy
import importlib.util
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable
from contextlib import ExitStack, suppress
from email.message import EmailMessage
from pathlib import Path
from typing import Any, cast

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).parents[1]))
from gateways import running  # noqa: E402

PROGRAM = str(Path(os.environ.get("SENSORCTL", "target/debug/sensorctl")).resolve())
PORT = int(os.environ.get("PORT", "28950"))
PEERS, API, ALERTMANAGER, NTFY, SMTP = (f"127.0.0.1:{PORT + n}" for n in range(5))
NAME = "Kühlhaus <b>"
GATEWAY = f"""
[node]
listen = "{PEERS}"
api = "{API}"
public_url = "http://{API}"
[cluster.voters]
main = ["gw-1"]
[[alarm]]
name = "{NAME}"
sensor = "temp"
above = 5.0
severity = "critical"
"""
RECEIVERS = {
    "alertmanager": f'webhook = "http://{ALERTMANAGER}"',
    "ntfy": f'webhook = "http://{NTFY}/cold"',
    "email": f'server = "smtp+plain://{SMTP}"\nfrom = "gw@example.org"\nto = ["a@example.org", "b@example.org"]',
}


def fetch(url: str, body: bytes | None = None) -> str:
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, body, timeout=30) as answer:
        return str(answer.read().decode())


def until(what: str, probe: Callable[[], Any]) -> Any:
    """The first result of `probe` that is true."""
    deadline = time.monotonic() + 90
    while time.monotonic() < deadline:
        with suppress(OSError):
            if found := probe():
                print(f"ok     {what}", flush=True)
                return found
        time.sleep(0.25)
    sys.exit(f"FAILED {what}")


def installed_servers(folder: Path) -> dict[str, list[str]]:
    servers = {}
    # Debian's build does not start without its templates in this folder.
    is_of_debian = Path("/usr/share/prometheus/alertmanager").exists()
    if program := shutil.which("prometheus-alertmanager" if is_of_debian else "alertmanager"):
        (folder / "am.yml").write_text("route: {receiver: nobody}\nreceivers: [{name: nobody}]\n")
        addresses = [f"--web.listen-address={ALERTMANAGER}", "--cluster.listen-address="]
        servers["alertmanager"] = [program, "--config.file=am.yml", "--storage.path=am", *addresses]
    if program := shutil.which("ntfy"):
        (folder / "ntfy.yml").write_text(f'listen-http: "{NTFY}"\n')
        servers["ntfy"] = [program, "serve", "--config", "ntfy.yml"]
    if importlib.util.find_spec("aiosmtpd"):
        servers["email"] = [sys.executable, "-m", "aiosmtpd", "-n", "-l", SMTP, "-c", "aiosmtpd.handlers.Mailbox", "mail"]
    return servers


def put(value: float) -> None:
    reading = json.dumps({"channel": "temp", "value": value, "unit": "°C"}).encode()
    until(f"the gateway takes {value}", lambda: fetch(f"http://{API}/v1/readings", reading))


def alerts() -> Any:
    return json.loads(fetch(f"http://{ALERTMANAGER}/api/v2/alerts"))


def pushes() -> list[Any]:
    return [json.loads(line) for line in fetch(f"http://{NTFY}/cold/json?poll=1").splitlines()]


def mails(folder: Path) -> list[EmailMessage]:
    files = folder.glob("mail/new/*")
    return [cast(Any, email).message_from_bytes(file.read_bytes(), policy=email.policy.default) for file in files]


def check_firing(kinds: set[str], folder: Path) -> set[str]:
    """Returns the links that the servers have got."""
    links = set()
    if "alertmanager" in kinds:
        [alert] = until("Alertmanager has the alert", alerts)
        assert (alert["labels"]["alertname"], alert["annotations"]["limit"]) == (NAME, "5.0"), alert
        links.add(alert["generatorURL"])
    if "ntfy" in kinds:
        [push] = until("ntfy has the alarm", pushes)
        assert (push["title"], push["priority"]) == (f"{NAME}: gw-1:temp, 9 °C (limit 5)", 5), push
        links.add(push["click"])
    if "email" in kinds:
        until("both addresses have a mail", lambda: len(mails(folder)) == 2)
        for mail in mails(folder):
            assert (mail.defects, mail["MIME-Version"]) == ([], "1.0"), mail
            assert f"{NAME}: gw-1:temp, 9 °C (limit 5); critical alarm " in mail.get_content(), mail
            links.add(mail.get_content().split()[-1])
    return links


def check(kinds: set[str], folder: Path) -> None:
    put(9)
    for link in check_firing(kinds, folder):
        assert "<button>" in fetch(link)
        assert "Acknowledged" in fetch(link, b"")
    put(1)
    if "alertmanager" in kinds:
        until("Alertmanager has resolved the alert", lambda: not alerts())
    if "ntfy" in kinds:
        until("ntfy has the end", lambda: pushes()[-1]["title"].startswith("Over: "))
    if "email" in kinds:
        until("both addresses have the end", lambda: len(mails(folder)) == 4)


def main() -> None:
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        servers = installed_servers(folder)
        for kind in sorted(RECEIVERS.keys() - servers.keys()):
            print(f"SKIPPED: the receiver {kind}, since its server is not installed")
        sends = "".join(f'[[send]]\nname = "{kind}"\nkind = "{kind}"\n{RECEIVERS[kind]}\n' for kind in servers)
        (folder / "node.toml").write_text(GATEWAY + sends, encoding="utf-8")
        for command in servers.values():
            process = subprocess.Popen(command, cwd=folder, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
            stack.enter_context(process)
            stack.callback(process.kill)
        stack.enter_context(running(PROGRAM, folder, "node", "--config", "node.toml"))
        check(set(servers), folder)


if __name__ == "__main__":
    main()
