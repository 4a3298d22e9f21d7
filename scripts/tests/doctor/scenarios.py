"""The scenarios of findings.sh, which sets their variables."""

import contextlib
import functools
import http.client
import json
import os
import signal
import socket
import sys
import time
from pathlib import Path

from clusters import OLD, Cluster, encode, run, until


def healthy() -> None:
    """No finding under load, nor after each of two rolling restarts, whose transfers of leadership are no elections."""
    with Cluster(3) as cluster:
        cluster.found()
        with cluster.writing("/load/", 1, 2, 3):
            for _ in range(2):
                end, runs = time.monotonic() + int(os.environ["HEALTHY_SECONDS"]) / 2, 0
                while time.monotonic() < end:
                    findings, runs = cluster.findings(via=1 + runs % 3), runs + 1
                    assert not findings, findings
                    time.sleep(5)
                for n in 1, 2, 3:
                    cluster.restart(n)
                cluster.healthy(30)
                print(f"   no finding in {runs} runs, or after a rolling restart", flush=True)
            for _ in range(8):
                leader = cluster.leader()
                cluster.etcdctl("move-leader", f"{cluster.member_id(leader % 3 + 1):x}", via=leader)
            cluster.healthy(30)


def availability() -> None:
    with Cluster(3) as cluster:
        cluster.found()
        cluster.stop(3, signal.SIGKILL)
        cluster.expect("member-down", [3])
        cluster.expect("quorum-at-risk", [3])
        cluster.stop(2, signal.SIGKILL)
        cluster.expect("quorum-lost", [2, 3])
        cluster.found()
        with cluster.suspended(2, 3):
            # Only a client can tell a suspended process from one that is gone.
            cluster.expect("member-stalled", [3], page=False)
        cluster.healthy()
        with cluster.cut(2, 3):
            cluster.expect("member-cut-off", [2, 3])
        cluster.healthy()
        with cluster.cut(3, 1, 2):
            cluster.expect("member-cut-off", [3], page=False)
            cluster.expect("member-without-leader", [3], page=False)
        cluster.healthy()


def elections() -> None:
    with Cluster(3) as cluster:
        cluster.found()
        for _ in range(6):
            cluster.healthy()
            leader = cluster.leader()
            with cluster.suspended(leader):
                until("a write", functools.partial(cluster.etcdctl, "put", "k", "v", via=leader % 3 + 1))
        cluster.expect("frequent-elections", None, "elections")
        # Instead of 15 minutes: a restart forgets them.
        for n in 1, 2, 3:
            cluster.restart(n)
        cluster.healthy()


def learners() -> None:
    with Cluster(3) as cluster:
        cluster.found()
        until("a learner", lambda: cluster.etcdctl("member", "add", "m4", "--learner", f"--peer-urls={cluster.url(4, 1)}"))
        cluster.expect("member-never-started", None, f"{cluster.member_id(4):x}")
        cluster.start(4, "--initial-cluster-state=existing")
        cluster.expect("learner-not-promoted", [4], via=4, seconds=150)
        cluster.etcdctl("member", "promote", f"{cluster.member_id(4):x}")
        cluster.healthy()

        until("a standby", lambda: cluster.keelson("sets", "add-member", "0", f"m5={cluster.url(5, 1)}", "--standby"))
        cluster.start(5, "--initial-cluster-state=existing")
        cluster.healthy()
        with cluster.suspended(5):
            cluster.expect("standby-lagging", [5])
        cluster.healthy()


def disks() -> None:
    Path("m3").mkdir()
    run("mount", "-t", "tmpfs", "-o", "size=600m", "tmpfs", "m3")
    with Cluster(3, "--log-segment-bytes=4MiB") as cluster:
        cluster.found()
        with cluster.writing("/load/", 1):
            with cluster.slow_syncs(3, 700):
                cluster.expect("slow-syncs", [3])
            with cluster.slow_syncs(3, 4500):
                cluster.expect("member-lagging", [3])
            with cluster.slow_syncs(3, 20_000):
                cluster.expect("member-stalled", [3], "its disk")
        cluster.healthy()

        free = os.statvfs("m3")
        run("fallocate", "-l", str(free.f_bavail * free.f_frsize - (20 << 20)), "m3/other")
        cluster.expect("disk-nearly-full", [3])
        cluster.expect("member-not-ready", [3], "disk is full")
        Path("m3/other").unlink()
        cluster.healthy()

        value = os.urandom(4096)
        cluster.put("/corrupt", value)
        cluster.healthy()
        cluster.stop(2)
        for file in Path("m2/data").iterdir():
            if file.is_file() and value in (content := file.read_bytes()):
                file.write_bytes(content.replace(value, bytes(len(value))))
        cluster.start(2, "--scrub-interval=1s")
        cluster.expect("corruption", [2])
        cluster.restart(2)
        cluster.healthy()

        # What a member keeps of a store that has diverged. The simulator tests divergence itself.
        Path("m2/data/00000001.seg.diverged").write_bytes(value)
        cluster.expect("member-diverged", [2])
        Path("m2/data/00000001.seg.diverged").unlink()
        cluster.post(1, "maintenance/alarm", {"action": "ACTIVATE", "alarm": "CORRUPT", "memberID": str(cluster.member_id(2))})
        cluster.expect("alarm-corrupt", [2])
        cluster.etcdctl("alarm", "disarm")
        cluster.healthy()


def space() -> None:
    with Cluster(3, "--quota-backend-bytes=16MiB") as cluster:
        cluster.found()
        for _ in range(24):
            cluster.put("/churn/key", os.urandom(256 << 10))
        cluster.expect("history-not-compacted", [1, 2, 3], "/churn/")
        cluster.compact()
        cluster.healthy()

        with contextlib.suppress(OSError):
            for n in range(200):
                cluster.put(f"/registry/events/default/{n}", os.urandom(256 << 10))
        cluster.expect("alarm-nospace", None, "resource is events")
        cluster.expect("quota-nearly-full", [1, 2, 3], "resource is events")
        cluster.etcdctl("del", "--prefix", "/registry/")
        cluster.compact()
        cluster.healthy()


def clients() -> None:
    with Cluster(3) as cluster:
        cluster.found()
        policy = {"quotas": [{"prefix": "/noisy/", "soft_bytes": 1}], "rate_limits": [{"prefix": "/noisy/", "requests_per_second": 1}]}
        cluster.keelson("policy", "set", "-", stdin=json.dumps(policy))
        with cluster.writing("/noisy/", 2):
            cluster.expect("requests-rejected", [2], "Python-urllib")
            cluster.expect("prefix-quota", [], "/noisy/")
        cluster.etcdctl("del", "/noisy/2")

        watch = http.client.HTTPConnection("127.0.0.1", 22030)
        watch.connect()
        watch.sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        watch.request("POST", "/v3/watch", json.dumps({"create_request": {"key": encode(b"/watched")}}), {"User-Agent": "stalled"})
        events = watch.getresponse()
        for size in [256 << 10] * 80 + [1] * 1200:
            cluster.put("/watched", b"v" * size)
        cluster.expect("watcher-lagging", [3], "stalled")
        events.close()
        watch.close()
        cluster.healthy()


def clocks() -> None:
    preload = run("faketime", "-m", "now", "printenv", "LD_PRELOAD").strip()
    with Cluster(3) as cluster:

        def shift(offset: str, *members: int) -> None:
            for n in members:
                Path("clock").write_text(offset)
                Path("clock").rename(f"clock{n}")

        shift("+0", 1, 2, 3)
        for n in 1, 2, 3:
            faked = {"FAKETIME_TIMESTAMP_FILE": f"clock{n}", "FAKETIME_CACHE_DURATION": "1", "FAKETIME_DONT_FAKE_MONOTONIC": "1"}
            cluster.environment[n] = {"LD_PRELOAD": preload, **faked}
        cluster.found()
        shift("+5", 1)
        cluster.expect("clock-differs", [1], "ahead")
        shift("+27h", 1, 2, 3)
        cluster.expect("backup-missing", [])
        cluster.etcdctl("snapshot", "save", "first.db", via=2)
        cluster.healthy()
        shift("+54h", 1, 2, 3)
        cluster.expect("backup-old", [2])
        cluster.keelson("backup", "--to=backups")
        cluster.healthy()


def releases() -> None:
    with Cluster(3) as cluster:
        # Only the old release has a version to hold.
        cluster.start(1, "--max-cluster-version=9", binary=OLD)
        for n in 2, 3:
            cluster.start(n, binary=OLD)
        cluster.expect("version-held", [1])
        cluster.stop(1)
        cluster.start(1, binary=OLD)
        cluster.healthy()
        cluster.restart(1)
        cluster.restart(2)
        cluster.expect("releases-differ", [3], "0.2.0 on m3")
        cluster.expect("releases-differ", [3], "0.2.0 on m3", via=3, page=False)
        cluster.stop(2)
        cluster.expect("member-down", [2], via=3, page=False)
        cluster.start(2)
        cluster.restart(3, "--max-txn-ops=64")
        cluster.expect("flags-differ", [3], "--max-txn-ops is 64 on m3")
        cluster.restart(3)
        cluster.healthy()


def secure_sets() -> None:
    """Nine members in three sets, with TLS and authentication."""
    with Cluster(9, "--replication-factor=3", secure=True) as cluster:
        cluster.found()
        for words in ["user add root:secret", "user grant-role root root", "auth enable"]:
            cluster.etcdctl(*words.split())
        by_certificate = cluster.access
        cluster.access = [*by_certificate, "--user=root:wrong"]
        cluster.expect("not-examined", None, "authentication failed")
        cluster.access = [*by_certificate, "--user=root:secret"]
        cluster.healthy()

        cluster.issue("m5", "ca", days=10)
        cluster.expect("certificate-expires", [5], "9 days")
        cluster.issue("m5", "other")
        cluster.expect("certificate-rejected", [5], "unknown authority")
        cluster.issue("m5", "ca")
        cluster.healthy()

        cluster.stop(4)
        cluster.expect("quorum-at-risk", [4], "replica set 1")
        cluster.keelson("doctor", "--safe-to-stop=m7")
        cluster.refuses_to_stop(5, "replica set 1 would keep 1 of 3 voters")
        cluster.found()

        with cluster.suspended(2, 3):
            cluster.expect("quorum-lost", None, "replica set 0")
        cluster.access = by_certificate
        cluster.healthy()

        cluster.etcdctl("put", "/moved/key", "value")
        cluster.keelson("ranges", "split", "--at=/moved/")
        cluster.keelson("sets", "pause")
        cluster.keelson("ranges", "move", "/moved/", "--to=3")
        for n in 8, 9:
            cluster.stop(n)
        cluster.keelson("sets", "resume")
        cluster.expect("quorum-lost", [8, 9], "replica set 2")
        cluster.expect("move-stuck", [], seconds=400)
        cluster.found()


def main() -> None:
    scenarios = [availability, elections, learners, disks, space, clients, clocks, releases, secure_sets, healthy]
    by_name = {scenario.__name__: scenario for scenario in scenarios}
    if unknown := set(sys.argv[1:]) - set(by_name):
        sys.exit(f"unknown scenarios: {', '.join(unknown)}; choose from {', '.join(by_name)}")
    run("ip", "link", "set", "lo", "up")
    for name in sys.argv[1:] or by_name:
        print(f"== {name}", flush=True)
        directory = Path(os.environ["DIR"], name)
        directory.mkdir()
        os.chdir(directory)
        by_name[name]()


if __name__ == "__main__":
    main()
