"""Tries what gateways tell others with a real MQTT broker.

The ports from PORT on, 28000 if unset, must be free. SENSORCTL names the program to test.
"""

import json
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from report import check, end

PORT = int(os.environ.get("PORT", "28000"))
BROKER, SECURE, BASE = PORT, PORT + 2, PORT + 100
PASSWORD = "not%a secret"
# The files lie beside the cluster's own.
LOGIN = f'server = "mqtts://127.0.0.1:{SECURE}"\nuser = "gateways"\npassword_file = "mqtt.password"\nca_file = "cert.pem"\n'


def within(seconds, look):
    """The first thing that `look` finds, with the time that it took; None if there is nothing in time."""
    began = time.monotonic()
    while time.monotonic() - began < seconds:
        if found := look():
            return found, time.monotonic() - began
        time.sleep(0.05)
    return None, seconds


class Broker:
    """Mosquitto, which keeps messages on disk as it does on a server. Gateways come in by TLS and a password."""

    def __init__(self, folder):
        self.config = folder / "mosquitto.conf"
        own = "/CN=broker -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE".split()
        made = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", "key.pem", "-out", "cert.pem", "-subj", *own]
        subprocess.run(made, cwd=folder, check=True, capture_output=True)
        (folder / "mqtt.password").write_text(f"{PASSWORD}\n")
        subprocess.run(["mosquitto_passwd", "-b", "-c", folder / "users", "gateways", PASSWORD], check=True, capture_output=True)
        plain = [f"listener {BROKER} 127.0.0.1", "allow_anonymous true"]
        files = [f"password_file {folder}/users", f"certfile {folder}/cert.pem", f"keyfile {folder}/key.pem"]
        secure = [f"listener {SECURE} 127.0.0.1", *files]
        kept = ["persistence true", f"persistence_location {folder}/", "user root"]
        self.config.write_text("\n".join(["per_listener_settings true", *kept, *plain, *secure, ""]))
        self.start()

    def start(self):
        quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
        self.process = subprocess.Popen(["mosquitto", "-c", self.config], **quiet)
        hello = ["mosquitto_pub", "-p", str(BROKER), "-t", "hello", "-n"]
        within(60, lambda: subprocess.run(hello, **quiet).returncode == 0)

    def stop(self):
        self.process.terminate()
        self.process.wait()

    def kept(self, topic):
        """What the broker has kept of a topic."""
        command = ["mosquitto_sub", "-p", str(BROKER), "-t", topic, "-C", "1", "-W", "1"]
        said = subprocess.run(command, capture_output=True, text=True).stdout
        return said.strip()

    def say(self, topic, payload):
        """Publishes a message as a device does."""
        subprocess.run(["mosquitto_pub", "-p", str(BROKER), "-t", topic, "-m", payload], check=True)

    def next(self, topic, seconds):
        """The next message on a topic that is not one of those kept."""
        command = ["mosquitto_sub", "-R", "-p", str(BROKER), "-t", topic, "-C", "1", "-W", str(seconds)]
        return subprocess.run(command, capture_output=True, text=True).stdout.strip()


class Cluster:
    """Four gateways that measure a temperature. The last one is 15 degrees off."""

    def __init__(self, folder):
        self.env = {"PATH": os.environ["PATH"], "HOME": str(folder), "SENSORCTL_HOME": str(folder)}
        file = folder / "cluster.toml"
        text = f'name = "lab"\nbase_port = {BASE}\n[defaults.mqtt]\n{LOGIN}sensors = "gw-1:*"\n'
        for number in range(1, 5):
            bias = 15.0 if number == 4 else 0.0
            text += f'[[nodes]]\nid = "gw-{number}"\n[[nodes.sources]]\nkind = "simulated"\n'
            text += f"amplitude = 0.0\nseed = {number}\nbias = {bias}\n"
            if number < 3:
                text += '[[nodes.sources]]\nkind = "mqtt"\ntopics = ["zigbee2mqtt/#", "tele/+/SENSOR", "rtl_433/+/events"]\n'
            if number == 2:
                text += LOGIN
        file.write_text(text)
        self.run("start", "--config", str(file), "--detach")

    def run(self, *args):
        program = os.environ["SENSORCTL"]
        done = subprocess.run([program, "cluster", *args], env=self.env, stdin=subprocess.DEVNULL, capture_output=True, text=True)
        if done.returncode:
            sys.exit(f"sensorctl cluster {args[0]}: {done.stderr}")

    def get(self, what):
        """All readings that a pattern names, by gateway and channel."""
        command = [os.environ["SENSORCTL"], "get", what, "-o", "json"]
        done = subprocess.run(command, env=self.env, stdin=subprocess.DEVNULL, capture_output=True, text=True)
        rows = json.loads(done.stdout or "{}").get("readings", [])
        return {f"{row['node']}:{row['channel']}": row for row in rows}


def sender(broker):
    said = broker.kept("sensorctl/lab/sender")
    return json.loads(said)["gateway"] if said else None


def mqtt(broker, cluster):
    fused = "sensorctl/lab/fused/temp/main"
    told, _ = within(60, lambda: "gw-4" in broker.kept(fused) and json.loads(broker.kept(fused)))
    check("the broker has the estimate, with the sensor that is not believed", told and 19 < told["value"] < 23, told)
    check("single sensors are there if wanted", "value" in broker.kept("sensorctl/lab/sensor/gw-1/temp"))

    def heard():
        broker.say("zigbee2mqtt/attic", '{"temperature":4.5,"battery":86}')
        return len(all := cluster.get("attic/*")) == 4 and all

    found, _ = within(60, heard)
    temp = (found or {}).get("gw-2:attic/temperature", {})
    check("devices of the broker become sensors of each gateway that listens", temp.get("value") == 4.5, cluster.get("**"))
    check("with their units", temp.get("unit") == "°C", temp)
    first = sender(broker)
    cluster.run("kill", first, "--name", "lab")
    other, took = within(60, lambda: sender(broker) not in (first, None) and sender(broker))
    check(f"another gateway sends after the sender was killed ({took:.1f} s)", other, other)
    check("and goes on with values", "value" in broker.next(fused, 30))
    broker.stop()
    broker.start()
    check("values go on after the broker was restarted", "value" in broker.next(fused, 60))


def main():
    with tempfile.TemporaryDirectory() as folder:
        folder = Path(folder)
        broker = Broker(folder)
        cluster = Cluster(folder)
        try:
            mqtt(broker, cluster)
        finally:
            cluster.run("destroy", "--name", "lab", "--yes")
            broker.stop()
    end()


main()
