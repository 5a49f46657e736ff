#!/usr/bin/env python3
"""check.py PROGRAM [COMMIT...]: PROGRAM opens the settings and stores of each version in tests/released, and keeps the commands
and answers of the newest.

Needs no released program. Uses the addresses that the stores were written with: ports 23001 to 23003 and 23101 to 23103
on loopback.
"""

import json
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).parents[1]))
from gateways import running  # noqa: E402

RELEASED = Path(__file__).resolve().parents[2] / "tests/released"
NEWEST = RELEASED / (RELEASED / "newest").read_text().strip()
GATEWAYS = (1, 2, 3)
API = "127.0.0.1:23101"
TIMEOUT_S = 90
# The commands whose name in interface.json leaves out their arguments. The stored events are older than the default period.
COMMANDS = {"get --since": "get --since 1h", "get --every": "get --since 1h --every 1m", "events": "events --since 2020-01-01"}
SETTINGS = """\
node = {{ id = "gw-{number}", listen = "127.0.0.1:2300{number}", api = "127.0.0.1:2310{number}" }}
cluster = {{ name = "released", bootstrap = {others}, voters.main = ["gw-1", "gw-2", "gw-3"] }}
consensus.checkpoint_interval = "1s"
sources = [{{ kind = "simulated" }}]
"""


def run(program: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([program, *arguments], capture_output=True, text=True, stdin=subprocess.DEVNULL, timeout=TIMEOUT_S)


def get(path: str) -> Any:
    with urllib.request.urlopen(f"http://{API}{path}", timeout=TIMEOUT_S) as response:
        return json.load(response)


def answer(program: str, name: str) -> Any:
    """The JSON of a request or a command, as interface.json names it."""
    if name.startswith("GET "):
        return get(name.removeprefix("GET "))
    return json.loads(run(program, "--node", API, *COMMANDS.get(name, name).split(), "-o", "json").stdout)


def has_field(value: Any, keys: list[str]) -> bool:
    """Whether a field is there, in any item of the lists on its way. Nothing can be missed in what is empty or null."""
    if not keys or value in (None, [], {}):
        return True
    if isinstance(value, list):
        return any(has_field(item, keys) for item in value)
    return isinstance(value, dict) and keys[0] in value and has_field(value[keys[0]], keys[1:])


@contextmanager
def gateways(program: str, stores: Path) -> Iterator[Path]:
    """Runs three gateways on a copy of these stores, and gives the file of their log."""
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        subprocess.run(["tar", "--extract", "--no-same-owner", "--file", stores, "--directory", folder], check=True)
        for number in GATEWAYS:
            file = Path(folder, f"gw-{number}", "node.toml")
            others = [f"127.0.0.1:2300{other}" for other in GATEWAYS if other != number]
            file.write_text(SETTINGS.format(number=number, others=json.dumps(others)))
            stack.enter_context(running(program, Path(folder), "node", "--config", file))
        yield Path(folder, "log")


def commits_after(index: int) -> bool:
    """Waits until all gateways are healthy and have committed a later checkpoint."""
    deadline = time.monotonic() + TIMEOUT_S
    while time.monotonic() < deadline:
        try:
            status = get("/v1/status")
        except OSError:
            status = {"healthy": False}
        if status["healthy"] and len(status["nodes"]) == len(GATEWAYS) and status["checkpoint"]["index"] > index:
            return True
        time.sleep(0.2)
    return False


def lost_flags(program: str, flags: set[tuple[str, str]]) -> Iterator[str]:
    """Tries each flag, since help leaves out some spellings."""
    for command, flag in sorted(flags):
        refusal = run(program, *command.split(), flag, "--help").stderr
        if "unexpected argument" in refusal or "unrecognized subcommand" in refusal:
            yield f"sensorctl {command} {flag} is refused"


def lost_settings(program: str, release: Path) -> Iterator[str]:
    for file in sorted(release.glob("configs/**/*.toml")):
        checked = run(program, "config", "check", str(file))
        if checked.returncode != 0:
            yield f"{file.relative_to(release)} is refused: {checked.stdout}{checked.stderr}"


def lost_data(program: str, ledger: dict[str, Any]) -> Iterator[str]:
    hashes = {str(row["index"]): row["hash"] for row in get("/v1/checkpoints?limit=10000")["checkpoints"]}
    for index, expected in ledger["checkpoints"].items():
        if hashes.get(index) != expected:
            yield f"checkpoint {index} is missing or has changed"
    rows = get(f"/v1/readings?as_of={ledger['as_of']}")["readings"]
    if {f"{row['node']}:{row['channel']}": row["value"] for row in rows} != ledger["readings"]:
        yield f"the readings of checkpoint {ledger['as_of']} have changed"
    if not answer(program, "checkpoint verify")["ok"]:
        yield "the ledger does not verify"


def lost_answers(program: str, interface: dict[str, Any]) -> Iterator[str]:
    for name, fields in interface["fields"].items():
        value = answer(program, name)
        yield from (f"{name} lacks {field}" for field in fields if not value or not has_field(value, field.split(".")[1:]))
    paths = get("/v1/openapi.json")["paths"]
    for name, parameters in interface.get("operations", {}).items():
        method, path = name.split()
        operation = paths.get(path, {}).get(method.lower())
        if operation is None:
            yield f"{name} is gone"
            continue
        offered = {parameter.get("name") for parameter in operation.get("parameters", [])}
        yield from (f"{name} lacks the parameter {parameter}" for parameter in parameters if parameter not in offered)


def broken(program: str, releases: list[Path]) -> Iterator[str]:
    interface = json.loads((NEWEST / "interface.json").read_text())
    yield from lost_flags(program, {(command, flag) for command, flags in interface["flags"].items() for flag in flags})
    for release in releases:
        lost = list(lost_settings(program, release))
        ledger = json.loads((release / "ledger.json").read_text())
        with gateways(program, release / "flat-3.tar.gz") as log:
            if commits_after(max(map(int, ledger["checkpoints"]))):
                lost += lost_data(program, ledger)
                if release == NEWEST:
                    lost += lost_answers(program, interface)
            else:
                lost.append(f"the cluster does not go on from its stores:\n{log.read_text()[-2000:]}")
        yield from (f"{release.name}: {what}" for what in lost)


def main() -> int:
    known = sorted(file.parent.name for file in RELEASED.glob("*/ledger.json"))
    if len(sys.argv) < 2 or not known or not set(sys.argv[2:]) <= set(known):
        sys.exit(f"{__doc__}\nCommits: {' '.join(known)}")
    names = sys.argv[2:] or known
    count = 0
    for what in broken(sys.argv[1], [RELEASED / name for name in names]):
        print(f"BROKEN {what}", flush=True)
        count += 1
    print(f"{' '.join(names)}: {count} promises broken")
    return int(count > 0)


if __name__ == "__main__":
    sys.exit(main())
