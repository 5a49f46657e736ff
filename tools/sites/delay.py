"""delay.py PORT OUT_MS BACK_MS: a TCP relay that delays what it copies, for kernels without netem.

It takes connections that nftables has redirected to PORT, and passes each on to the address that it was meant for.
It prints one line once it listens.
"""

import asyncio
import contextlib
import socket
import struct
import sys
import time

SO_ORIGINAL_DST = 80


async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, seconds: float) -> None:
    """Writes each chunk `seconds` after it was read. Reading goes on meanwhile, so delays do not add up."""
    chunks: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue()

    async def read() -> None:
        with contextlib.suppress(OSError):
            while chunk := await reader.read(65536):
                chunks.put_nowait((time.monotonic() + seconds, chunk))
        chunks.put_nowait((time.monotonic() + seconds, b""))

    reading = asyncio.create_task(read())
    while True:
        due, chunk = await chunks.get()
        await asyncio.sleep(due - time.monotonic())
        if not chunk or writer.is_closing():
            break
        writer.write(chunk)
    reading.cancel()
    writer.close()


async def serve(port: int, out: float, back: float) -> None:
    async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        meant = writer.get_extra_info("socket").getsockopt(socket.SOL_IP, SO_ORIGINAL_DST, 16)
        their_port, address = struct.unpack("!2xH4s8x", meant)
        try:
            their_reader, their_writer = await asyncio.open_connection(socket.inet_ntoa(address), their_port)
        except OSError:
            writer.close()
            return
        await asyncio.gather(copy(reader, their_writer, out), copy(their_reader, writer, back))

    server = await asyncio.start_server(relay, "0.0.0.0", port)
    print("listening", flush=True)
    await server.serve_forever()


if __name__ == "__main__":
    if len(sys.argv) != 4:
        sys.exit(__doc__)
    asyncio.run(serve(int(sys.argv[1]), float(sys.argv[2]) / 1000, float(sys.argv[3]) / 1000))
