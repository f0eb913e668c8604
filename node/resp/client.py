"""A RESP client for trio: for replica links, MIGRATE, slot migration and ctl.

One connection, RESP2, replies in command order. Tasks may share a client: a lock keeps each command (or
pipeline) and its replies together. An error reply raises ReplyError and leaves the connection usable. A
timeout, a cancellation between command and reply, or a broken stream closes it, because the next reply could
not be distinguished from the missed one.
"""

from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import partial
from types import TracebackType
from typing import Protocol, Self, TypeVar

import hiredis
import trio

from node.resp.stream import (
    BufferedStream,
    ConnectError,
    ConnectionLost,
    LinkError,
    TimedOut,
    TlsClient,
    TlsFailed,
    connect,
    reason_of,
)

__all__ = [
    "BufferedStream",
    "Client",
    "ConnectError",
    "ConnectionLost",
    "LinkError",
    "Reply",
    "ReplyError",
    "TimedOut",
    "TlsClient",
    "TlsFailed",
    "connect",
    "encode_command",
    "reason_of",
]

type Argument = bytes | str | int | float
_encode: Callable[[tuple[Argument, ...]], bytes] = hiredis.pack_command  # type: ignore[assignment]


class ReplyError(Exception):
    """An error reply. `text` is the line without its minus sign, `code` its first word: `MOVED`, `ERR`."""

    def __init__(self, text: str) -> None:
        super().__init__(text)
        self.text = text
        self.code = text.partition(" ")[0]


type Reply = bytes | int | ReplyError | list[Reply] | None
_REPLY_TYPES = frozenset({bytes, int, ReplyError, list, type(None)})


class ReplyParser(Protocol):
    """Takes bytes until no reply is `missing`. `feed` raises ValueError for anything but replies."""

    @property
    def missing(self) -> int: ...
    def feed(self, data: bytes) -> None: ...
    def __len__(self) -> int: ...
    def __getitem__(self, at: int, /) -> Reply: ...


_Parser = TypeVar("_Parser", bound=ReplyParser)


def encode_command(args: Sequence[Argument]) -> bytes:
    """A command as an array of bulk strings; text is encoded as UTF-8, numbers as decimals."""
    return _encode(tuple(args))


class Client:
    """One connection. Made by `Client.connect`, or around a BufferedStream with nothing unread."""

    def __init__(self, stream: BufferedStream, *, timeout_s: float) -> None:
        self._stream = stream
        self._timeout_s = timeout_s
        self._reader = hiredis.Reader(replyError=ReplyError)
        self._lock = trio.Lock()
        self._closed = False

    @classmethod
    async def connect(
        cls,
        host: str,
        port: int,
        *,
        timeout_s: float,
        username: str | None = None,
        password: str | None = None,
        local_host: str | None = None,
        tls: TlsClient | None = None,
    ) -> Self:
        """Connects, over TLS with `tls`, and authenticates when there is a password. A `host` with a slash is
        a unix socket's path.

        `timeout_s` applies to connecting and, unless a call overrides it, to each call. Raises
        ConnectError, ReplyError when the password is refused, or what `client` raises.
        """
        stream = await connect(host, port, timeout_s=timeout_s, local_host=local_host, tls=tls)
        client = cls(stream, timeout_s=timeout_s)
        if password is not None:
            try:
                await client.call(b"AUTH", *([username] if username else []), password)
            except BaseException:
                await client.aclose()
                raise
        return client

    @property
    def peer(self) -> str:
        return self._stream.peer

    @property
    def closed(self) -> bool:
        return self._closed

    @property
    def stream(self) -> BufferedStream:
        """The underlying stream, for a handshake that departs from request and reply (PSYNC).

        Use it only between calls. Bytes already in the reply parser would be missed, so this asserts that
        there are none.
        """
        assert not self._reader.has_data(), "replies unread"
        return self._stream

    async def call(self, *args: Argument, timeout_s: float | None = None) -> Reply:
        """Sends a command and returns its reply.

        Raises ReplyError for an error reply, ConnectionLost, TimedOut.
        """
        [reply] = await self.pipeline([args], timeout_s=timeout_s)
        if isinstance(reply, ReplyError):
            raise reply
        return reply

    async def pipeline(
        self, commands: Sequence[Sequence[Argument]], *, timeout_s: float | None = None
    ) -> list[Reply]:
        """Sends all `commands` at once and returns their replies; an error reply is a ReplyError in the list.

        `timeout_s` covers the whole pipeline. Raises TimedOut or ConnectionLost; the latter has the server's
        message if it refused the connection (protected mode, too many clients). Keep pipelines below a few
        thousand commands: nothing is read until all are sent.
        """
        return await self.exchange(b"".join(map(encode_command, commands)), len(commands), timeout_s)

    async def exchange(self, request: bytes, count: int, timeout_s: float | None = None) -> list[Reply]:
        """Like `pipeline`, for `count` commands that are already encoded."""
        replies: list[Reply] = []
        await self._exchange(request, partial(self._receive, replies, count), replies, timeout_s)
        return replies

    async def exchange_into(
        self, request: bytes | bytearray, parser: _Parser, timeout_s: float | None = None
    ) -> _Parser:
        """Like `exchange`, but the replies go to `parser`, which it returns."""

        async def receive() -> None:
            while parser.missing:
                data = await self.stream.read_some()
                try:
                    parser.feed(data)
                except ValueError as error:
                    raise ConnectionLost(self.peer, f"does not speak RESP2 ({error})") from error

        await self._exchange(request, receive, parser, timeout_s)
        return parser

    async def _exchange(
        self,
        request: bytes | bytearray,
        receive: Callable[[], Awaitable[None]],
        replies: list[Reply] | ReplyParser,
        timeout_s: float | None,
    ) -> None:
        limit_s = self._timeout_s if timeout_s is None else timeout_s
        async with self._lock:
            if self._closed:
                raise ConnectionLost(self.peer, "connection is closed")
            try:
                with trio.fail_after(limit_s):
                    await self._stream.send(request)
                    await receive()
            except trio.TooSlowError:
                await self.aclose()
                raise TimedOut(self.peer, f"no answer within {limit_s:g} s") from None
            except ConnectionLost as lost:
                await self.aclose()
                if len(replies) == 1 and isinstance(refusal := replies[0], ReplyError):
                    raise ConnectionLost(self.peer, refusal.text) from lost
                raise
            except BaseException:
                await self.aclose()
                raise

    async def send(self, pieces: Iterable[bytes], wait_s: float) -> None:
        """Sends encoded commands of any size; `wait_s` limits the wait for each piece.

        `send` and `receive` are for a task that has the client to itself. They raise TimedOut or
        ConnectionLost, and leave it to the caller to close the client.
        """
        try:
            for piece in pieces:
                with trio.fail_after(wait_s):
                    await self._stream.send(piece)
        except trio.TooSlowError:
            raise TimedOut(self.peer, f"read nothing for {wait_s:g} s") from None

    async def receive(self, wait_s: float) -> Reply:
        """Returns the next reply, or its ReplyError; `wait_s` limits each wait for more of it."""
        while (reply := self._parse()) is False:
            try:
                with trio.fail_after(wait_s):
                    self._reader.feed(await self._stream.read_some())
            except trio.TooSlowError:
                raise TimedOut(self.peer, f"sent nothing for {wait_s:g} s") from None
        return reply

    async def close_if_hung_up(self) -> None:
        """Closes an idle connection that the server has closed, as it does after `timeout`."""
        if not self._closed and not self._lock.locked() and self._stream.has_hung_up():
            await self.aclose()

    def cut(self) -> None:
        """Breaks the connection from another task: its user gets ConnectionLost."""
        self._stream.cut()

    async def aclose(self) -> None:
        """Closes the connection, at once. May be called again, and while another task waits for a reply."""
        self._closed = True
        with trio.CancelScope(shield=True):
            await self._stream.aclose()

    async def _receive(self, replies: list[Reply], count: int) -> None:
        for _ in range(count):
            while (reply := self._parse()) is False:
                self._reader.feed(await self._stream.read_some())
            replies.append(reply)

    def _parse(self) -> Reply:
        """Returns the next buffered reply, or False if it is incomplete. Raises ConnectionLost."""
        try:
            reply: Reply = self._reader.gets()
        except hiredis.ProtocolError as error:
            raise ConnectionLost(self.peer, f"does not speak RESP ({error})") from error
        if type(reply) not in _REPLY_TYPES and reply is not False:
            raise ConnectionLost(self.peer, "does not speak RESP2")
        return reply

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.aclose()
