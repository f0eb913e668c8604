"""The ports for Prometheus and for a load balancer's health check: HTTP/1.1, one request per connection.

They run beside the event loop, as ordinary trio tasks. There is no authentication, so metrics-bind defaults
to localhost. A client gets `TIMEOUT_S` seconds, a request of `REQUEST_BYTES`, and one of `CLIENTS_MAX`
connections; anything beyond that is refused.
"""

import socket
from collections.abc import Awaitable, Callable, Iterator
from functools import partial

import trio

from node.base.accepting import serve_listeners
from node.base.http_server import Reply, Request, serve_one_request

TIMEOUT_S = 5.0
REQUEST_BYTES = 8192
CLIENTS_MAX = 16
_TEXT = "text/plain; version=0.0.4; charset=utf-8"
_PLAIN = "text/plain; charset=utf-8"


async def serve_port(
    sockets: list[socket.socket],
    path: str,
    page: Callable[[], Awaitable[Reply]],
    report: Callable[[Exception], None],
) -> None:
    """Serves one page on these listening sockets; runs until cancelled. `report` gets internal errors."""
    limiter = trio.CapacityLimiter(CLIENTS_MAX)

    async def serve(stream: trio.SocketStream) -> None:
        try:
            limiter.acquire_nowait()
        except trio.WouldBlock:
            await stream.aclose()
            return
        try:
            with trio.move_on_after(TIMEOUT_S):
                await serve_one_request(stream, partial(_reply, path, page), head_max=REQUEST_BYTES)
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


async def _reply(path: str, page: Callable[[], Awaitable[Reply]], request: Request) -> Reply:
    if request.method not in ("GET", "HEAD"):
        return Reply(405, _PLAIN, b"only GET\n")
    return await page() if request.path == path else Reply(404, _PLAIN, f"see {path}\n".encode())


async def ready_page(is_ready: Callable[[], bool]) -> Reply:
    return Reply(200, _PLAIN, b"ready\n") if is_ready() else Reply(503, _PLAIN, b"not ready\n")


async def metrics_page(pieces: Callable[[], Iterator[str]]) -> Reply:
    page = []
    for piece in pieces():
        page.append(piece)
        await trio.lowlevel.checkpoint()  # clients of the node do not wait for the whole page
    return Reply(200, _TEXT, "".join(page).encode())
