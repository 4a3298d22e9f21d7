"""The long link of large-store.sh. It delays IP packets, so TCP's windows and slow start act as on a real one.

large_store_link.py relay ROUND_TRIP_MS     creates the TUN devices `near` and `far`, and connects them
large_store_link.py send ADDRESS PORT       listens, and sends zeros to one connection
large_store_link.py receive ADDRESS PORT    prints the MB/s of that connection after its slow start
"""

import collections
import contextlib
import fcntl
import os
import select
import socket
import struct
import sys
import time

TUNSETIFF = 0x400454CA
IFF_TUN_NO_PI = 0x1001
PACKET_BYTES_MAX = 1 << 16
PROBE_SECONDS = 2


def relay(round_trip_ms: int) -> None:
    near, far = create_device(b"near"), create_device(b"far")
    # It has no limit of its own: the senders' TCP windows bound it.
    queue: collections.deque[tuple[float, int, bytes]] = collections.deque()
    while True:
        timeout = max(0, queue[0][0] - time.monotonic()) if queue else None
        for device in select.select([near, far], [], [], timeout)[0]:
            packet = os.read(device, PACKET_BYTES_MAX)
            queue.append((time.monotonic() + round_trip_ms / 2000, far if device == near else near, packet))
        while queue and queue[0][0] <= time.monotonic():
            # A device that is not up yet drops the packet.
            with contextlib.suppress(OSError):
                os.write(*queue.popleft()[1:])


def send(address: str, port: int) -> None:
    zeros = bytes(1 << 20)
    with socket.create_server((address, port)) as server, server.accept()[0] as peer, contextlib.suppress(OSError):
        while True:
            peer.sendall(zeros)


def receive(address: str, port: int) -> None:
    buffer = bytearray(1 << 20)
    with socket.create_connection((address, port), timeout=30) as peer:
        for _ in ("slow start", "measurement"):
            received, start = 0, time.monotonic()
            while time.monotonic() < start + PROBE_SECONDS:
                received += peer.recv_into(buffer)
    print(f"{received / PROBE_SECONDS / 1e6:.0f}")


def create_device(name: bytes) -> int:
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", name, IFF_TUN_NO_PI))
    return device


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["relay", round_trip_ms]:
            relay(int(round_trip_ms))
        case ["send", address, port]:
            send(address, int(port))
        case ["receive", address, port]:
            receive(address, int(port))
        case _:
            sys.exit(__doc__)
