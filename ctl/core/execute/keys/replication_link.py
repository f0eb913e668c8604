"""ctl's own replication link: asks a node for its snapshot, and for the writes that follow.

    PING, AUTH by the client → REPLCONF rdb-only 1 | listening-port 0, capa eof capa psync2 → PSYNC ? -1
    → +FULLRESYNC id offset → the snapshot (`node.resp.snapshot`)

`capa eof` lets the node stream its snapshot without a file on disk. With `rdb-only` (Redis 7) the
node buffers no writes for us. If the node lacks that option, we close the link once the snapshot has arrived,
before acknowledging anything, so it sends nothing else either. The node sees us as a temporary extra replica
that never counts for WAIT or min-replicas-to-write.

`read_stream` reads the writes that follow a snapshot, or a partial resync (`continue_link`).

Source: Redis's replication protocol; PSYNC's and REPLCONF's pages; redis-cli --rdb.
"""

from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass

import trio

from ctl.core.execute.connect.fleet import Fleet, concurrently, primary_exception
from ctl.core.execute.connect.polling import Polling
from ctl.core.execute.read.gather import refused
from ctl.errors import CtlError, UnreachableError
from ctl.snapshot import Address, parse_info
from node.formats.rdb.errors import RdbError
from node.resp.client import (
    BufferedStream,
    Client,
    ConnectionLost,
    LinkError,
    ReplyError,
    TimedOut,
    encode_command,
)
from node.resp.snapshot import SnapshotFrame

PIECE_BYTES = 256 * 1024
ACK_EVERY_S = 1.0
FIRST_ACK_S = 0.01
SILENCE_MIN_S = 30.0
"""An idle primary pings its replicas only every ten seconds."""
CAPABILITIES = ("capa", "eof", "capa", "psync2", "capa", "observer")
"""Shoal does not count an observer as a copy of its data. Other servers ignore that capability."""
_NOT_NOW = (b"-NOMASTERLINK", b"-LOADING", b"-MASTERDOWN", b"-BUSY")


class SyncRefusedError(CtlError):
    """The node refuses to be replicated. `passing` means that a retry should soon succeed."""

    def __init__(self, node: Address, reason: str, *, passing: bool = False) -> None:
        super().__init__(
            f"{node} refused to send a snapshot: {reason}",
            "The user needs the commands PSYNC, REPLCONF and PING." if "NOPERM" in reason else "",
        )
        self.passing = passing


@dataclass(frozen=True, slots=True)
class ReplicationPosition:
    """The point in the replication stream at which a snapshot was taken."""

    replication_id: str
    offset: int


class ReplicationLink:
    """A connection on which ctl acts as a replica.

    Made by `open_link`. Read `position`, then all of `snapshot()`, then (unless rdb-only) `stream`.
    A link made by `continue_link` has no snapshot.
    """

    def __init__(
        self, fleet: Fleet, client: Client, node: Address, position: ReplicationPosition, timeout_s: float
    ) -> None:
        self._fleet = fleet
        self._client = client
        self._node = node
        self._timeout_s = timeout_s
        self.position = position
        self.stream: BufferedStream = client.stream
        self.size_bytes: int | None = None
        self._frame: SnapshotFrame | None = None

    async def begin(self) -> None:
        """Waits until the snapshot starts and sets `size_bytes`; that stays None if an EOF mark ends it.

        Raises LinkError, SyncRefusedError.
        """
        line = b""
        try:
            while not line:  # empty lines keep the link alive until the snapshot starts
                line = await _line(self.stream, self._timeout_s)
        except ConnectionLost as error:
            raise await self._given_up(error) from error
        try:
            self._frame = SnapshotFrame(line)
        except ValueError:
            raise SyncRefusedError(self._node, line.lstrip(b"-").decode(errors="replace")) from None
        self.size_bytes = self._frame.size_bytes

    async def snapshot(self) -> AsyncGenerator[bytes]:
        """Yields the snapshot in chunks. Raises LinkError or SyncRefusedError if it is cut short."""
        assert self._frame is not None, "begin() comes first"
        while not self._frame.ended:
            if piece := self._frame.take(await self._read(PIECE_BYTES)):
                yield piece
        self.stream.unread(self._frame.rest)

    async def _read(self, limit_bytes: int) -> bytes:
        try:
            with trio.move_on_after(self._timeout_s):
                return await self.stream.read_some(limit_bytes)
        except ConnectionLost as error:
            raise await self._given_up(error) from error
        raise TimedOut(self.stream.peer, f"sent nothing for {self._timeout_s:g} s")

    async def _given_up(self, lost: ConnectionLost) -> Exception:
        """The error to raise. A node that still answers failed to make the snapshot, or stopped waiting."""
        try:
            await self._fleet.call(self._node, "PING")
        except LinkError, ReplyError:
            return lost
        return SyncRefusedError(self._node, "it aborted the transfer; its log says why")

    async def aclose(self) -> None:
        await self._client.aclose()


async def open_link(
    fleet: Fleet, node: Address, *, timeout_s: float, snapshot_only: bool = True, version: str = ""
) -> ReplicationLink:
    """Asks for a full sync. `timeout_s` is how long the node may be silent. `version` is the Valkey version
    that will read the snapshot: Valkey and Shoal write a format that this version can read.

    Redis lets a link share a snapshot that it is already writing to disk. Only the stream has the writes
    since that began, so with `snapshot_only` this asks again until it gets a current one.

    Raises LinkError, ReplyError for a wrong password, SyncRefusedError.
    """
    polling = Polling(every_s=0.5)  # each attempt may start a snapshot
    while True:
        async with AsyncExitStack() as stack:
            client = await stack.enter_async_context(await fleet.connect(node))
            info = await _replication_info(client) if snapshot_only else {}
            await _introduce(client, node, version, *[("rdb-only", "1")] * snapshot_only)
            line = await _psync(client, node, "?", -1, timeout_s)
            args = line.decode(errors="replace").split()
            if args[0] != "+FULLRESYNC" or len(args) != 3 or not args[2].isdecimal():
                raise SyncRefusedError(node, f"it answered PSYNC with {line[:60]!r}")
            stream, offset = args[1], int(args[2])
            if stream != info.get("master_replid") or offset >= int(info.get("master_repl_offset", 0)):
                stack.pop_all()
                return ReplicationLink(fleet, client, node, ReplicationPosition(stream, offset), timeout_s)
        await polling.pause()


async def _replication_info(client: Client) -> dict[str, str]:
    """The fields of INFO replication; empty if the node refuses it."""
    [reply] = await client.pipeline([("INFO", "replication")])
    return parse_info(reply.decode(errors="replace")) if isinstance(reply, bytes) else {}


async def continue_link(
    fleet: Fleet, node: Address, position: ReplicationPosition, *, timeout_s: float, version: str
) -> ReplicationLink:
    """Asks for the writes after `position`. The link's own position has the node's current replication ID.

    Raises the errors of `open_link`; SyncRefusedError also if the node's backlog lacks those writes.
    """
    client = await fleet.connect(node)
    try:
        await _introduce(client, node, version)
        line = await _psync(client, node, position.replication_id, position.offset + 1, timeout_s)
        answer, _, new_id = line.decode(errors="replace").partition(" ")
        if answer != "+CONTINUE":
            raise SyncRefusedError(node, "its backlog lacks the requested writes", passing=True)
        position = ReplicationPosition(new_id or position.replication_id, position.offset)
        return ReplicationLink(fleet, client, node, position, timeout_s)
    except BaseException:
        await client.aclose()
        raise


async def start_backlog(fleet: Fleet, node: Address, *, timeout_s: float) -> None:
    """Makes a node that has had no replica record its writes, by asking for a snapshot without keys.

    Raises the errors of `open_link`.
    """
    async with await fleet.connect(node) as client:
        await _introduce(client, node, "", ("rdb-only", "1"), ("rdb-filter-only", "functions"))
        with trio.move_on_after(0.1):  # the backlog exists at once; only the snapshot may be delayed
            await _psync(client, node, "?", -1, timeout_s)


async def read_stream(
    stream: BufferedStream,
    on_data: Callable[[bytes], Awaitable[None]],
    acknowledged: Callable[[], int],
    *,
    timeout_s: float,
    gather_s: float,
) -> None:
    """Passes on a link's writes and acknowledges an offset, until it raises LinkError.

    After a short read it lets writes collect for `gather_s`, since larger pieces cost less per byte.
    """
    silence_s = max(timeout_s, SILENCE_MIN_S)

    async def receive() -> None:
        while True:
            with trio.move_on_after(silence_s) as silence:
                data = await stream.read_some(PIECE_BYTES)
            if silence.cancelled_caught:
                raise TimedOut(stream.peer, f"sent nothing for {silence_s:g} s")
            await on_data(data)
            if len(data) < PIECE_BYTES // 16:
                await trio.sleep(gather_s)

    async def acknowledge() -> None:
        pause_s = FIRST_ACK_S  # after a snapshot, the stream starts only with an acknowledgement
        with suppress(ConnectionLost):  # `receive` raises it, after the node's last bytes
            while True:
                await stream.send(encode_command(["REPLCONF", "ACK", acknowledged()]))
                await trio.sleep(pause_s)
                pause_s = min(2 * pause_s, ACK_EVERY_S)

    await concurrently([acknowledge, receive])


async def _introduce(client: Client, node: Address, version: str, *options: tuple[str, str]) -> None:
    for args in (CAPABILITIES, *[("version", version)] * bool(version), *options):
        try:
            await client.call("REPLCONF", *args)
        except ReplyError as error:
            # A node that does not know an option still serves the link.
            if error.code in ("NOPERM", "NOAUTH"):
                raise SyncRefusedError(node, error.text) from error


async def _psync(client: Client, node: Address, replication_id: str, offset: int, timeout_s: float) -> bytes:
    await client.stream.send(encode_command(["PSYNC", replication_id, offset]))
    line = b""
    while not line:
        line = await _line(client.stream, timeout_s)
    if line.startswith(b"-"):
        raise SyncRefusedError(node, line[1:].decode(errors="replace"), passing=line.startswith(_NOT_NOW))
    return line


async def _line(stream: BufferedStream, timeout_s: float) -> bytes:
    with trio.move_on_after(timeout_s):
        return await stream.read_line()
    raise TimedOut(stream.peer, f"sent nothing for {timeout_s:g} s")


class link_errors:  # noqa: N801  used like a function
    """Turns a link's errors into a CtlError that names the node."""

    def __init__(self, address: Address, hint: str) -> None:
        self._address = address
        self._hint = hint

    def __enter__(self) -> None:
        return None

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        if isinstance(error, BaseExceptionGroup):
            error = primary_exception(error)
        if isinstance(error, LinkError):
            raise UnreachableError(
                f"lost the connection to {self._address} before all data was read: {error.reason}", self._hint
            ) from error
        if isinstance(error, ReplyError):
            raise refused(self._address, "to send a snapshot", error) from error
        if isinstance(error, RdbError):
            raise CtlError(f"the snapshot of {self._address} cannot be read: {error}") from error
