"""Calls every operation with the generated Python client, and reads a ringing alarm.

check_client.py URL

Runs in the folder that has the generated package `sensorctl`. The gateway belongs to an open cluster, and leaves it at the end.
"""

import importlib
import inspect
import io
import os
import pkgutil
import sys
import time
from types import ModuleType
from typing import Any

from report import check, end

sys.path.insert(0, os.getcwd())
from sensorctl import Client, models  # noqa: E402
from sensorctl.api import default  # noqa: E402
from sensorctl.types import File  # noqa: E402

GATEWAY = Client(base_url=sys.argv[1], timeout=60, httpx_args={"trust_env": False})
RULES = """
[[fusion.group]]
name = "freezer"
channels = ["freezer/temp"]
[[alarm]]
name = "thaw"
sensor = "freezer/temp"
above = -15.0
severity = "critical"
"""
READING = {"channel": "freezer/temp", "value": -5.0, "unit": "°C"}
LINES = b"air temp=21.5"
BODIES: dict[str, Any] = {
    "delete_baselines": {"sensors": ["gw-1:none"]},
    "patch_regions_region": {"votes": True},
    "patch_rules": {"table": "alarm", "keys": {"name": "thaw", "above": -14.0}},
    "post_alarms_try": {},
    "post_api_v2_write": LINES,
    "post_api_v3_write_lp": LINES,
    "post_forget": {"sensors": ["gw-1:none"]},
    "post_history_corrections": {"what": "a test", "write": []},
    "post_history_import": {"templates": [READING], "readings": [[0, 1_700_000_000_000, -20.0]]},
    "post_outputs_name_resend": {"from_ms": 0, "to_ms": 1},
    "post_probes": {"wait_for": ["gw-2"], "timeout_ms": 5000},
    "post_query": b"q=SHOW+DATABASES",
    "post_readings_stream": b'{"channel": "hall/temp", "value": 1}\n',
    "post_regions_region": {"voters": []},
    "post_sessions": {"secret": "none"},
    "post_silences": {"alarm": "*", "for_ms": 1000},
    "post_tokens": {"may": "read"},
    "post_write": LINES,
    "put_access": {"links_closed": False, "api_closed": False},
    "put_access_admin": {"admin_closed": False},
    "put_access_services": {"services_closed": False},
    "put_rules": {"text": RULES, "mode": "edit"},
}
# Other parameters of paths name nothing, so that the client has to read an error.
ARGUMENTS = {"db": "home", "q": "SHOW DATABASES", "index": "1", "sensor": "gw-1:freezer/temp"}
# A generated function waits for the end of its answer.
STREAMS = {"get_watch": "/v1/watch?initial=true", "get_fuse_watch": "/v1/fuse/watch", "get_monitor": "/v1/monitor"}
# In this order, since the gateway may not answer after them.
LAST = ["post_rekey", "post_leave"]


def operation(name: str) -> ModuleType:
    return importlib.import_module(f"sensorctl.api.default.{name}")


def call(name: str) -> Any:
    """The response to a call with example arguments."""
    function = operation(name).sync_detailed
    arguments: dict[str, Any] = {"client": GATEWAY}
    for key, parameter in inspect.signature(function).parameters.items():
        if key == "body":
            arguments[key] = body_of(name, parameter.annotation)
        elif key in ARGUMENTS:
            arguments[key] = ARGUMENTS[key]
        elif key != "client" and parameter.default is parameter.empty:
            arguments[key] = "none"
    return function(**arguments)


def body_of(name: str, kind: Any) -> Any:
    if name == "post_readings":
        return models.PushReading.from_dict(READING)
    return File(io.BytesIO(BODIES[name])) if kind is File else kind.from_dict(BODIES[name])


def ringing_alarms() -> list[tuple[str, str]]:
    deadline = time.monotonic() + 60
    while time.monotonic() < deadline:
        call("put_rules")
        call("post_readings")
        if alarms := [alarm for alarm in call("get_alarms").parsed.alarms if alarm.state == "ringing"]:
            return [(alarm.name, alarm.severity) for alarm in alarms]
        time.sleep(0.25)
    return []


def first_line(path: str) -> str:
    with GATEWAY.get_httpx_client().stream("GET", path) as answer:
        return str(next(answer.iter_lines()))


def main() -> None:
    alarms = ringing_alarms()
    check("the client reads a ringing alarm", alarms == [("thaw", "critical")], alarms)
    lines = [first_line(path) for path in [*STREAMS.values(), "/v1/history?format=csv", "/v1/fuse/history?format=csv"]]
    check("its HTTP client reads streams and CSV", all(line.startswith(("event:", "time,", ":")) for line in lines), lines)

    names = {module.name for module in pkgutil.iter_modules(default.__path__)} - {*STREAMS, *LAST}
    failures, successes = [], 0
    for name in [*sorted(names, key=lambda name: (not name.startswith("get"), name)), *LAST]:
        try:
            successes += call(name).status_code < 300
        except Exception as error:
            failures.append(f"{name}: {error!r}")
    total = len(names) + len(LAST)
    is_right = not failures and successes > total / 2
    check(f"it reads the answers to {total} operations, {successes} of them successes", is_right, failures)
    end()


main()
