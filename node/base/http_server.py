"""A small HTTP server, for a node's metrics and for ctl's dashboard.

h11 reads and writes HTTP/1.1, trio handles the sockets, and the handler interprets the requests. It is meant
for one page and a few viewers, so requests are small and connections few.
"""

import ssl
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping
from contextlib import aclosing
from dataclasses import dataclass, field
from functools import partial
from http import HTTPStatus

import h11
import trio

from node.base.accepting import serve_listeners

IDLE_S = 60.0
WRITE_S = 20.0
HEAD_MAX = 16 * 1024
BODY_MAX = 64 * 1024
READ_AT_ONCE = 16 * 1024
CONNECTIONS_MAX = 100

type Stream = trio.abc.Stream


@dataclass(frozen=True, slots=True)
class Request:
    """`path` as it was sent, without a query; names of `headers` are lower case."""

    method: str
    path: str
    headers: Mapping[str, str]
    body: bytes


@dataclass(frozen=True, slots=True)
class Reply:
    """`body` is either complete bytes or a stream of chunks."""

    status: int
    kind: str
    body: bytes | AsyncGenerator[bytes]
    headers: Mapping[str, str] = field(default_factory=dict)


type Handler = Callable[[Request], Awaitable[Reply]]


class _TooLargeError(Exception):
    """A request body larger than any that our page sends."""


def port_of(listeners: list[trio.SocketListener]) -> int:
    port = listeners[0].socket.getsockname()[1]
    assert isinstance(port, int)
    return port


async def serve(
    listeners: list[trio.SocketListener],
    handler: Handler,
    *,
    tls: ssl.SSLContext | None = None,
    body_max: int = BODY_MAX,
) -> None:
    """Serves until cancelled."""
    limiter = trio.CapacityLimiter(CONNECTIONS_MAX)
    await serve_listeners(partial(_connected, handler, tls, body_max, limiter), listeners)


async def serve_one_request(stream: Stream, handler: Handler, *, head_max: int) -> None:
    """Answers one request, after which the caller closes the stream. Raises trio.BrokenResourceError.

    The request is read as HTTP/1.0, which has no persistent connections and needs no Host header: health
    checks often send none, and h11 would refuse them.
    """
    received = b""
    while b"\n" not in received and len(received) <= head_max:
        if not (data := await stream.receive_some(READ_AT_ONCE)):
            return
        received += data
    await _Connection(stream, handler, head_max).run(received.replace(b" HTTP/1.1\r\n", b" HTTP/1.0\r\n", 1))


async def _connected(
    handler: Handler,
    tls: ssl.SSLContext | None,
    body_max: int,
    limiter: trio.CapacityLimiter,
    socket: trio.SocketStream,
) -> None:
    """Serves one connection. A client's error or disconnect ends only that connection."""
    stream: Stream = trio.SSLStream(socket, tls, server_side=True, https_compatible=True) if tls else socket
    async with stream:
        try:
            limiter.acquire_on_behalf_of_nowait(stream)
        except trio.WouldBlock:
            return
        try:
            await _Connection(stream, handler, HEAD_MAX, body_max).run()
        except trio.BrokenResourceError, trio.ClosedResourceError, trio.TooSlowError:
            return
        finally:
            limiter.release_on_behalf_of(stream)


class _Connection:
    """Handles the requests of one connection, one at a time."""

    def __init__(self, stream: Stream, handler: Handler, head_max: int, body_max: int = BODY_MAX) -> None:
        self._stream = stream
        self._handler = handler
        self._body_max = body_max
        self._is_head = False  # the current request's method
        self._http = h11.Connection(h11.SERVER, max_incomplete_event_size=head_max)

    async def run(self, received: bytes = b"") -> None:
        """Serves requests; `received` is what has already been read from the stream."""
        if received:
            self._http.receive_data(received)
        while True:
            try:
                with trio.fail_after(IDLE_S):
                    request = await self._request()
            except h11.RemoteProtocolError as error:
                await self._send_error(error.error_status_hint, "Invalid request.")
                return
            except _TooLargeError:
                await self._send_error(413, "The request is too large.")
                return
            if request is None:
                return
            await self._answer(await self._handler(request))
            if self._http.our_state is not h11.DONE or self._http.their_state is not h11.DONE:
                return
            self._http.start_next_cycle()

    async def _request(self) -> Request | None:
        """None when the client is gone."""
        head: h11.Request | None = None
        body = bytearray()
        self._is_head = False
        while True:
            event = self._http.next_event()
            if event is h11.NEED_DATA:
                if self._http.they_are_waiting_for_100_continue:
                    await self._send(h11.InformationalResponse(status_code=100, headers=[]))
                self._http.receive_data(bytes(await self._stream.receive_some(READ_AT_ONCE)))
            elif isinstance(event, h11.Request):
                head, self._is_head = event, event.method == b"HEAD"
            elif isinstance(event, h11.Data):
                body += event.data
                if len(body) > self._body_max:
                    raise _TooLargeError
            elif isinstance(event, h11.EndOfMessage) and head is not None:
                headers = {name.decode("latin-1"): value.decode("latin-1") for name, value in head.headers}
                path = head.target.decode("latin-1").partition("?")[0]
                return Request(head.method.decode("latin-1"), path, headers, bytes(body))
            else:
                return None

    async def _answer(self, reply: Reply) -> None:
        headers = {"Content-Type": reply.kind, **reply.headers}
        if isinstance(reply.body, bytes):
            headers["Content-Length"] = str(len(reply.body))
        reason = HTTPStatus(reply.status).phrase
        await self._send(h11.Response(status_code=reply.status, reason=reason, headers=list(headers.items())))
        if isinstance(reply.body, bytes):
            if not self._is_head:
                await self._send(h11.Data(data=reply.body))
        else:
            async with aclosing(reply.body) as parts:
                if not self._is_head:
                    async for part in parts:
                        await self._send(h11.Data(data=part))
        await self._send(h11.EndOfMessage())

    async def _send_error(self, status: int, text: str) -> None:
        """Sends an error as the last reply on this connection."""
        if self._http.our_state in (h11.IDLE, h11.SEND_RESPONSE):
            await self._answer(Reply(status, "text/plain", text.encode(), {"Connection": "close"}))

    async def _send(self, event: h11.Event) -> None:
        """Raises TooSlowError for a client that does not read."""
        if data := self._http.send(event):
            with trio.fail_after(WRITE_S):
                await self._stream.send_all(data)
