"""A broker and a gateway on fixed ports of loopback, for the checks that smart-home runs in a network namespace."""

import json
import socket
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).parents[1]))
from gateways import running  # noqa: E402

BROKER, API = 1883, 7501
WEB = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def within(seconds: float, is_so: Callable[[], object]) -> bool:
    """Whether a condition comes to hold in time. A server that does not answer yet is asked again."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        with suppress(OSError):
            if is_so():
                return True
        time.sleep(0.2)
    return False


def get(path: str) -> Any:
    return json.load(WEB.open(f"http://127.0.0.1:{API}{path}", timeout=60))


@contextmanager
def broker(folder: Path) -> Iterator[None]:
    settings = f"listener {BROKER} 127.0.0.1\nallow_anonymous true\npersistence true\nuser root\nmax_queued_messages 0\n"
    (folder / "mosquitto.conf").write_text(settings)
    with subprocess.Popen(["mosquitto", "-c", "mosquitto.conf"], cwd=folder, stderr=subprocess.DEVNULL) as process:
        try:
            assert within(30, lambda: socket.create_connection(("127.0.0.1", BROKER))), "the broker does not start"
            yield
        finally:
            process.terminate()


@contextmanager
def gateway(program: str, folder: Path, settings: str) -> Iterator[None]:
    node = f'[node]\nid = "gw"\nlisten = "127.0.0.1:7401"\napi = "127.0.0.1:{API}"\ndata_dir = "data"\n'
    (folder / "node.toml").write_text(f'{node}[cluster]\nname = "home"\n[cluster.voters]\nmain = ["gw"]\n{settings}')
    with running(program, folder, "node", "--config", "node.toml") as process:
        assert within(60, lambda: WEB.open(f"http://127.0.0.1:{API}/readyz", timeout=5)), (folder / "log").read_text()
        yield
        process.terminate()
        process.wait(60)
