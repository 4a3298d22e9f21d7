"""delay.py PORT TARGET_PORT ROUND_TRIP_MS: forwards a loopback port, and delays each direction by half the round trip."""

import asyncio
import contextlib
import sys


async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, delay: float) -> None:
    loop = asyncio.get_running_loop()
    with contextlib.suppress(OSError):
        while chunk := await reader.read(1 << 18):
            loop.call_later(delay, writer.write, chunk)
    await asyncio.sleep(delay)
    writer.close()


async def main(port: int, target_port: int, round_trip_ms: int) -> None:
    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError):
            target_reader, target_writer = await asyncio.open_connection("127.0.0.1", target_port)
            delay = round_trip_ms / 2000
            await asyncio.gather(forward(reader, target_writer, delay), forward(target_reader, writer, delay))

    await (await asyncio.start_server(serve, "127.0.0.1", port)).serve_forever()


if __name__ == "__main__":
    asyncio.run(main(*map(int, sys.argv[1:])))
