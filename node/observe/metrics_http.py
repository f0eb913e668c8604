"""The metrics endpoint: GET /metrics over HTTP/1.1, one request per connection.

GET /ready is the health check for load balancers: 200 if the proxy port can serve clients, else 503.

It runs beside the event loop, as an ordinary trio task. There is no authentication, so metrics-bind defaults
to localhost. A client gets `TIMEOUT_S` seconds, a request of `REQUEST_BYTES`, and one of `CLIENTS_MAX`
connections; anything beyond that is refused.
"""

from __future__ import annotations

import socket
from collections.abc import Callable, Iterator
from functools import partial

import trio

from node.base.accepting import serve_listeners
from node.base.http_server import Reply, Request, serve_one_request

TIMEOUT_S = 5.0
REQUEST_BYTES = 8192
CLIENTS_MAX = 16
_TEXT = "text/plain; version=0.0.4; charset=utf-8"
_PLAIN = "text/plain; charset=utf-8"


async def serve_metrics(
    sockets: list[socket.socket],
    pieces: Callable[[], Iterator[str]],
    is_ready: Callable[[], bool],
    report: Callable[[Exception], None],
) -> None:
    """Serves the page built by `pieces` on these listening sockets; runs until cancelled. `report` gets
    internal errors.
    """
    limiter = trio.CapacityLimiter(CLIENTS_MAX)

    async def serve(stream: trio.SocketStream) -> None:
        try:
            limiter.acquire_nowait()
        except trio.WouldBlock:
            await stream.aclose()
            return
        try:
            with trio.move_on_after(TIMEOUT_S):
                await serve_one_request(stream, partial(_reply, pieces, is_ready), head_max=REQUEST_BYTES)
                await stream.send_eof()
        except trio.BrokenResourceError:
            pass  # the client is gone, and wants no answer
        except Exception as error:  # noqa: BLE001  a bug costs only this request
            report(error)
        finally:
            limiter.release()
            await trio.aclose_forcefully(stream)

    listeners = []
    for each in sockets:
        each.setblocking(False)
        listeners.append(trio.SocketListener(trio.socket.from_stdlib_socket(each)))
    await serve_listeners(serve, listeners)


async def _reply(
    pieces: Callable[[], Iterator[str]], is_ready: Callable[[], bool], request: Request
) -> Reply:
    if request.method not in ("GET", "HEAD"):
        return Reply(405, _PLAIN, b"only GET\n")
    if request.path == "/ready":
        return Reply(200, _PLAIN, b"ready\n") if is_ready() else Reply(503, _PLAIN, b"not ready\n")
    if request.path != "/metrics":
        return Reply(404, _PLAIN, b"metrics are at /metrics\n")
    page = []
    for piece in pieces():
        page.append(piece)
        await trio.lowlevel.checkpoint()  # clients of the node do not wait for the whole page
    return Reply(200, _TEXT, "".join(page).encode())
