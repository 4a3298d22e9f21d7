"""The client of large-store.sh. It encodes its few protobuf messages itself, which is faster than generated code.

large_store_client.py fill URL KEYS VALUE_BYTES GROUPS PERCENT SEED
large_store_client.py digest URL KEYS VALUE_BYTES
large_store_client.py list URL KEYS VALUE_BYTES
large_store_client.py write URL,... PUTS_PER_SECOND
large_store_client.py send|receive ADDRESS PORT
"""

import collections
import contextlib
import hashlib
import itertools
import random
import signal
import socket
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

import grpc

# The keys are those of `key`; large-store.sh derives the raft groups' boundaries from the same format.
KEYS_END = b"k0"
WRITER_PREFIX = b"writer/"
# etcd's default limits are 128 operations and 1.5 MiB.
TXN_PUTS_MAX = 125
TXN_BYTES_MAX = 512 << 10
TXNS_IN_FLIGHT = 8
DIGEST_RANGE_BYTES = 4 << 20
DIGEST_RANGE_KEYS_MAX = 10_000
# As in Kubernetes' lists.
PAGE_KEYS = 500
# As in etcdctl.
PUT_TIMEOUT_SECONDS = 5
TIMEOUT_SECONDS = 600
PROBE_SECONDS = 2


def fill(url: str, keys: int, value_bytes: int, groups: int, percent: int, seed: int) -> None:
    """Writes `percent` of the keys in random order, with incompressible values. Each transaction stays in one group."""
    rng, txn = random.Random(seed), method(url, "Txn")
    puts_max = max(1, min(TXN_PUTS_MAX, TXN_BYTES_MAX // value_bytes))
    put = field(2, field(2, field(1, key(0)) + field(2, bytes(value_bytes))))
    before_key, before_value = put[:-value_bytes].split(key(0))

    def batches() -> Iterator[list[int]]:
        pending: list[list[int]] = [[] for _ in range(groups)]
        for number in rng.sample(range(keys), keys * percent // 100):
            group = number * groups // keys
            pending[group].append(number)
            if len(pending[group]) == puts_max:
                yield pending[group]
                pending[group] = []
        yield from filter(None, pending)

    def commit(request: bytes) -> None:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while True:
            try:
                txn(request, timeout=TIMEOUT_SECONDS)
                return
            except grpc.RpcError as error:
                is_overloaded = "too many requests" in error.details() or "timed out" in error.details()
                if not is_overloaded or time.monotonic() > deadline:
                    raise
                time.sleep(0.1)

    with ThreadPoolExecutor(TXNS_IN_FLIGHT) as pool:
        in_flight: collections.deque = collections.deque()
        for batch in batches():
            puts = (before_key + key(number) + before_value + rng.randbytes(value_bytes) for number in batch)
            in_flight.append(pool.submit(commit, b"".join(puts)))
            if len(in_flight) > TXNS_IN_FLIGHT:
                in_flight.popleft().result()
        for call in in_flight:
            call.result()


def digest(url: str, keys: int, value_bytes: int) -> None:
    """Prints a hash for each range of the whole key space, of its keys with their values and revisions.

    The responses are hashed as they are, without their headers, so no time is spent per key.
    """
    read = method(url, "Range")
    step = max(1, min(DIGEST_RANGE_KEYS_MAX, DIGEST_RANGE_BYTES // value_bytes))

    def line(start: bytes, end: bytes, count: int) -> str:
        serializable = integer(7, 1)
        body = without_header(read(field(1, start) + field(2, end) + serializable, timeout=TIMEOUT_SECONDS))
        # The count is the last field. Without this check, two empty stores would be equal.
        if count and not (body.endswith(integer(4, count)) and len(body) > count * value_bytes):
            sys.exit(f"{url} does not have {count} keys of {value_bytes} bytes from {start!r} to {end!r}")
        return f"{start!r} {hashlib.sha256(body).hexdigest()}"

    firsts = range(0, keys, step)
    bounds = [b"\0", *map(key, firsts), KEYS_END, b"\0"]
    counts = [0, *(min(step, keys - first) for first in firsts), 0]
    with ThreadPoolExecutor(4) as pool:
        print("\n".join(pool.map(line, bounds, bounds[1:], counts)))


def list_pages(url: str, keys: int, value_bytes: int) -> None:
    """Reads all keys with their values, one page after the other."""
    read = method(url, "Range")
    for first in range(0, keys, PAGE_KEYS):
        page = read(field(1, key(first)) + field(2, KEYS_END) + integer(3, PAGE_KEYS), timeout=TIMEOUT_SECONDS)
        if len(page) < min(PAGE_KEYS, keys - first) * value_bytes:
            sys.exit(f"the page from {key(first)!r} has only {len(page)} bytes")


def write(urls: str, puts_per_second: int) -> None:
    """Puts at a fixed rate until SIGTERM, through each member in turn. A latency counts from when the put was due.

    Prints a line once it has started. Then prints the puts, the failed ones, and the p50, p99 and maximum in ms.
    """
    puts, stopped = [method(url, "Put") for url in urls.split(",")], threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stopped.set())
    outcomes: list[tuple[float, str | None]] = []

    def recorder(due: float) -> Callable[[grpc.Future], None]:
        return lambda call: outcomes.append((time.monotonic() - due, call.exception() and call.details()))

    for put in puts:
        put(field(1, WRITER_PREFIX), timeout=PUT_TIMEOUT_SECONDS)
    print("started", flush=True)
    start = time.monotonic()
    for sent in itertools.count(1):
        due = start + (sent - 1) / puts_per_second
        time.sleep(max(0, due - time.monotonic()))
        request = field(1, b"%s%d" % (WRITER_PREFIX, sent % 1000)) + field(2, random.randbytes(256))
        puts[sent % len(puts)].future(request, timeout=PUT_TIMEOUT_SECONDS).add_done_callback(recorder(due))
        if stopped.is_set():
            break
    while len(outcomes) < sent:
        time.sleep(0.01)
    errors = collections.Counter(error for _, error in outcomes if error is not None)
    for error, count in errors.items():
        print(f"{count} puts failed: {error}", file=sys.stderr)
    latencies = sorted(seconds * 1000 for seconds, _ in outcomes)
    print(sent, errors.total(), *(f"{latencies[(sent - 1) * percent // 100]:.1f}" for percent in (50, 99, 100)))


def send(address: str, port: int) -> None:
    """Listens, and sends zeros to one TCP connection."""
    zeros = bytes(1 << 20)
    with socket.create_server((address, port)) as server, server.accept()[0] as peer, contextlib.suppress(OSError):
        while True:
            peer.sendall(zeros)


def receive(address: str, port: int) -> None:
    """Prints the MB/s of that connection after its slow start."""
    buffer = bytearray(1 << 20)
    with socket.create_connection((address, port), timeout=30) as peer:
        for _ in ("slow start", "measurement"):
            received, start = 0, time.monotonic()
            while time.monotonic() < start + PROBE_SECONDS:
                received += peer.recv_into(buffer)
    print(f"{received / PROBE_SECONDS / 1e6:.0f}")


def key(number: int) -> bytes:
    return b"k/%010d" % number


def method(url: str, name: str) -> grpc.UnaryUnaryMultiCallable:
    options = [("grpc.max_receive_message_length", -1), ("grpc.enable_http_proxy", 0)]
    return grpc.insecure_channel(url.removeprefix("http://"), options).unary_unary(f"/etcdserverpb.KV/{name}")


def varint(value: int) -> bytes:
    return bytes([value]) if value < 128 else bytes([value & 127 | 128]) + varint(value >> 7)


def integer(number: int, value: int) -> bytes:
    return varint(number << 3) + varint(value)


def field(number: int, value: bytes) -> bytes:
    return varint(number << 3 | 2) + varint(len(value)) + value


def without_header(response: bytes) -> bytes:
    assert response[0] == 1 << 3 | 2 and response[1] < 128, f"no short header in {response[:16]!r}"
    return response[2 + response[1] :]


if __name__ == "__main__":
    commands: dict[str, Callable[..., None]] = {
        "fill": fill, "digest": digest, "list": list_pages, "write": write, "send": send, "receive": receive,
    }
    if len(sys.argv) < 4 or sys.argv[1] not in commands:
        sys.exit(__doc__)
    try:
        commands[sys.argv[1]](sys.argv[2], *map(int, sys.argv[3:]))
    except grpc.RpcError as failure:
        sys.exit(f"{sys.argv[1]} at {sys.argv[2]} failed: {failure.details()}")
