"""The rounds of round-trip.sh. Arguments: keelson, the directory of etcd's binaries, a port, the first seed, and how many."""

import os
import random
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from launcher import Processes, until
from members import Cluster
from workload import LONG_TTL, Workload

SOURCES = ["etcd-3.4", "etcd-3.5", "etcd"]
TARGETS = ["etcd", "keelson"]


class Round:
    def __init__(self, keelson: str, peers: Path, port: int, seed: int, directory: Path) -> None:
        self.keelson, self.peers, self.port, self.seed = keelson, peers, port, seed
        self.chance = random.Random(seed)
        self.processes = Processes(directory)
        self.workloads: list[Workload] = []
        self.story: list[str] = []

    def migrate(self, binary: str) -> Cluster:
        source = Cluster(self.processes, "etcd", str(self.peers / binary), self.port, 3)
        migrated = Cluster(self.processes, "migrated", self.keelson, self.port + 6, 1)
        source.start()
        self.workloads.append(Workload(source, self.seed, ttl=2))
        time.sleep(self.chance.uniform(1, 3))
        flags = ["--stop-writes=false"] * self.chance.randrange(2)
        command = [self.keelson, "migrate", "--from", source.endpoints, *flags, *migrated.identity(0)]
        migration = self.processes.start("migrate", command)
        # The first member is the one that is copied. It fails during the copy, or later.
        time.sleep(self.chance.uniform(0.2, 1.5))
        self.disturb(source, 0)
        self.wait_for_line("migrate", migration, "caught up")
        until("a compaction of the source", lambda: self.workloads[-1].compactions)
        self.workloads[-1].stop()
        revision = self.cut_over("migrate", migration)
        assert "WARNING" not in self.processes.log("migrate"), self.processes.log("migrate")
        migrated.start()
        # The comparison needs leases to expire on the source too.
        self.processes.run("disarm", [str(self.peers / "etcdctl"), "--endpoints", source.endpoints, "alarm", "disarm"])
        self.compare(source, migrated, revision)
        source.kill()
        return migrated

    def mirror(self, migrated: Cluster, kind: str) -> None:
        snapshot = str(self.processes.directory / "snapshot.db")
        self.processes.run("save", [str(self.peers / "etcdctl"), "--endpoints", migrated.endpoints, "snapshot", "save", snapshot])
        migrated.kill()
        source = Cluster(self.processes, "source", self.keelson, self.port + 8, 3)
        target = Cluster(self.processes, "target", str(self.peers / kind) if kind == "etcd" else self.keelson, self.port + 14, 3)
        imports = [self.keelson, "import", "--from", snapshot, "--bump-revision=0"]
        restores = [str(self.peers / "etcdutl"), "snapshot", "restore", snapshot] if kind == "etcd" else imports
        for n in range(3):
            self.processes.run("import", imports + source.identity(n))
            self.processes.run("import", restores + target.identity(n))
        source.start()
        target.start()
        command = [self.keelson, "mirror", "--endpoints", source.endpoints, "--to", target.endpoints]
        mirror = self.processes.start("mirror", command)
        self.workloads.append(Workload(source, self.seed + (1 << 32), ttl=6))
        self.wait_for_line("mirror", mirror, "caught up")
        # The mirror begins with the first member of each.
        faults = [(source, 0), (target, 0), (self.chance.choice([source, target]), self.chance.randrange(3))]
        for cluster, n in self.chance.sample(faults, len(faults)):
            time.sleep(self.chance.uniform(0.5, 1.5))
            self.disturb(cluster, n)
        if self.chance.random() < 0.3:
            assert mirror.poll() is None, self.processes.log("mirror")
            self.story.append("mirror SIGKILL")
            mirror.kill()
            mirror.wait()
            (self.processes.directory / "mirror.log").rename(self.processes.directory / "killed-mirror.log")
            mirror = self.processes.start("mirror", command)
            self.wait_for_line("mirror", mirror, "caught up")
        until("a compaction of the source", lambda: self.workloads[-1].compactions)
        self.workloads[-1].stop()
        self.compare(source, target, self.cut_over("mirror", mirror))

    def disturb(self, cluster: Cluster, n: int) -> None:
        how = self.chance.choice([signal.SIGTERM, signal.SIGKILL, signal.SIGSTOP])
        self.story.append(f"{cluster.name}{n} {how.name}")
        if how == signal.SIGSTOP:
            cluster.running[n].send_signal(how)
            time.sleep(self.chance.uniform(1, 3))
            cluster.running[n].send_signal(signal.SIGCONT)
            until("the member resumes", lambda: cluster.revision(n))
        else:
            cluster.stop(n, how)
            time.sleep(self.chance.uniform(0, 1.5))
            cluster.start(n)

    def wait_for_line(self, name: str, process: subprocess.Popen[bytes], text: str) -> None:
        until(f"{name}: {text}", lambda: text in self.processes.log(name) or process.poll() is not None)
        assert process.poll() is None, self.processes.log(name)

    def cut_over(self, name: str, process: subprocess.Popen[bytes]) -> int:
        process.send_signal(signal.SIGUSR1)
        assert process.wait(120) == 0, self.processes.log(name)
        revision = int(re.findall(r"up to revision (\d+)", self.processes.log(name))[-1])
        self.story.append(f"{name} at {revision}")
        return revision

    def compare(self, one: Cluster, other: Cluster, revision: int) -> None:
        """Both agree at the revision of the cutover, and again once the short leases have expired in each."""
        assert one.keys(revision)[1] == other.keys(revision)[1], f"{other.name} has other keys at revision {revision}"
        until("short leases expire", lambda: all(ttl >= LONG_TTL for it in (one, other) for ttl in it.leases().values()))
        leases = other.leases()
        assert one.leases() == leases, f"{other.name} has other leases"
        (our_revision, ours), (their_revision, theirs) = one.keys(), other.keys()
        assert our_revision == their_revision, f"{other.name} ends at revision {their_revision}, not {our_revision}"
        assert ours == theirs, f"{other.name} has other keys after the expiry"
        assert all(int(pair["lease"]) in leases for pair in theirs if "lease" in pair), "a key has lost its lease"


def main() -> int:
    keelson, peers, (port, first, count) = sys.argv[1], Path(sys.argv[2]), map(int, sys.argv[3:])
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    failed = 0
    for seed in range(first, first + count):
        source, target = SOURCES[seed % len(SOURCES)], TARGETS[seed % len(TARGETS)]
        directory, started = Path(tempfile.mkdtemp(prefix=f"round-trip-{seed}-")), time.monotonic()
        trip, verdict = Round(keelson, peers, port, seed, directory), "ok"
        try:
            trip.mirror(trip.migrate(source), target)
        except (AssertionError, subprocess.TimeoutExpired) as error:
            failed, verdict = failed + 1, f"FAILED, logs in {directory}: {error}"
        finally:
            trip.processes.end()
            for workload in trip.workloads:
                workload.stop()
        if verdict == "ok" and not os.environ.get("KEEP"):
            shutil.rmtree(directory)
        story = ", ".join(trip.story)
        print(f"seed {seed}, {source} > keelson > {target} ({story}; {time.monotonic() - started:.0f} s): {verdict}", flush=True)
    print(f"{count - failed} of {count} seeds passed")
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main())
