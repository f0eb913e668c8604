"""A replica played by hand, and a primary played by hand."""

import socket
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from typing import Any

import pytest
import trio
import trio.testing

from contexts import make_context
from fake_servers import read_exactly
from full_syncs import finish_syncs, syncs_finished
from gossip.slots import key_slot
from node.app.node import Node
from node.client.client import Client
from node.dataset.changes import Changes
from node.dataset.database import Database, Policy
from node.formats.rdb.file import Key, RdbReader
from node.persistence.snapshot import Snapshots
from node.replication import follower
from node.resp.encode import command
from node.resp.stream import BufferedStream, ConnectError
from rdb_files import rdb_of

REPLID = b"c" * 40
Synced = tuple[bytes, int, dict[tuple[int, bytes], Any], bytes]


class HandReplica:
    """A replica, played by a local client. `take` returns what has arrived besides direct replies."""

    def __init__(self, client: Any, port: int = 7001) -> None:
        self.node: Node = client.node
        self.server_side: Client = client.server_side
        self.server_side.address, self.server_side.local_address = b"10.0.0.7:4242", b"10.0.0.1:7000"
        self.transport = client.transport
        self.feed = client.feed
        self.port = port

    def say(self, *args: bytes | str | int) -> bytes:
        """A request's direct reply. What a replica gets after its handshake is left for `take`."""
        answer: bytes = self.feed(command([a if isinstance(a, bytes) else str(a).encode() for a in args]))
        if not self.server_side.is_replica:
            return answer
        self.transport.sent += answer
        return b""

    def greet(self) -> None:
        assert self.say("REPLCONF", "listening-port", self.port) == b"+OK\r\n"
        assert self.say("REPLCONF", "capa", "eof", "capa", "psync2") == b"+OK\r\n"

    def take(self) -> bytes:
        taken, self.transport.sent = self.transport.sent, b""
        return taken

    def ask_for_snapshot(self) -> None:
        self.greet()
        assert self.say("PSYNC", "?", -1) == b""

    def full_sync(self) -> Synced:
        """PSYNC ? -1 of a small data set: id, offset, (database, key) → value, the stream so far."""
        self.ask_for_snapshot()
        finish_syncs(self.node)
        return self.take_snapshot()

    async def synced(self) -> Synced:
        """Like `full_sync`, while the node's tasks are running."""
        self.ask_for_snapshot()
        await syncs_finished(self.node)
        return self.take_snapshot()

    def take_snapshot(self) -> Synced:
        line, _, rest = self.take().lstrip(b"\n").partition(b"\r\n")
        arg, replid, offset = line.split(b" ")
        assert arg == b"+FULLRESYNC"
        head, _, rest = rest.lstrip(b"\n").partition(b"\r\n")
        assert head[:1] == b"$"
        length = int(head[1:])
        reader = RdbReader()
        items = [*reader.feed(rest[:length]), *reader.close()]
        keys = {(item.db, item.key): item.value for item in items if type(item) is Key}
        return replid, int(offset), keys, rest[length:]


@pytest.fixture
def new_replica(new_client: Callable[[], Any]) -> Callable[[], HandReplica]:
    ports = iter(range(7001, 7100))
    return lambda: HandReplica(new_client(), next(ports))


@pytest.fixture
def replica(new_replica: Callable[[], HandReplica]) -> HandReplica:
    return new_replica()


# A primary played by hand


class HandPrimary:
    """The other end of every connection the node makes; each is accepted, or refused while `is_down`."""

    def __init__(self, sockets: ExitStack) -> None:
        self._sockets = sockets
        self.is_down = False
        self.attempts: list[float] = []
        self._send, self._accepted = trio.open_memory_channel[trio.SocketStream](100)

    async def connect(self, host: str, port: int, **_: object) -> BufferedStream:
        self.attempts.append(trio.current_time())
        await trio.lowlevel.checkpoint()
        if self.is_down:
            raise ConnectError(f"{host}:{port}", "connection refused")
        pair = map(self._sockets.enter_context, socket.socketpair())
        ours, theirs = (trio.SocketStream(trio.socket.from_stdlib_socket(each)) for each in pair)
        self._send.send_nowait(ours)
        return BufferedStream(theirs, f"{host}:{port}")

    async def accept(self) -> Conversation:
        return Conversation(await self._accepted.receive())


class Conversation:
    """One connection, from the primary's side."""

    def __init__(self, stream: trio.SocketStream) -> None:
        self._raw = stream
        self.stream = BufferedStream(stream, "replica")

    async def request(self) -> list[bytes]:
        """The next request of the replica."""
        count = int((await self.stream.read_line())[1:])
        args = []
        for _ in range(count):
            length = int((await self.stream.read_line())[1:])
            args.append(await read_exactly(self.stream, length))
            await self.stream.read_line()
        return args

    async def say(self, data: bytes) -> None:
        await self.stream.send(data)

    async def close(self) -> None:
        await self._raw.aclose()

    async def greet(self) -> list[bytes]:
        """Plays the greeting; returns the PSYNC request."""
        assert await self.request() == [b"PING"]
        await self.say(b"+PONG\r\n")
        while (request := await self.request())[0] == b"REPLCONF":
            await self.say(b"+OK\r\n")
        return request

    async def full_sync(self, snapshot: bytes, offset: int = 1000) -> None:
        await self.greet()
        await self.say(b"+FULLRESYNC %b %d\r\n$%d\r\n" % (REPLID, offset, len(snapshot)))
        await self.say(snapshot)
        assert await self.acknowledged() == offset

    async def acknowledged(self) -> int:
        arg, ack, offset = await self.request()
        assert (arg, ack) == (b"REPLCONF", b"ACK")
        return int(offset)


def snapshot_of(*databases: dict[bytes, Any], expire_at_ms: dict[bytes, int] | None = None) -> bytes:
    made = []
    for index, content in enumerate(databases):
        database = Database(index, Changes(), Policy())
        for key, value in content.items():
            database.put(key, key_slot(key), value)
        for key, at_ms in (expire_at_ms or {}).items():
            if key in content:
                database.set_expiry(key, at_ms)
        made.append(database)
    return rdb_of(Snapshots(make_context(databases=made), functions=list, usage=lambda: None))


def stored(node: Node, index: int = 0) -> dict[bytes, Any]:
    return {
        key: value
        for partition in node.databases[index].slots
        if partition
        for key, value in partition.items()
    }


@pytest.fixture(name="snapshot_of")
def _snapshot_of() -> Callable[..., bytes]:
    """Databases as keys and values → the file a primary would send."""
    return snapshot_of


@pytest.fixture(name="stored")
def _stored() -> Callable[..., dict[bytes, Any]]:
    """A node, and the number of a database → what is in it."""
    return stored


@pytest.fixture
def sockets() -> Iterator[ExitStack]:
    with ExitStack() as stack:
        yield stack


@pytest.fixture
async def primary(
    node: Node, monkeypatch: pytest.MonkeyPatch, nursery: trio.Nursery, sockets: ExitStack
) -> HandPrimary:
    hand = HandPrimary(sockets)
    monkeypatch.setattr(follower, "connect", hand.connect)
    nursery.start_soon(node.loop.run)
    nursery.start_soon(node.replication.run)
    nursery.start_soon(node.snapshots.run)
    nursery.start_soon(node.cron.run)
    await trio.testing.wait_all_tasks_blocked()
    return hand


@pytest.fixture
async def linked(node: Node, primary: HandPrimary) -> Conversation:
    """A node that has finished a full synchronisation at offset 1000."""
    node.replication.follow("p", 1)
    conversation = await primary.accept()
    await conversation.full_sync(snapshot_of({b"k": b"v"}))
    return conversation
