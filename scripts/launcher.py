"""Starts and stops members of Keelson or etcd for the Python scripts, as lib.sh does for the shell scripts.

It knows their flags, logs and processes. Each script has its own client, and passes `until` its own test of whether they serve.
"""

import signal
import subprocess
import time
from collections.abc import Callable
from http.client import HTTPException
from pathlib import Path
from typing import Any, Self

# What a request to a member that is down, frozen or without a leader raises.
UNAVAILABLE = (OSError, HTTPException)


def until(what: str, holds: Callable[[], object], seconds: float = 90, pause: float = 0.1, errors: tuple[type[Exception], ...] = UNAVAILABLE) -> None:
    """Repeats `holds` until it returns something true, rather than something false or one of `errors`."""
    deadline = time.monotonic() + seconds
    while True:
        cause = None
        try:
            if holds():
                return
        except errors as error:
            cause = error
        if time.monotonic() > deadline:
            raise AssertionError(f"timed out: {what}") from cause
        time.sleep(pause)


class Processes:
    """Starts processes that log to one directory, and ends them all."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.started: list[subprocess.Popen[bytes]] = []

    def start(self, name: str, command: list[str], **options: Any) -> subprocess.Popen[bytes]:
        """The options are those of Popen."""
        with (self.directory / f"{name}.log").open("ab") as log:
            defaults: dict[str, Any] = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
            self.started.append(subprocess.Popen(command, **defaults | options))
        return self.started[-1]

    def run(self, name: str, command: list[str]) -> None:
        assert self.start(name, command).wait(120) == 0, self.log(name)

    def log(self, name: str) -> str:
        return (self.directory / f"{name}.log").read_text()

    def end(self) -> None:
        for process in self.started:
            process.kill()
            process.wait()


class Members:
    """A cluster that is founded by the members `numbers`. Member N is named mN, and has the ports from `port` + N * `ports_each`.

    Its data and log are in the directory of `processes`, and are named by `name` and N.
    """

    scheme = "http"
    stop_seconds = 60

    def __init__(self, processes: Processes, binary: str, numbers: range, port: int, ports_each: int, name: str = "m") -> None:
        self.processes, self.binary, self.numbers, self.name = processes, binary, numbers, name
        self.base_port, self.ports_each = port, ports_each
        self.running: dict[int, subprocess.Popen[bytes]] = {}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    def url(self, n: int, offset: int = 0) -> str:
        """The client URL, or that of a port above it."""
        return f"{self.scheme}://127.0.0.1:{self.base_port + n * self.ports_each + offset}"

    def peer_url(self, n: int) -> str:
        return self.url(n, 1)

    def data_directory(self, n: int) -> Path:
        return self.processes.directory / f"{self.name}{n}"

    def identity(self, n: int) -> list[str]:
        """The flags that a member shares with a tool that writes its directory. One that joins lists all members up to itself."""
        cluster = ",".join(f"m{m}={self.peer_url(m)}" for m in range(self.numbers.start, max(self.numbers.stop, n + 1)))
        flags = [f"--name=m{n}", f"--data-dir={self.data_directory(n)}"]
        return [*flags, f"--initial-cluster={cluster}", f"--initial-advertise-peer-urls={self.peer_url(n)}"]

    def launch(self, n: int, *flags: str, binary: str | None = None, **options: Any) -> None:
        """Starts member `n`, and does not wait. A flag overrides an earlier one. The options are those of Popen."""
        urls = [f"--listen-client-urls={self.url(n)}", f"--advertise-client-urls={self.url(n)}", f"--listen-peer-urls={self.peer_url(n)}"]
        self.running[n] = self.processes.start(f"{self.name}{n}", [binary or self.binary, *self.identity(n), *urls, *flags], **options)

    def stop(self, n: int, how: int = signal.SIGTERM) -> None:
        process = self.running.pop(n)
        process.send_signal(how)
        process.wait(self.stop_seconds)

    def kill(self) -> None:
        for n in list(self.running):
            self.stop(n, signal.SIGKILL)
