"""Relays TLS connections to a plain server."""

import asyncio
import ssl
import sys

port, server, place = int(sys.argv[1]), int(sys.argv[2]), sys.argv[3]
context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=f"{place}/ca.pem")
context.load_cert_chain(f"{place}/server.pem", f"{place}/server.key")
context.verify_mode = ssl.CERT_REQUIRED


async def relay(reader, writer):
    try:
        while data := await reader.read(65536):
            writer.write(data)
            await writer.drain()
    except OSError:
        pass
    finally:
        writer.close()


async def serve(reader, writer):
    plain_reader, plain_writer = await asyncio.open_connection("127.0.0.1", server)
    await asyncio.gather(relay(reader, plain_writer), relay(plain_reader, writer))


async def main():
    async with await asyncio.start_server(serve, "127.0.0.1", port, ssl=context) as listening:
        print("ready", flush=True)
        await listening.serve_forever()


asyncio.run(main())
