"""Publishes the webhook sink's events to NATS JetStream: `python nats_gateway.py NATS_URL PORT`."""

import asyncio
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread

import nats


async def main(url: str, port: int) -> None:
    loop = asyncio.get_running_loop()
    # A buffer would publish an event after its request has failed, and thus out of order.
    jetstream = (await nats.connect(url, max_reconnect_attempts=-1, pending_size=0)).jetstream()
    await jetstream.add_stream(name="orders", subjects=["orders"])

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            length = int(self.headers["content-length"])
            event = self.rfile.read(length)
            # A sink that is killed can leave half a request.
            if len(event) < length:
                return
            # JetStream drops a message whose id it has seen within the stream's duplicate window.
            headers = {"Nats-Msg-Id": self.headers["idempotency-key"]}
            stored = jetstream.publish("orders", event, headers=headers)
            try:
                asyncio.run_coroutine_threadsafe(stored, loop).result()
                self.send_response(204)
            except nats.errors.MaxPayloadError:
                self.send_response(413)
            except nats.errors.Error:
                self.send_response(503)
            self.end_headers()

    server = ThreadingHTTPServer(("127.0.0.1", port), Handler)
    Thread(target=server.serve_forever, daemon=True).start()
    await asyncio.Event().wait()


asyncio.run(main(sys.argv[1], int(sys.argv[2])))
