"""The clusters of findings.sh, and the checks of what `keelson doctor` says about them."""

import base64
import contextlib
import json
import os
import signal
import subprocess
import threading
import time
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import launcher

SERVER, OLD, ETCDCTL = (os.environ[name] for name in ["SERVER", "OLD", "ETCDCTL"])
EXIT_CODES = {"ok": 0, "warning": 1, "critical": 2, "unknown": 3}


def run(*words: str | Path, stdin: str = "") -> str:
    done = subprocess.run(words, input=stdin, capture_output=True, text=True, timeout=120, check=False)
    if done.returncode:
        raise RuntimeError(f"{words}: {done.stdout}{done.stderr}")
    return done.stdout


def until(what: str, attempt: Callable[[], Any], seconds: int = 90) -> None:
    """Repeats `attempt` until it raises no error."""
    launcher.until(what, lambda: attempt() or True, seconds, pause=1, errors=(AssertionError, OSError, RuntimeError))


def encode(data: bytes) -> str:
    return base64.b64encode(data).decode()


class Cluster(launcher.Members):
    """Members m1, m2 and so on, in the current directory. Member N runs with group ID N, by which nftables tells them apart."""

    def __init__(self, size: int, *flags: str, secure: bool = False) -> None:
        super().__init__(launcher.Processes(Path()), SERVER, range(1, size + 1), 22000, 10)
        self.flags, self.scheme = list(flags), "https" if secure else "http"
        self.environment: dict[int, dict[str, str]] = {}
        self.access: list[str] = []
        self.longest = 0.0
        if secure:
            self.issue("root", "ca")
            self.access = ["--cacert=ca.crt", "--cert=root.crt", "--key=root.key"]

    def __exit__(self, *_: object) -> None:
        self.kill()
        print(f"   the longest run of doctor took {self.longest:.1f} s", flush=True)

    def data_directory(self, n: int) -> Path:
        """One level down, so that mN can be a mount."""
        return Path(f"m{n}/data")

    def issue(self, name: str, ca: str, days: int = 400) -> None:
        request = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
        if not Path(f"{ca}.crt").exists():
            run(*request, "-days", "900", "-subj", f"/CN={ca}", "-keyout", f"{ca}.key", "-out", f"{ca}.crt")
        extensions = ["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE"]
        signed = ["-CA", f"{ca}.crt", "-CAkey", f"{ca}.key", "-days", str(days), "-subj", f"/CN={name}"]
        run(*request, *extensions, *signed, "-keyout", f"{name}.key", "-out", f"{name}.crt")

    def start(self, n: int, *flags: str, binary: str = SERVER) -> None:
        words = ["--bcrypt-cost=4"]
        if self.access:
            if not Path(f"m{n}.crt").exists():
                self.issue(f"m{n}", "ca")
            for flag in [f"cert-file=m{n}.crt", f"key-file=m{n}.key", "trusted-ca-file=ca.crt", "client-cert-auth"]:
                words += [f"--{flag}", f"--peer-{flag}"]
        else:
            words.append(f"--listen-status-urls={self.url(n, 2)}")
        Path(f"m{n}").mkdir(exist_ok=True)
        self.launch(n, *words, *self.flags, *flags, binary=binary, env=os.environ | self.environment.get(n, {}), group=n)

    def found(self) -> None:
        """Starts the members that do not run yet, and waits until the cluster has no finding."""
        for n in set(self.numbers) - set(self.running):
            self.start(n)
        self.healthy()

    def restart(self, n: int, *flags: str, binary: str = SERVER) -> None:
        """One step of the manual's rolling restart."""
        until(f"m{n} may stop", lambda: self.keelson("doctor", f"--safe-to-stop=m{n}"))
        self.stop(n)
        self.start(n, *flags, binary=binary)

    def refuses_to_stop(self, n: int, reason: str) -> None:
        try:
            raise AssertionError(self.keelson("doctor", f"--safe-to-stop=m{n}"))
        except RuntimeError as refusal:
            assert reason in str(refusal), refusal

    def keelson(self, *words: str, stdin: str = "") -> str:
        endpoints = ",".join(self.url(n) for n in sorted(self.running)[:3])
        return run(SERVER, *words, f"--endpoints={endpoints}", *self.access, stdin=stdin)

    def etcdctl(self, *words: str, via: int = 1) -> Any:
        """Returns the JSON that it prints, if any."""
        text = run(ETCDCTL, *words, f"--endpoints={self.url(via)}", "-w", "json", *self.access)
        return json.loads(text) if text.startswith(("{", "[")) else None

    def post(self, n: int, path: str, request: dict[str, Any]) -> None:
        urllib.request.urlopen(f"{self.url(n)}/v3/{path}", json.dumps(request).encode(), timeout=20).close()

    def put(self, key: str, value: bytes = b"", via: int = 1) -> None:
        self.post(via, "kv/put", {"key": encode(key.encode()), "value": encode(value)})

    def compact(self) -> None:
        self.etcdctl("compact", str(self.etcdctl("get", "x")["header"]["revision"]))

    def member_id(self, n: int) -> int:
        members = self.etcdctl("member", "list")["members"]
        return int(next(member["ID"] for member in members if member["peerURLs"] == [self.peer_url(n)]))

    def leader(self) -> int:
        leader = self.etcdctl("endpoint", "status")[0]["Status"]["leader"]
        return next(n for n in self.running if self.member_id(n) == leader)

    def findings(self, via: int = 1) -> Any:
        start = time.monotonic()
        words = [SERVER, "doctor", "--json", f"--endpoints={self.url(via)}", *self.access]
        done = subprocess.run(words, stdout=subprocess.PIPE, timeout=10, check=False)
        self.longest = max(self.longest, time.monotonic() - start)
        report = json.loads(done.stdout)
        if done.returncode != EXIT_CODES[report["status"]]:
            raise ValueError(f"exit code {done.returncode} for {report}")
        assert report["status"] != "unknown", report
        return report["findings"]

    def expect(self, name: str, members: list[int] | None, part: str = "", via: int = 1, page: bool = True, seconds: int = 90) -> None:
        """Waits for a finding about exactly `members`, unless that is None, with `part` in its evidence. The status page must have it too."""

        def check(findings: Any) -> Any:
            names = members is not None and [f"m{n}" for n in members]
            matching = [it for it in findings if it["name"] == name and part in it["evidence"] and names in (False, it["members"])]
            assert matching, findings
            return matching[0]

        until(name, lambda: print("   {severity} {name} {members}: {evidence}".format(**check(self.findings(via))), flush=True), seconds)
        if page and not self.access:
            until(f"{name} on the page", lambda: check(json.load(urllib.request.urlopen(f"{self.url(via, 2)}/api/findings", timeout=20))))

    def healthy(self, seconds: int = 120) -> None:
        def check() -> None:
            findings = self.findings()
            assert not findings, findings

        until("no finding", check, seconds)

    @contextlib.contextmanager
    def suspended(self, *members: int) -> Iterator[None]:
        for n in members:
            self.running[n].send_signal(signal.SIGSTOP)
        yield
        for n in members:
            self.running[n].send_signal(signal.SIGCONT)

    @contextlib.contextmanager
    def cut(self, n: int, *peers: int) -> Iterator[None]:
        """Drops the packets of the connections between member `n` and `peers`."""
        pairs = [(n, peer) for peer in peers] + [(peer, n) for peer in peers]
        rules = "".join(f"meta skgid {a} tcp dport {22001 + 10 * b} drop\n" for a, b in pairs)
        run("nft", "-f", "-", stdin=f"table inet cut {{\nchain out {{\ntype filter hook output priority 0\n{rules}}}\n}}\n")
        yield
        run("nft", "delete", "table", "inet", "cut")

    @contextlib.contextmanager
    def slow_syncs(self, n: int, milliseconds: int) -> Iterator[None]:
        calls = "fdatasync,fsync,pwritev2"
        words = ["strace", "-fqq", "-o/dev/null", f"-etrace={calls}", f"-einject={calls}:delay_enter={milliseconds}ms"]
        with subprocess.Popen([*words, f"-p{self.running[n].pid}"]) as strace:
            try:
                yield
            finally:
                strace.terminate()

    @contextlib.contextmanager
    def writing(self, prefix: str, *members: int) -> Iterator[None]:
        """Each of `members` gets up to 20 puts a second, whether or not they succeed."""
        stop = threading.Event()

        def write(n: int) -> None:
            while not stop.wait(0.05):
                with contextlib.suppress(OSError):
                    self.put(f"{prefix}{n}", b"value", via=n)

        for n in members:
            threading.Thread(target=write, args=[n], daemon=True).start()
        try:
            yield
        finally:
            stop.set()
