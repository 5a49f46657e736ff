"""Tries a burst and a queue of a real Mosquitto at a gateway with a slow disk.

Mosquitto sends 20 messages without an acknowledgement, queues 1,000 more, and drops the rest. MOSQUITTO names the folder of an
installation of 2.0.20 or newer, since 2.0.11 ignores that window. The three ports from PORT on, 28000 if unset, must be free.
SENSORCTL names the program to test.
"""

import json
import os
import subprocess
import sys
import tempfile
import time
from contextlib import contextmanager
from pathlib import Path

from report import check, end

sys.path.insert(0, str(Path(__file__).parents[1]))
from gateways import running

PORT = int(os.environ.get("PORT", "28000"))
API, BROKER = f"127.0.0.1:{PORT + 1}", str(PORT + 2)
PROGRAM = Path(os.environ["SENSORCTL"]).resolve()
MOSQUITTO = Path(os.environ["MOSQUITTO"])
PUBLISH = [MOSQUITTO / "bin/mosquitto_pub", "-h", "127.0.0.1", "-p", BROKER, "-q", "1"]

SETTINGS = f"""
[node]
id = "gw-1"
listen = "127.0.0.1:{PORT}"
api = "{API}"
data_dir = "data"
[cluster.voters]
main = ["gw-1"]
[[sources]]
kind = "mqtt"
server = "127.0.0.1:{BROKER}"
topics = ["meters/#"]
"""
SLOW_DISK = """
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>
static int flush(long call, int fd) { usleep(atoi(getenv("FLUSH_MS")) * 1000); return syscall(call, fd); }
int fsync(int fd) { return flush(SYS_fsync, fd); }
int fdatasync(int fd) { return flush(SYS_fdatasync, fd); }
"""


def until(is_done, seconds=60):
    last = time.monotonic() + seconds
    while not is_done() and time.monotonic() < last:
        time.sleep(0.1)


def stored(folder, meter):
    """The numbers of a meter's messages that the history has."""
    command = [PROGRAM, "--node", API, "get", f"meters/{meter}/count", "--since", "1h", "-o", "ndjson"]
    environment = os.environ | {"SENSORCTL_HOME": str(folder)}
    rows = subprocess.run(command, env=environment, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False).stdout
    return {json.loads(row)["value"] for row in rows.splitlines()}


def publish(meter, count, per_second):
    with subprocess.Popen([*PUBLISH, "-t", f"meters/{meter}", "-l"], stdin=subprocess.PIPE, text=True) as publisher:
        began = time.monotonic()
        for number in range(count):
            time.sleep(max(0, began + number / per_second - time.monotonic()))
            print(json.dumps({"count": number}), file=publisher.stdin, flush=True)


def gateway(folder, flush_ms):
    slow = [f"LD_PRELOAD={folder}/disk.so", f"FLUSH_MS={flush_ms}"]
    return running("/usr/bin/env", folder, *slow, PROGRAM, "node", "--config", "node.toml")


@contextmanager
def broker(folder):
    (folder / "broker.conf").write_text(f"listener {BROKER} 127.0.0.1\nallow_anonymous true\n")
    with running(MOSQUITTO / "sbin/mosquitto", folder, "-c", "broker.conf"):
        until(lambda: subprocess.run([*PUBLISH, "-t", "hello", "-n"], capture_output=True, check=False).returncode == 0)
        yield


def burst(folder):
    with gateway(folder, 200) as process:
        until(lambda: publish("hello", 1, 1) or stored(folder, "hello"))
        publish("burst", 3000, 300)
        until(lambda: len(stored(folder, "burst")) == 3000, 20)
        found = len(stored(folder, "burst"))
        check("with flushes of 200 ms, the broker drops nothing of a burst", found == 3000, f"{found} of 3000")
        process.terminate()
        process.wait(60)


def queue(folder):
    publish("queue", 1000, 5000)
    with gateway(folder, 20):
        until(lambda: stored(folder, "queue"))
    with gateway(folder, 20):
        until(lambda: len(stored(folder, "queue")) == 1000, 20)
        found = len(stored(folder, "queue"))
        check("with flushes of 20 ms, a crash loses nothing of the broker's queue", found == 1000, f"{found} of 1000")


def main():
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        (folder / "node.toml").write_text(SETTINGS)
        build = ["cc", "-shared", "-fPIC", "-o", folder / "disk.so", "-x", "c", "-"]
        subprocess.run(build, input=SLOW_DISK, text=True, check=True)
        with broker(folder):
            burst(folder)
            queue(folder)
    end()


main()
