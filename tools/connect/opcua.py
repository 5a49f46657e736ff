"""Tries the source `opcua` with a server of Python's asyncua, if the program was built with `--features opcua`.

The ports from PORT on, 28000 if unset, must be free. SENSORCTL names the program to test. Needs the package asyncua.
"""

import asyncio
import json
import logging
import os
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

from asyncua import Server, ua
from asyncua.server.user_managers import User, UserManager, UserRole

from report import check, end

PORT = int(os.environ.get("PORT", "28000"))
PLANT = PORT + 2
PASSWORD = "not%a secret"
logging.disable()  # asyncua tells of each client that hangs up
READ = {"temp": "", "power": "W", "on": "", "text": "", "gone": ""}


class Users(UserManager):
    """Lets in one user, and nobody without a password."""

    def get_user(self, iserver, username=None, password=None, certificate=None):
        return User(role=UserRole.User) if (username, password) == ("gateway", PASSWORD) else None


class Plant:
    """A server in a thread of its own."""

    def __init__(self):
        self.loop = asyncio.new_event_loop()
        threading.Thread(target=self.loop.run_forever, daemon=True).start()
        self.run(self.start())

    def run(self, work):
        return asyncio.run_coroutine_threadsafe(work, self.loop).result(60)

    async def start(self):
        self.server = Server(user_manager=Users())
        await self.server.init()
        self.server.set_endpoint(f"opc.tcp://127.0.0.1:{PLANT}/plant/")
        self.server.set_security_policy([ua.SecurityPolicyType.NoSecurity])
        await self.server.register_namespace("urn:plant")
        self.values = {}
        for name, value in {"temp": 21.5, "power": 1250, "on": True, "text": "abc"}.items():
            place = ua.NodeId(name, 2), ua.QualifiedName(name, 2)
            self.values[name] = await self.server.nodes.objects.add_variable_with_id(*place, ua.Variant.from_python(value))
        unit = ua.EUInformation(DisplayName=ua.LocalizedText("°C"), UnitId=4408652)
        await self.values["temp"].add_property(0, "EngineeringUnits", unit)
        await self.server.start()

    def stop(self):
        self.run(self.server.stop())

    def write(self, name, value, status=ua.StatusCodes.Good):
        self.run(self.values[name].write_data_value(ua.DataValue(ua.Variant.from_python(value), ua.StatusCode(status))))


def within(seconds, look):
    """The first thing that `look` finds; None if there is nothing in time."""
    until = time.monotonic() + seconds
    while time.monotonic() < until:
        if found := look():
            return found
        time.sleep(0.1)
    return None


def run(*args):
    return subprocess.run([os.environ["SENSORCTL"], *args], stdin=subprocess.DEVNULL, capture_output=True, text=True)


def readings():
    rows = json.loads(run("get", "**", "-o", "json", "--node", f"127.0.0.1:{PORT + 1}").stdout or "{}").get("readings", [])
    return {row["channel"]: row for row in rows}


def becomes(channel, **meant):
    """Waits until a reading is as it should be."""
    is_so = lambda row: all(row.get(key) == value for key, value in meant.items())
    return within(30, lambda: is_so(readings().get(channel, {})))


def attempt(folder):
    (folder / "plant.password").write_text(PASSWORD + "\n")
    read = ", ".join(f'{{ node = "ns=2;s={name}", channel = "{name}", unit = "{unit}" }}' for name, unit in READ.items())
    source = f'[[sources]]\nkind = "opcua"\nserver = "127.0.0.1:{PLANT}/plant/"\ninterval = "1s"\nread = [{read}]\n'
    source += f'user = "gateway"\npassword_file = "plant.password"\n'
    (folder / "try.toml").write_text(source)
    plant = Plant()
    done = run("source", "try", str(folder / "try.toml"), "-o", "json")
    if "built without" in done.stderr:
        print("SKIPPED: OPC UA, which the program was built without")
        sys.exit()
    rows = {row["channel"]: row for row in json.loads(done.stdout)["sources"][0]["readings"]}
    seen = [(rows[name]["value"], rows[name]["unit"]) for name in ("temp", "power", "on")]
    check("`source try` shows numbers with their units", seen == [(21.5, "°C"), (1250, "W"), (1, None)], rows)
    check("a text is no number", "no number" in (rows["text"]["note"] or ""), rows["text"])
    check("what is not there is named", "BadNodeIdUnknown" in (rows["gone"]["note"] or ""), rows["gone"])
    own = f'listen = "127.0.0.1:{PORT}"\napi = "127.0.0.1:{PORT + 1}"\ndata_dir = ":memory:"\n'
    alone = '[cluster]\nbootstrap = []\n[cluster.voters]\nmain = ["gw-1"]\n[history]\nkeep = false\n'
    (folder / "gw-1.toml").write_text(f'[node]\nid = "gw-1"\n{own}{alone}{source}')
    with open(folder / "log", "w") as log:
        command = [os.environ["SENSORCTL"], "node", "--config", folder / "gw-1.toml"]
        gateway = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
    try:
        check("a gateway reads it", becomes("temp", value=21.5, quality="good"), readings())
        plant.write("temp", 22.5)
        check("a change is told", becomes("temp", value=22.5, quality="good"), readings())
        first = readings()["temp"]["time"]
        check("what stays the same is read again", within(30, lambda: readings()["temp"]["time"] > first), readings())
        plant.write("temp", 23.5, ua.StatusCodes.UncertainLastUsableValue)
        check("an uncertain status makes an uncertain reading", becomes("temp", value=23.5, quality="uncertain"), readings())
        plant.write("temp", 24.5, ua.StatusCodes.BadSensorFailure)
        note = "the server says BadSensorFailure"
        check("a bad one makes a bad reading that says why", becomes("temp", value=None, quality="bad", note=note), readings())
        plant.stop()
        check("a server that has gone leaves no good reading behind", becomes("power", quality="bad"), readings())
        plant = Plant()
        check("and is read again when it comes back", becomes("power", value=1250, quality="good"), readings())
    finally:
        gateway.terminate()
        gateway.wait()
        plant.stop()


def main():
    with tempfile.TemporaryDirectory() as folder:
        attempt(Path(folder))
    end()


main()
