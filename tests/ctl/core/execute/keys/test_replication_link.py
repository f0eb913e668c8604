"""How a node may answer ctl as a replica, and how it may break off."""

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress

import pytest
import trio

from ctl.core.execute.connect.fleet import Credentials, Fleet
from ctl.core.execute.keys.replication_link import ReplicationLink, SyncRefusedError, open_link
from ctl.snapshot import Address, parse_info
from node.resp.client import ConnectionLost, TimedOut
from programs import program
from shoal.testing import Node
from waiting import wait_until

MARK = b"m" * 40
ANSWER = b"\n\n+FULLRESYNC " + b"i" * 40 + b" 77\r\n"


@asynccontextmanager
async def node(
    *pieces: bytes, stays: bool = True, dies: bool = False
) -> AsyncIterator[tuple[Address, list[bytes]]]:
    """Answers REPLCONF with OK, and PSYNC with `pieces`, each a packet. Then it is silent, or ends the link,
    or dies.
    """
    heard: list[bytes] = []
    listening = trio.CancelScope()

    async def serve(stream: trio.SocketStream) -> None:
        async for data in stream:
            heard.append(bytes(data))
            if b"PSYNC" not in data:
                await stream.send_all(b"+OK\r\n")
                continue
            for piece in pieces:
                await stream.send_all(piece)
                for _ in range(3):
                    await trio.lowlevel.checkpoint()
            if dies:
                listening.cancel()
            if not stays:
                await stream.aclose()
                return

    async def serve_until_reset(stream: trio.SocketStream) -> None:
        with suppress(trio.BrokenResourceError):  # ctl has left with a reply unread
            await serve(stream)

    async with trio.open_nursery() as nursery:
        listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
        port = listeners[0].socket.getsockname()[1]

        async def listen() -> None:
            with listening:
                await trio.serve_listeners(serve_until_reset, listeners, handler_nursery=nursery)

        nursery.start_soon(listen)
        yield Address("127.0.0.1", port), heard
        nursery.cancel_scope.cancel()


async def read_snapshot(address: Address, timeout_s: float = 5.0) -> tuple[bytes, ReplicationLink]:
    async with Fleet(Credentials()) as fleet:
        link = await open_link(fleet, address, timeout_s=timeout_s)
        try:
            await link.begin()
            return b"".join([piece async for piece in link.snapshot()]), link
        finally:
            await link.aclose()


@pytest.mark.parametrize(
    "pieces",
    [
        [b"$6\r\nabcdef"],
        [b"\n", b"\n$6\r\nab", b"cdef"],
        [b"$EOF:" + MARK + b"\r\nabcdef" + MARK],
        [b"$EOF:" + MARK + b"\r\nabc", b"def" + MARK[:7], MARK[7:]],
        [b"\n$EOF:" + MARK + b"\r\n", *(b"%c" % byte for byte in b"abcdef" + MARK)],
    ],
)
async def test_both_forms_of_a_snapshot_are_read(pieces: Sequence[bytes]) -> None:
    async with node(ANSWER, *pieces) as (address, heard):
        data, link = await read_snapshot(address)
    assert data == b"abcdef"
    assert (link.position.replication_id, link.position.offset) == ("i" * 40, 77)
    assert any(b"rdb-only" in args for args in heard)


async def test_a_premature_end_of_stream_is_an_error() -> None:
    """A node that still answers has given up what it began, and knows why."""
    for pieces in ([b"$6\r\nabc"], [b"$EOF:" + MARK + b"\r\nabcdef" + MARK[:39]], []):
        async with node(ANSWER, *pieces, stays=False, dies=True) as (address, _):
            with pytest.raises(ConnectionLost):
                await read_snapshot(address)
        async with node(ANSWER, *pieces, stays=False) as (address, _):
            with pytest.raises(SyncRefusedError, match="it aborted the transfer; its log says why"):
                await read_snapshot(address)


async def test_a_timeout_is_an_error() -> None:
    async with node(ANSWER, b"$6\r\nabc") as (address, _):
        with pytest.raises(TimedOut, match="sent nothing"):
            await read_snapshot(address, timeout_s=0.1)


@pytest.mark.parametrize(
    ("answer", "passing"),
    [
        (b"-NOMASTERLINK Can't SYNC while not connected with my master\r\n", True),
        (b"-ERR unknown command\r\n", False),
        (b"+CONTINUE\r\n", False),
    ],
)
async def test_a_refusal_is_reported(answer: bytes, passing: bool) -> None:
    async with node(answer) as (address, _):
        with pytest.raises(SyncRefusedError) as caught:
            await read_snapshot(address)
    assert caught.value.passing == passing


async def test_a_snapshot_that_began_before_the_last_write_is_not_shared() -> None:
    """Redis ends the first snapshot once no link waits for it."""

    def number(name: str) -> int:
        return int(parse_info(server.call("INFO").decode())[name])

    async def leave() -> None:
        await trio.to_thread.run_sync(wait_until, lambda: number("sync_full") > 1)
        await earlier.aclose()

    config = {"repl-diskless-sync": "no", "save": "", "rdb-key-save-delay": 600_000_000}
    with Node(server=program("redis-server"), config=config) as server:
        server.call("SET", "old", 1)
        address = Address.parse(server.address)
        async with Fleet(Credentials()) as fleet, trio.open_nursery() as nursery:
            earlier = await open_link(fleet, address, timeout_s=60)
            server.call("SET", "new", 1)
            written = number("master_repl_offset")
            nursery.start_soon(leave)
            link = await open_link(fleet, address, timeout_s=60)
            await link.aclose()
    assert link.position.offset >= written > earlier.position.offset
