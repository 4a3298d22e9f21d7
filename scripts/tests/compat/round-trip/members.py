"""Clusters of etcd or Keelson on loopback, and their JSON API."""

import json
import signal
import subprocess
import time
import urllib.request
from collections.abc import Callable
from http.client import HTTPException
from pathlib import Path
from typing import Any

Json = dict[str, Any]
# What a request to a member that is down, frozen or without a leader raises.
UNAVAILABLE = (OSError, HTTPException)
DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def until(what: str, holds: Callable[[], object], seconds: float = 90) -> None:
    deadline = time.monotonic() + seconds
    while True:
        try:
            if holds():
                return
        except UNAVAILABLE:
            pass
        assert time.monotonic() < deadline, f"timed out: {what}"
        time.sleep(0.1)


class Processes:
    """Starts processes that log to one directory, and ends them all."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.started: list[subprocess.Popen[bytes]] = []

    def start(self, name: str, command: list[str]) -> subprocess.Popen[bytes]:
        with (self.directory / f"{name}.log").open("ab") as log:
            self.started.append(subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log))
        return self.started[-1]

    def run(self, name: str, command: list[str]) -> None:
        assert self.start(name, command).wait(120) == 0, self.log(name)

    def log(self, name: str) -> str:
        return (self.directory / f"{name}.log").read_text()

    def end(self) -> None:
        for process in self.started:
            process.kill()
            process.wait()


class Cluster:
    """Member N serves clients at `port` + 2 N, and peers at the next port."""

    def __init__(self, processes: Processes, name: str, binary: str, port: int, size: int) -> None:
        self.processes, self.name, self.binary = processes, name, binary
        self.urls = [f"http://127.0.0.1:{port + 2 * n}" for n in range(size)]
        self.peers = [f"http://127.0.0.1:{port + 2 * n + 1}" for n in range(size)]
        self.endpoints = ",".join(self.urls)
        self.running: dict[int, subprocess.Popen[bytes]] = {}

    def identity(self, n: int) -> list[str]:
        cluster = ",".join(f"m{index}={peer}" for index, peer in enumerate(self.peers))
        directory = self.processes.directory / f"{self.name}{n}"
        return [
            f"--name=m{n}",
            f"--data-dir={directory}",
            f"--initial-cluster={cluster}",
            f"--initial-advertise-peer-urls={self.peers[n]}",
        ]

    def start(self, *members: int) -> None:
        """Starts the given members, or all, and waits until they serve."""
        chosen = members or range(len(self.urls))
        for n in chosen:
            urls = [f"--listen-client-urls={self.urls[n]}", f"--advertise-client-urls={self.urls[n]}"]
            command = [self.binary, *self.identity(n), *urls, f"--listen-peer-urls={self.peers[n]}"]
            self.running[n] = self.processes.start(f"{self.name}{n}", command)
        until(f"{self.name} starts", lambda: all(self.revision(n) for n in chosen))

    def stop(self, how: signal.Signals, *members: int) -> None:
        for process in [self.running.pop(n) for n in members or list(self.running)]:
            process.send_signal(how)
            process.wait(90)

    def request(self, n: int, path: str, body: Json, timeout: float = 2) -> Json:
        with DIRECT.open(f"{self.urls[n]}/v3/{path}", json.dumps(body).encode(), timeout) as response:
            parsed: Json = json.loads(response.readline())
            return parsed

    def read(self, path: str, body: Json) -> Json:
        """Retries on the first member."""
        responses: list[Json] = []

        def attempt() -> bool:
            responses.append(self.request(0, path, body, 20))
            return True

        until(f"{self.name} responds to {path} {body}", attempt)
        return responses[0]

    def revision(self, n: int = 0) -> int:
        return int(self.request(n, "kv/range", {"key": "AA=="})["header"]["revision"])

    def keys(self, revision: int = 0) -> tuple[int, list[Json]]:
        """The store's revision, and all keys with their values, revisions, versions and leases."""
        response = self.read("kv/range", {"key": "AA==", "range_end": "AA==", "revision": revision})
        return int(response["header"]["revision"]), response.get("kvs", [])

    def leases(self) -> dict[int, int]:
        """The granted TTL of each lease."""
        ids = [lease["ID"] for lease in self.read("lease/leases", {}).get("leases", [])]
        return {int(it): int(self.read("lease/timetolive", {"ID": it}).get("grantedTTL", 0)) for it in ids}
