"""A long link, which delays each direction by half the round trip.

delay.py ROUND_TRIP_MS PORT TARGET_PORT    forwards a loopback port to another
delay.py ROUND_TRIP_MS                     creates the TUN devices `near` and `far`, and connects them; needs root

Between ports it delays the bytes of each connection, and TCP itself sees no delay. Between devices it delays IP packets, so TCP's windows
and slow start act as on a real link. It has no limit on what is in flight.
"""

import asyncio
import contextlib
import fcntl
import os
import struct
import sys
from collections.abc import Callable
from functools import partial

TUNSETIFF = 0x400454CA
IFF_TUN_NO_PI = 0x1001
CHUNK_BYTES_MAX = 1 << 18
PACKET_BYTES_MAX = 1 << 16


def send_later(delay: float, write: Callable[[bytes], object], data: bytes) -> None:
    def send() -> None:
        # A device that is not up yet drops the packet.
        with contextlib.suppress(OSError):
            write(data)

    asyncio.get_running_loop().call_later(delay, send)


async def connect_ports(delay: float, port: int, target_port: int) -> None:
    async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError):
            while chunk := await reader.read(CHUNK_BYTES_MAX):
                send_later(delay, writer.write, chunk)
        await asyncio.sleep(delay)
        writer.close()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError):
            target_reader, target_writer = await asyncio.open_connection("127.0.0.1", target_port)
            await asyncio.gather(forward(reader, target_writer), forward(target_reader, writer))

    await (await asyncio.start_server(serve, "127.0.0.1", port)).serve_forever()


async def connect_devices(delay: float) -> None:
    def forward(source: int, target: int) -> None:
        send_later(delay, partial(os.write, target), os.read(source, PACKET_BYTES_MAX))

    near, far = create_device(b"near"), create_device(b"far")
    for source, target in (near, far), (far, near):
        asyncio.get_running_loop().add_reader(source, forward, source, target)
    await asyncio.Event().wait()


def create_device(name: bytes) -> int:
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", name, IFF_TUN_NO_PI))
    return device


if __name__ == "__main__":
    match [int(word) if word.isdecimal() else word for word in sys.argv[1:]]:
        case [int(round_trip_ms), int(port), int(target_port)]:
            asyncio.run(connect_ports(round_trip_ms / 2000, port, target_port))
        case [int(round_trip_ms)]:
            asyncio.run(connect_devices(round_trip_ms / 2000))
        case _:
            sys.exit(__doc__)
