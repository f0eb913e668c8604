"""The metrics endpoint: GET /metrics over HTTP/1.1, one request per connection.

It runs beside the event loop, as an ordinary trio task. There is no authentication, so metrics-bind defaults
to localhost. A client gets `TIMEOUT_S` seconds, a request of `REQUEST_BYTES`, and one of `CLIENTS_MAX`
connections; anything beyond that is refused.
"""

from __future__ import annotations

import socket
from collections.abc import Callable, Iterator

import trio

from node.base.accepting import serve_listeners

TIMEOUT_S = 5.0
REQUEST_BYTES = 8192
CLIENTS_MAX = 16
_END = b"\r\n\r\n"
_TEXT = b"text/plain; version=0.0.4; charset=utf-8"
_PLAIN = b"text/plain; charset=utf-8"


async def serve_metrics(
    sockets: list[socket.socket], pieces: Callable[[], Iterator[str]], report: Callable[[Exception], None]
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
                await _answer(stream, pieces)
        except trio.BrokenResourceError:
            pass  # the client is gone, and wants no answer
        except Exception as failed:  # noqa: BLE001  a bug costs only this request
            report(failed)
        finally:
            limiter.release()
            await trio.aclose_forcefully(stream)

    listeners = []
    for each in sockets:
        each.setblocking(False)
        listeners.append(trio.SocketListener(trio.socket.from_stdlib_socket(each)))
    await serve_listeners(serve, listeners)


async def _answer(stream: trio.SocketStream, pieces: Callable[[], Iterator[str]]) -> None:
    request = b""
    while _END not in request:
        if len(request) > REQUEST_BYTES:
            await stream.send_all(_reply(b"431 Request Header Fields Too Large", _PLAIN, b"too long\n"))
            return
        data = await stream.receive_some(REQUEST_BYTES)
        if not data:
            return
        request += data
    words = request.split(b"\r\n", 1)[0].split(b" ")
    if len(words) != 3 or not words[2].startswith(b"HTTP/1."):
        await stream.send_all(_reply(b"400 Bad Request", _PLAIN, b"not an HTTP request\n"))
    elif words[0] not in (b"GET", b"HEAD"):
        await stream.send_all(_reply(b"405 Method Not Allowed", _PLAIN, b"only GET\n"))
    elif words[1].partition(b"?")[0] != b"/metrics":
        await stream.send_all(_reply(b"404 Not Found", _PLAIN, b"metrics are at /metrics\n"))
    else:
        page = []
        for piece in pieces():
            page.append(piece)
            await trio.lowlevel.checkpoint()  # clients of the node do not wait for the whole page
        reply = _reply(b"200 OK", _TEXT, "".join(page).encode())
        await stream.send_all(reply if words[0] == b"GET" else reply.partition(_END)[0] + _END)
    await stream.send_eof()


def _reply(status: bytes, kind: bytes, body: bytes) -> bytes:
    head = b"HTTP/1.1 %b\r\nContent-Type: %b\r\nContent-Length: %d\r\nConnection: close"
    return head % (status, kind, len(body)) + _END + body
