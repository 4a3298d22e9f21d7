"""The clients that check.sh plants. They use the JSON gateway, so they need only the standard library."""

import base64
import http.client
import json
import socket
import threading
from typing import Any

HEAVY_WRITER = "build-reporter/2.3"
HOT_PREFIX = "/registry/configmaps/"
HOT_KEYS = HOT_PREFIX + "ci/build-"
BLOATED_NAMESPACE = "helm-releases"
STALLED_WATCHER = "secret-sync/0.9"
WATCHED_PREFIX = "/registry/secrets/"


def encode(data: bytes) -> str:
    return base64.b64encode(data).decode()


class Client:
    """One connection to a member's client port."""

    def __init__(self, port: int, user_agent: str) -> None:
        self.connection = http.client.HTTPConnection("127.0.0.1", port, timeout=60)
        self.headers = {"User-Agent": user_agent}

    def send(self, path: str, request: dict[str, Any]) -> http.client.HTTPResponse:
        self.connection.request("POST", f"/v3/{path}", json.dumps(request).encode(), self.headers)
        return self.connection.getresponse()

    def call(self, path: str, request: dict[str, Any]) -> None:
        response = self.send(path, request)
        body = response.read()
        if response.status != 200:
            raise RuntimeError(f"{path}: {response.status} {body!r}")

    def put(self, key: bytes, value: bytes) -> None:
        self.call("kv/put", {"key": encode(key), "value": encode(value)})


def stall_watcher(port: int) -> http.client.HTTPResponse:
    """Opens a watch and never reads it. It lasts as long as the result is kept."""
    client = Client(port, STALLED_WATCHER)
    client.connection.connect()
    client.connection.sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    start = WATCHED_PREFIX.encode()
    return client.send("watch", {"create_request": {"key": encode(start), "range_end": encode(start[:-1] + b"0")}})


def bloat_namespace(port: int) -> None:
    """Writes 24 MiB under the stalled watcher's prefix, which also fills that watcher's buffers."""
    client = Client(port, "helm/3")
    for n in range(96):
        client.put(f"{WATCHED_PREFIX}{BLOATED_NAMESPACE}/release.v{n}".encode(), b"v" * 256 * 1024)


def write_heavily(port: int, stop: threading.Event) -> list[threading.Thread]:
    """Starts threads that put a key each, together at up to 400 requests per second, until `stop` is set.

    There are many, so that the rate holds on a slow cluster.
    """

    def write(n: int) -> None:
        client = Client(port, HEAVY_WRITER)
        while not stop.wait(0.1):
            # The response is ignored: like a real offender, it goes on after a timeout.
            client.send("kv/put", {"key": encode(f"{HOT_KEYS}{n}".encode()), "value": encode(b"running")}).read()

    threads = [threading.Thread(target=write, args=[n], daemon=True) for n in range(40)]
    for thread in threads:
        thread.start()
    return threads
