"""Clusters of etcd or Keelson on loopback, and their JSON API."""

import json
import urllib.request
from typing import Any

from launcher import Members, Processes, until

Json = dict[str, Any]
DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class Cluster(Members):
    """Member N, from 0, serves clients at `port` + 2 N, and peers at the next port."""

    stop_seconds = 90

    def __init__(self, processes: Processes, name: str, binary: str, port: int, size: int) -> None:
        super().__init__(processes, binary, range(size), port, 2, name)
        self.endpoints = ",".join(map(self.url, self.numbers))

    def start(self, *members: int) -> None:
        """Starts the given members, or all, and waits until they serve."""
        chosen = members or self.numbers
        for n in chosen:
            self.launch(n)
        until(f"{self.name} starts", lambda: all(self.revision(n) for n in chosen))

    def request(self, n: int, path: str, body: Json, timeout: float = 2) -> Json:
        with DIRECT.open(f"{self.url(n)}/v3/{path}", json.dumps(body).encode(), timeout) as response:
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
