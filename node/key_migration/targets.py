"""A cache of connections to the targets of MIGRATE, since a reshard takes thousands of MIGRATEs.

Concurrent MIGRATEs to one node each get their own connection. A connection is closed after 10 s idle; above
64 connections, the one that has been idle longest is closed. Each connection remembers its selected database,
so that SELECT is sent only when needed.

Source: https://redis.io/commands/migrate/; figures of Redis 7.2.
"""

import time
from collections.abc import Callable, Iterable

import trio

from node.formats.rdb.primitives import RdbDialect
from node.resp.client import Client, LinkError, Reply, encode_command
from node.resp.stream import ConnectError, TimedOut, TlsClient, connect

CONNECTIONS_MAX = 64
IDLE_MAX_S = 10.0
NO_DATABASE = -1

_REDIS_7_SINCE = (7, 4)
_REDIS_SINCE = (8, 6)
_HELLO = encode_command([b"HELLO"])

Address = tuple[str, int]


class WriteFailed(Exception):  # noqa: N818  the name says what happened
    """Sending failed; `timed_out` is true if the peer did not read the data in time."""

    def __init__(self, timed_out: bool) -> None:
        super().__init__()
        self.timed_out = timed_out


class ReadFailed(WriteFailed):
    """No reply, or an incomplete one."""


def dialect_of_server(hello: Reply) -> RdbDialect:
    """The format that a server reads, from its HELLO reply. Valkey may claim to be Redis 7.2
    (extended-redis-compatibility), which has no field expiries. If HELLO is denied or the server is too old
    for it, the default applies.
    """
    if not isinstance(hello, list):
        return RdbDialect.REDIS
    fields = dict(zip(hello[::2], hello[1::2], strict=False))
    version = fields.get(b"version")
    major, minor = (version.split(b".") + [b"0"])[:2] if isinstance(version, bytes) else (b"0", b"0")
    since = (int(major), int(minor))
    if fields.get(b"server") != b"redis" or since < _REDIS_7_SINCE:
        return RdbDialect.VALKEY
    return RdbDialect.REDIS if since >= _REDIS_SINCE else RdbDialect.REDIS_7


class Target:
    """One connection. The given timeout applies to each single wait, for a send or for a reply."""

    def __init__(self, address: Address, client: Client) -> None:
        self.address = address
        self.database = NO_DATABASE
        self.takes_hints = True  # until it has refused one
        self._dialect: RdbDialect | None = None
        self.idle_since_s = 0.0
        self._client = client

    async def send(self, pieces: Iterable[bytes], timeout_s: float) -> None:
        """Sends encoded requests. Raises WriteFailed."""
        try:
            await self._client.send(pieces, timeout_s)
        except LinkError as error:
            raise WriteFailed(timed_out=isinstance(error, TimedOut)) from None

    async def reply(self, timeout_s: float) -> Reply:
        """The next reply; an error is returned as a ReplyError. Raises ReadFailed."""
        try:
            return await self._client.receive(timeout_s)
        except LinkError as error:
            raise ReadFailed(timed_out=isinstance(error, TimedOut)) from None

    async def dialect(self, timeout_s: float) -> RdbDialect:
        """The format that the server reads. Asks only once; no reply may be outstanding.

        Raises WriteFailed, ReadFailed.
        """
        if self._dialect is None:
            await self.send([_HELLO], timeout_s)
            self._dialect = dialect_of_server(await self.reply(timeout_s))
        return self._dialect

    async def is_usable(self) -> bool:
        """Closes the connection if the target has."""
        await self._client.close_if_hung_up()
        return not self._client.closed

    def cut(self) -> None:
        """Breaks the connection from outside: its user gets WriteFailed or ReadFailed."""
        self._client.cut()

    async def aclose(self) -> None:
        await self._client.aclose()


class TargetPool:
    """All connections of a node, idle and in use."""

    def __init__(
        self,
        source_address: Callable[[], str],
        may_reach: Callable[[str, int], bool],
        tls: Callable[[], TlsClient | None],
        now_s: Callable[[], float] = time.monotonic,
    ) -> None:
        self._source_address = source_address
        self._now_s = now_s
        self.may_reach = may_reach
        self._tls = tls
        self._idle: list[Target] = []  # most recently used last
        self._used: set[Target] = set()
        self._given_back = trio.Event()

    @property
    def count(self) -> int:
        return len(self._idle) + len(self._used)

    async def take(self, address: Address, timeout_s: float) -> Target:
        """A connection for exclusive use; give it back or drop it afterwards. Raises ConnectError."""
        if not self.may_reach(*address):
            raise ConnectError("{}:{}".format(*address), "cut off by DEBUG FAULT")
        while target := next((each for each in reversed(self._idle) if each.address == address), None):
            self._idle.remove(target)
            if await target.is_usable():  # or the caller could not tell whether its requests have arrived
                self._used.add(target)
                return target
        if self.count >= CONNECTIONS_MAX and self._idle:
            await self.drop(self._idle.pop(0))
        host, port = address
        stream = await connect(
            host, port, timeout_s=timeout_s, local_host=self._source_address() or None, tls=self._tls()
        )
        target = Target(address, Client(stream, timeout_s=timeout_s))
        self._used.add(target)
        return target

    def give_back(self, target: Target) -> None:
        target.idle_since_s = self._now_s()
        self._used.discard(target)
        self._idle.append(target)
        self._given_back.set()

    async def drop(self, target: Target) -> None:
        """Closes a connection that is in use, or was removed from the idle list."""
        self._used.discard(target)
        await target.aclose()

    def cut_off(self) -> None:
        """Breaks all connections that `may_reach` no longer allows."""
        for target in (*self._idle, *self._used):
            if not self.may_reach(*target.address):
                target.cut()

    async def some_idle(self) -> None:
        """Returns once there is an idle connection."""
        if not self._idle:
            self._given_back = trio.Event()
            await self._given_back.wait()

    async def drop_idle(self, older_than_s: float = IDLE_MAX_S) -> None:
        """Closes the connections that have been idle for `older_than_s`."""
        now_s = self._now_s()
        old = [target for target in self._idle if now_s - target.idle_since_s >= older_than_s]
        self._idle = [target for target in self._idle if target not in old]
        for target in old:
            await self.drop(target)


__all__ = ["Address", "ConnectError", "ReadFailed", "Target", "TargetPool", "TimedOut", "WriteFailed"]
