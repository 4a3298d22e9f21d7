"""Seeded clients that write, hold and abandon leases, and compact. They ignore failed requests."""

import base64
import contextlib
import random
import threading
import time
from collections import deque

from launcher import UNAVAILABLE
from members import Cluster, Json

LONG_TTL = 3600
WRITERS = 3
# History is compacted up to where it was this long ago.
RETENTION_SECONDS = 5


def encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


class Workload:
    """Runs from its creation until `stop`. Its short leases have `ttl` seconds."""

    def __init__(self, cluster: Cluster, seed: int, ttl: int) -> None:
        self.cluster, self.ttl = cluster, ttl
        self.stopped = threading.Event()
        self.compactions = 0
        self.threads = [threading.Thread(target=self.write, args=[random.Random(f"{seed}/{n}")]) for n in range(WRITERS)]
        self.threads += [threading.Thread(target=job, args=[random.Random(seed)]) for job in (self.hold, self.compact)]
        for thread in self.threads:
            thread.daemon = True
            thread.start()

    def stop(self) -> None:
        self.stopped.set()
        for thread in self.threads:
            thread.join()

    def send(self, chance: random.Random, path: str, body: Json) -> Json:
        with contextlib.suppress(*UNAVAILABLE, ValueError):
            return self.cluster.request(chance.randrange(len(self.cluster.numbers)), path, body)
        return {}

    def write(self, chance: random.Random) -> None:
        def put(key: str, lease: int = 0) -> Json:
            value = "v" * chance.choice([0, 10, 100, 100, 1000, 30_000 if chance.random() < 0.1 else 1])
            return {"key": encoded(key), "value": encoded(value), "lease": lease}

        def key() -> str:
            return f"k{chance.randrange(60):02}"

        def grant(ttl: int) -> int:
            lease = chance.randrange(1, 1 << 62)
            self.send(chance, "lease/grant", {"ID": lease, "TTL": ttl})
            return lease

        def fill(prefix: str, lease: int) -> None:
            """More keys than a transaction may name."""
            for half in range(2):
                puts = [{"key": encoded(f"{prefix}{half}{n:02}"), "lease": lease} for n in range(70)]
                self.send(chance, "kv/txn", {"success": [{"request_put": it} for it in puts]})

        while not self.stopped.wait(0.02):
            kind, prefix = chance.randrange(200), f"p{chance.randrange(1 << 30)}/"
            if kind < 90:
                self.send(chance, "kv/put", put(key()))
            elif kind < 120:
                self.send(chance, "kv/deleterange", {"key": encoded(key())})
            elif kind < 135:
                self.send(chance, "kv/put", put(prefix))
                self.send(chance, "kv/deleterange", {"key": encoded(prefix)})
            elif kind < 160:
                ops = [{"request_put": put(key())}, {"request_delete_range": {"key": encoded(key())}}]
                self.send(chance, "kv/txn", {"success": chance.sample(ops, 2)})
            elif kind < 190:
                self.send(chance, "kv/put", put(chance.choice([key(), prefix]), grant(self.ttl)))
            elif kind < 196:
                lease = grant(LONG_TTL + chance.randrange(100))
                if chance.random() < 0.7:
                    self.send(chance, "kv/put", put(key(), lease))
                if chance.random() < 0.5:
                    self.send(chance, "lease/revoke", {"ID": lease})
            elif kind < 198:
                fill(prefix, grant(self.ttl))
                self.send(chance, "kv/put", put(f"{prefix}05x"))
            else:
                fill(prefix, 0)
                delete = {"request_delete_range": {"key": encoded(prefix), "range_end": encoded(f"{prefix}~")}}
                self.send(chance, "kv/txn", {"success": [delete, {"request_put": put(key())}][: chance.randint(1, 2)]})

    def hold(self, chance: random.Random) -> None:
        """Keeps a short lease alive, as a lock's owner does."""
        lease = chance.randrange(1, 1 << 62)
        self.send(chance, "lease/grant", {"ID": lease, "TTL": self.ttl})
        self.send(chance, "kv/put", {"key": encoded("lock"), "lease": lease})
        while not self.stopped.wait(0.3):
            self.send(chance, "lease/keepalive", {"ID": lease})

    def compact(self, chance: random.Random) -> None:
        revisions: deque[tuple[float, str]] = deque()
        while not self.stopped.wait(0.7):
            if header := self.send(chance, "kv/range", {"key": "AA=="}).get("header"):
                revisions.append((time.monotonic(), header["revision"]))
            if revisions and time.monotonic() - revisions[0][0] > RETENTION_SECONDS:
                self.compactions += bool(self.send(chance, "kv/compaction", {"revision": revisions.popleft()[1]}))
