"""Real databases and servers on loopback, each behind a link that can be cut or slowed down."""

import base64
import contextlib
import json
import os
import socket
import subprocess
import threading
import time
import urllib.parse
import urllib.request
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path
from typing import Any

# Gateway, channel, time in milliseconds, value.
Row = tuple[str, str, int, float]
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def request(port: int, path: str, body: bytes | None = None, **query: str) -> str:
    url = f"http://127.0.0.1:{port}{path}?{urllib.parse.urlencode(query)}"
    with OPENER.open(url, body, timeout=30) as answer:
        return str(answer.read().decode())


class Link:
    """Forwards TCP connections from one port to another."""

    def __init__(self, port: int, to: int) -> None:
        self.to = to
        self.is_cut = False
        self.bytes_per_second = 0
        self.sending = threading.Lock()
        threading.Thread(target=self.accept, args=(socket.create_server(("127.0.0.1", port)),), daemon=True).start()

    def accept(self, listener: socket.socket) -> None:
        while True:
            threading.Thread(target=self.serve, args=(listener.accept()[0],), daemon=True).start()

    def serve(self, client: socket.socket) -> None:
        with contextlib.suppress(OSError), client, socket.create_connection(("127.0.0.1", self.to)) as server:
            threading.Thread(target=self.copy, args=(server, client, False), daemon=True).start()
            self.copy(client, server, True)

    def copy(self, source: socket.socket, sink: socket.socket, is_upload: bool) -> None:
        with contextlib.suppress(OSError):
            while (data := source.recv(4096)) and not (is_upload and self.is_cut):
                if is_upload and (rate := self.bytes_per_second):
                    with self.sending:
                        time.sleep(len(data) / rate)
                sink.sendall(data)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)


class Target:
    """A server on `port`. Gateways reach it at `port + 1`."""

    program = ""
    kind = ""
    scheme = "http"
    takes_late = True
    takes_expired = False
    # Whether it has readings only once they are sealed.
    has_files = False

    def __init__(self, folder: Path, port: int) -> None:
        self.name = type(self).__name__.lower()
        self.folder = folder / self.name
        self.folder.mkdir()
        self.port = port
        self.link = Link(port + 1, port)
        self.environment = dict(os.environ)
        command = [self.program, *self.arguments()]
        self.process = subprocess.Popen(command, env=self.environment, stdout=subprocess.DEVNULL, stderr=subprocess.STDOUT)

    def arguments(self) -> list[str]:
        raise NotImplementedError

    def prepare(self) -> None:
        """Creates what the output needs. Raises OSError until the server is up."""
        self.rows()

    def rows(self) -> list[Row]:
        """All stored readings, with their duplicates."""
        raise NotImplementedError

    def has_estimate(self, group: str, value: float) -> bool:
        raise NotImplementedError

    def address(self) -> str:
        return f'url = "{self.scheme}://127.0.0.1:{self.port + 1}"'

    def settings(self) -> str:
        return f'[[defaults.outputs]]\nname = "{self.name}"\nkind = "{self.kind}"\n{self.address()}\nsensors = "story/**"\n'

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()


class Prometheus(Target):
    """With its default settings, so that it refuses samples that are out of order."""

    program = kind = "prometheus"
    takes_late = False

    def arguments(self) -> list[str]:
        return [
            "--config.file=/dev/null",
            f"--storage.tsdb.path={self.folder}",
            f"--web.listen-address=127.0.0.1:{self.port}",
            "--web.enable-remote-write-receiver",
        ]

    def query(self, selector: str) -> Any:
        return json.loads(request(self.port, "/api/v1/query", query=f"{selector}[1y]"))["data"]["result"]

    def rows(self) -> list[Row]:
        return [
            (series["metric"]["node"], series["metric"]["channel"], round(seconds * 1000), float(value))
            for series in self.query("sensorctl_reading")
            for seconds, value in series["values"]
        ]

    def has_estimate(self, group: str, value: float) -> bool:
        found = self.query(f'sensorctl_estimate{{group="{group}"}}')
        return any(float(stored) == value for series in found for _, stored in series["values"])


class InfluxDB(Target):
    program = "influxd"
    kind = "influx"

    def arguments(self) -> list[str]:
        config = self.folder / "influxd.conf"
        config.write_text(
            f'reporting-enabled = false\nbind-address = "127.0.0.1:{self.port + 2}"\n[meta]\ndir = "{self.folder}/meta"\n'
            f'[data]\ndir = "{self.folder}/data"\nwal-dir = "{self.folder}/wal"\n[monitor]\nstore-enabled = false\n'
            f'[http]\nbind-address = "127.0.0.1:{self.port}"\n'
        )
        return ["-config", str(config)]

    def prepare(self) -> None:
        request(self.port, "/query", b"", q="CREATE DATABASE story WITH DURATION 7d")

    def address(self) -> str:
        return f'url = "http://127.0.0.1:{self.port + 1}/write?db=story&precision=ns"'

    def query(self, text: str) -> list[Any]:
        result = json.loads(request(self.port, "/query", db="story", epoch="ms", q=text))["results"][0]
        return [row for series in result.get("series", []) for row in series["values"]]

    def rows(self) -> list[Row]:
        found = self.query("SELECT node, channel, value FROM sensorctl_reading")
        return [(gateway, channel, at, value) for at, gateway, channel, value in found]

    def has_estimate(self, group: str, value: float) -> bool:
        return bool(self.query(f"SELECT value FROM sensorctl_estimate WHERE \"group\" = '{group}' AND value = {value}"))


class VictoriaMetrics(Target):
    """Without deduplication, so that it shows every duplicate."""

    program = "victoria-metrics"
    kind = "influx"

    def arguments(self) -> list[str]:
        return [f"-httpListenAddr=127.0.0.1:{self.port}", f"-storageDataPath={self.folder}", "-retentionPeriod=7d"]

    def export(self, selector: str) -> list[Any]:
        request(self.port, "/internal/force_flush")
        lines = request(self.port, "/api/v1/export", None, **{"match[]": selector}).splitlines()
        return [json.loads(line) for line in lines]

    def rows(self) -> list[Row]:
        return [
            (series["metric"]["node"], series["metric"]["channel"], at, value)
            for series in self.export("sensorctl_reading_value")
            for at, value in zip(series["timestamps"], series["values"], strict=True)
        ]

    def has_estimate(self, group: str, value: float) -> bool:
        return any(value in series["values"] for series in self.export(f'sensorctl_estimate_value{{group="{group}"}}'))


class JetStream(Target):
    """With a short window for duplicates, so that it shows them."""

    program = "nats-server"
    kind = scheme = "nats"
    takes_expired = True

    def arguments(self) -> list[str]:
        self.messages: list[Any] = []
        return ["-a", "127.0.0.1", "-p", str(self.port), "-js", "-sd", str(self.folder)]

    def call(self, subject: str, bodies: Iterator[object]) -> Iterator[Any]:
        """The answer of the JetStream API to each body."""
        with socket.create_connection(("127.0.0.1", self.port), 30) as server, server.makefile("rb") as lines:
            server.sendall(b'CONNECT {"verbose":false}\r\nSUB answer 1\r\n')
            for text in map(json.dumps, bodies):
                server.sendall(f"PUB $JS.API.{subject} answer {len(text)}\r\n{text}\r\n".encode())
                next(line for line in lines if line.startswith(b"MSG"))
                yield json.loads(lines.readline())

    def prepare(self) -> None:
        stream = {"name": "story", "subjects": ["sensorctl.>"], "duplicate_window": 100_000_000}
        list(self.call("STREAM.CREATE.story", iter([stream])))

    def fetch(self) -> list[Any]:
        for answer in self.call("STREAM.MSG.GET.story", iter(lambda: {"seq": len(self.messages) + 1}, None)):
            if "error" in answer:
                break
            self.messages.append(json.loads(base64.b64decode(answer["message"]["data"])))
        return self.messages

    def rows(self) -> list[Row]:
        return [
            (one["node"], one["channel"], round(datetime.fromisoformat(one["time"]).timestamp() * 1000), one["value"])
            for one in self.fetch()
            if "node" in one
        ]

    def has_estimate(self, group: str, value: float) -> bool:
        return any(one.get("group") == group and one["value"] == value for one in self.fetch())


class MinIO(Target):
    """Parquet files in S3. curl fetches them, and the duckdb program reads them."""

    program = "minio"
    kind = "parquet"
    takes_expired = has_files = True
    USER = "dummy-user"
    PASSWORD = "dummy-password"

    def arguments(self) -> list[str]:
        (self.folder / "secret").write_text(self.PASSWORD)
        self.environment |= {"MINIO_ROOT_USER": self.USER, "MINIO_ROOT_PASSWORD": self.PASSWORD}
        self.environment |= {"MINIO_UPDATE": "off", "MINIO_BROWSER": "off", "HOME": str(self.folder)}
        return ["server", "--address", f"127.0.0.1:{self.port}", str(self.folder / "data")]

    def curl(self, path: str, *options: str) -> None:
        login = ["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", f"{self.USER}:{self.PASSWORD}", "--noproxy", "*"]
        url = f"http://127.0.0.1:{self.port}/story{urllib.parse.quote(path)}"
        if subprocess.run(["curl", "--silent", "--fail", *login, *options, url]).returncode:
            raise OSError(f"{url} fails")

    def prepare(self) -> None:
        self.curl("", "-X", "PUT")

    def address(self) -> str:
        return (
            f'url = "s3://story"\ns3_endpoint = "http://127.0.0.1:{self.port + 1}"\n'
            f'user = "{self.USER}"\npassword_file = "{self.folder}/secret"'
        )

    def select(self, columns: str, extension: str) -> list[Any]:
        bucket = self.folder / "data/story"
        keys = [path.relative_to(bucket) for path in bucket.glob(f"*/*.{extension}")]
        for key in keys:
            if not (self.folder / "files" / key).exists():
                self.curl(f"/{key}", "--create-dirs", "-o", str(self.folder / "files" / key))
        query = f"SELECT {columns} FROM read_parquet('{self.folder}/files/*/*.{extension}')"
        found = json.loads(subprocess.check_output(["duckdb", "-json", "-c", query])) if keys else []
        return [tuple(row.values()) for row in found]

    def rows(self) -> list[Row]:
        return self.select("gateway, channel, epoch_ms(time), value", "parquet")

    def has_estimate(self, group: str, value: float) -> bool:
        return (group, value) in self.select('"group", value', "pq")


class Mosquitto(Target):
    """Has only the newest value of each sensor, without a time."""

    program = "mosquitto"

    def arguments(self) -> list[str]:
        config = self.folder / "mosquitto.conf"
        config.write_text(f"listener {self.port} 127.0.0.1\nallow_anonymous true\n")
        return ["-c", str(config)]

    def settings(self) -> str:
        return f'[defaults.mqtt]\nserver = "127.0.0.1:{self.port + 1}"\nsensors = "story/live"\n'

    def retained(self, topics: str) -> list[tuple[str, Any]]:
        command = ["mosquitto_sub", "-h", "127.0.0.1", "-p", str(self.port), "-t", topics, "-v", "--retained-only", "-W", "1"]
        lines = [line.split(" ", 1) for line in subprocess.run(command, capture_output=True, text=True).stdout.splitlines()]
        return [(topic, json.loads(payload)["value"]) for topic, payload in lines]

    def rows(self) -> list[Row]:
        return [(topic.split("/")[3], "story/live", 0, value) for topic, value in self.retained("sensorctl/+/sensor/#")]

    def has_estimate(self, group: str, value: float) -> bool:
        return any(stored == value for _, stored in self.retained(f"sensorctl/+/fused/+/{group}"))


ALL: list[type[Target]] = [Prometheus, InfluxDB, VictoriaMetrics, JetStream, MinIO, Mosquitto]
