"""SCRIPT and FUNCTION on a proxy port. `node.cluster.script_exchange` spreads the scripts of EVAL."""

from functools import partial

import trio

from node.base.eager import in_trio
from node.base.errors import CommandError
from node.proxy.commands.sweep import change_every_shard
from node.proxy.peers.retries import SlotRequest
from node.proxy.sessions.gathering import ClusterClient, Gather, PartFailedError
from node.proxy.sessions.handlers import gathers, serves
from node.proxy.sessions.session import Plan, Session
from node.registry.command import Command
from node.resp.encode import OK, command, error

SLOTLESS_TIMEOUT_S = 2.0
_NOT_FOUND = b"-ERR Library not found\r\n"
_PARTLY_LOADED = b"-UNCONFIRMED Not every shard has loaded the library. Repeat the request with REPLACE: "


async def _tell_slotless(cluster: ClusterClient, argv: list[bytes], *, with_replicas: bool) -> list[bytes]:
    """Sends a request to the nodes that may get slots later. Returns the replies that come in time."""
    others = cluster.topology.others(with_replicas=with_replicas)
    return await cluster.sender.try_all(cluster.pool, others, command(argv), SLOTLESS_TIMEOUT_S)


@serves(b"SCRIPT|LOAD")
def _load(session: Session, cmd: Command, argv: list[bytes]) -> Plan:
    """Clients load their scripts again on each connection. A Shoal node that has lost one fetches it."""
    script, members = session.server.scripts.by_text.get(argv[2]), session.server.state.members.values()
    if script is not None and script.is_kept and script.is_shared and all(each.run != 0 for each in members):
        return None, True
    return partial(session.gather, _load_script, cmd, argv), False


async def _load_script(cluster: ClusterClient, argv: list[bytes]) -> bytes:
    """A script more changes no transaction's outcome, so this needs no fences."""
    replies = await cluster.ask_shards(argv)
    await _tell_slotless(cluster, argv, with_replicas=True)
    return replies[0]


@gathers(b"SCRIPT|FLUSH", b"FUNCTION|FLUSH")
async def _everywhere(cluster: ClusterClient, argv: list[bytes]) -> bytes:
    replies = await change_every_shard(cluster, argv)
    await _tell_slotless(cluster, argv, with_replicas=not cluster.is_write)
    return replies[0]


@serves(b"SCRIPT|EXISTS")
def _exists(session: Session, cmd: Command, argv: list[bytes]) -> Plan:
    """A Shoal node fetches a script that any other has. So among them, this node answers for all."""
    if all(each.run != 0 for each in session.server.state.slot_owners()):
        return None, True
    return partial(session.gather, ClusterClient.least_of_shards, cmd, argv), False


gathers(b"SCRIPT|SHOW", b"FUNCTION|LIST", b"FUNCTION|DUMP")(ClusterClient.ask_first_shard)


@gathers(b"FUNCTION|LOAD")
async def _load_library(cluster: ClusterClient, argv: list[bytes]) -> bytes:
    return await _add_libraries(cluster, argv, [*argv[:2], b"REPLACE", argv[-1]])


@gathers(b"FUNCTION|RESTORE")
async def _restore_libraries(cluster: ClusterClient, argv: list[bytes]) -> bytes:
    is_flush = argv[-1].upper() == b"FLUSH"
    return await _add_libraries(cluster, argv, argv if is_flush else [*argv[:3], b"REPLACE"])


async def _add_libraries(cluster: ClusterClient, argv: list[bytes], replacing: list[bytes]) -> bytes:
    """Adds function libraries on all shards.

    One shard decides whether the request succeeds, so that of two clients only one adds a library.
    """
    reply = await cluster.ask_first_shard(argv)
    try:
        await change_every_shard(cluster, replacing)
    except PartFailedError as failed:
        return _PARTLY_LOADED + failed.reply[1:]
    await _tell_slotless(cluster, replacing, with_replicas=False)
    return reply


@gathers(b"FUNCTION|DELETE")
async def _delete_library(cluster: ClusterClient, argv: list[bytes]) -> bytes:
    replies = await change_every_shard(cluster, argv, harmless=_NOT_FOUND)
    await _tell_slotless(cluster, argv, with_replicas=False)
    return OK if OK in replies else _NOT_FOUND


# Commands about the running script


async def _kill(cluster: ClusterClient, argv: list[bytes]) -> bytes:
    replies: list[bytes] = []

    async def kill_at(slot_request: SlotRequest) -> None:
        replies.append((await cluster.sender.deliver(cluster.pool, slot_request)).reply)
        if OK in replies:
            nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        for slot in cluster.topology.shard_slots() or [0]:
            nursery.start_soon(kill_at, SlotRequest(slot, command(argv)))
        replies.extend(await _tell_slotless(cluster, argv, with_replicas=True))
    return OK if OK in replies else min(replies, key=lambda reply: reply.startswith(b"-NOTBUSY"))


async def _stats(cluster: ClusterClient, argv: list[bytes]) -> bytes:
    """The reply of a shard that runs a function, if any does."""
    return max(await cluster.ask_shards(argv), key=len)


def _despite_busy_node(gather: Gather, session: Session, cmd: Command, argv: list[bytes]) -> Plan:
    """Plans a command that must work while a script is running.

    No task runs during a script. So if this node is or becomes busy, it answers for itself.
    """
    if session.server.runs.is_busy:
        return None, True
    scope, on_busy = trio.CancelScope(), session.server.runs.on_busy

    def answer_here() -> None:
        scope.cancel()
        try:
            reply = cmd.run(session.client, argv)
        except CommandError as refused:
            reply = error(refused.text)
        session.place.fill(reply)

    async def ask_others() -> bytes:
        try:
            await in_trio()
            with scope:
                await trio.lowlevel.checkpoint_if_cancelled()
                return await session.gather(gather, cmd, argv)
            return b""
        finally:
            on_busy.discard(answer_here)

    on_busy.add(answer_here)
    return ask_others, False


serves(b"SCRIPT|KILL", b"FUNCTION|KILL")(partial(_despite_busy_node, _kill))
serves(b"FUNCTION|STATS")(partial(_despite_busy_node, _stats))
