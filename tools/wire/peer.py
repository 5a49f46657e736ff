#!/usr/bin/env python3
"""A minimal peer of an open cluster, after src/docs/developers/wire.md: peer.py HOST:PORT CLUSTER CHANNEL VALUE

It sends one reading to the gateway at that peer address, and prints the first reading that it receives. Standard error shows
the frames. The cluster keeps the reading under the gateway name `python`.
"""

import json
import secrets
import socket
import struct
import sys
import time
from typing import Any

Message = dict[str, Any]
NODE = "python"
TIMEOUT_S = 30


class Link:
    """A connection that carries frames."""

    def __init__(self, address: str) -> None:
        host, port = address.rsplit(":", 1)
        self.socket = socket.create_connection((host.strip("[]"), int(port)), TIMEOUT_S)
        self.incoming = self.socket.makefile("rb")

    def send(self, message: Message) -> None:
        body = json.dumps(message, separators=(",", ":")).encode()
        print(">", body.decode(), file=sys.stderr)
        self.socket.sendall(struct.pack(">I", len(body)) + body)

    def receive(self) -> Message:
        (length,) = struct.unpack(">I", self.read(4))
        body = self.read(length)
        print("<", body.decode(), file=sys.stderr)
        message: Message = json.loads(body)
        if message.get("type") == "ERROR":
            raise ConnectionError(message["message"])
        return message

    def read(self, length: int) -> bytes:
        data = self.incoming.read(length)
        if len(data) < length:
            raise ConnectionError("the gateway has closed the link; a closed cluster takes TLS only")
        return data


def exchange(link: Link, cluster: str, channel: str, value: float) -> Message:
    """Sends a reading, and returns an entry with another once the gateway has confirmed the first."""
    now = time.time_ns() // 1_000_000
    hello: Message = {
        "type": "HELLO", "versions": [1, 1], "name": cluster, "node": NODE, "store": secrets.token_hex(16), "region": "main",
        "start": [now, 0], "life": secrets.randbits(32), "addr": "127.0.0.1:0", "software": "peer.py", "wall": now,
    }
    link.send(hello)
    link.send(hello | {"cluster": link.receive()["cluster"]})
    entry = {"origin": NODE, "channel": channel, "stamp": [now, 1], "value": {"value": value, "time": now}, "confirm": True}
    link.send({"type": "SENSOR_UPDATE", "entries": [entry]})
    is_confirmed = False
    readings: list[Message] = []
    while not (is_confirmed and readings):
        message = link.receive()
        match message.get("type"):
            case "CONFIRM":
                is_confirmed = True
            case "SENSOR_UPDATE":
                readings += [it for it in message["entries"] if not it["channel"].startswith("@")]
        link.send({})
    return readings[0]


if __name__ == "__main__":
    if len(sys.argv) != 5:
        sys.exit(__doc__)
    try:
        print(json.dumps(exchange(Link(sys.argv[1]), sys.argv[2], sys.argv[3], float(sys.argv[4]))))
    except (OSError, ValueError) as error:
        sys.exit(f"error: {error}")
