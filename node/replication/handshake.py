"""The replica's handshake with its primary, up to the reply to PSYNC.

    _MEMBER (only in a cluster: `node.cluster.proofs`)
    PING → +PONG (or an error that asks for a password)
    AUTH [user] password → +OK (unless the nodes have proved themselves)
    REPLCONF listening-port n, ip-address a, capa eof psync2 lease, version v, set-cluster-node-id i → +OK
    each; errors there are not fatal
    CLUSTER MYID → the id of our primary (only in a cluster, and likewise)
    REPLCONF data-position p → +FOLLOW | +TAKEOVER | +KEEP (only with data to defend)
    PSYNC id offset [FAILOVER] → +FULLRESYNC id offset | +CONTINUE [id] | an error

Source: Redis's replication protocol (https://redis.io/docs/management/replication/, PSYNC's and REPLCONF's
pages).
"""

from typing import NamedTuple

import trio

from node.base.integers import parse_integer
from node.observe.log import Log
from node.replication.data_loss import Advice
from node.replication.replicas import REPLICA_VERSION
from node.replication.stream import Stream
from node.resp.encode import command
from node.resp.stream import BufferedStream, TimedOut

LINE_BYTES_MAX = 1024
_UNPRINTABLE = dict.fromkeys((*range(32), 127), "?")
_ASKS_FOR_PASSWORD = (b"-NOAUTH", b"-NOPERM", b"-ERR operation not permitted")
_DISK_ERROR = b"-MISCONF"  # such a primary needs its replicas, to hand over to one


class HandshakeRefused(Exception):  # noqa: N818  the name says what happened
    """The peer refuses us, or is not a primary. `soon` is true if it should be able to serve us shortly."""

    def __init__(self, reason: str, soon: bool = False) -> None:
        super().__init__(reason)
        self.soon = soon


class ReplicaAnnouncement(NamedTuple):
    """What a replica announces about itself. An empty `ip` means the address that the primary sees; `node_id`
    is empty outside a cluster.
    """

    user: bytes
    password: bytes
    port: int
    ip: bytes
    node_id: bytes


class Continue(NamedTuple):
    """The stream continues from our offset, under this id (empty: the old one)."""

    replid: bytes


class FullResync(NamedTuple):
    """A snapshot follows, and then the stream from `offset` + 1 on."""

    replid: bytes
    offset: int


async def greet(
    stream: BufferedStream, introduction: ReplicaAnnouncement, log: Log, timeout_s: float
) -> None:
    """Everything before PSYNC. Raises HandshakeRefused, LinkError."""
    await stream.send(command([b"PING"]))
    reply = await reply_line(stream, timeout_s)
    if not reply.startswith((b"+", _DISK_ERROR, *_ASKS_FOR_PASSWORD)):
        raise HandshakeRefused(f"Error reply to PING from master: '{shown(reply)}'")
    log.notice("Master replied to PING, replication can continue...")
    if introduction.password:
        user = [introduction.user] if introduction.user else []
        await stream.send(command([b"AUTH", *user, introduction.password]))
        reply = await reply_line(stream, timeout_s)
        if not reply.startswith(b"+"):
            raise HandshakeRefused(f"Unable to AUTH to MASTER: {shown(reply)}")
    facts = [
        [b"listening-port", b"%d" % introduction.port],
        [b"capa", b"eof", b"capa", b"psync2", b"capa", b"lease"],
        [b"version", b"%d.%d.%d" % REPLICA_VERSION],
    ]
    if introduction.node_id:
        facts.append([b"set-cluster-node-id", introduction.node_id])
    if introduction.ip:
        facts.insert(1, [b"ip-address", introduction.ip])
    await stream.send(b"".join(command([b"REPLCONF", *fact]) for fact in facts))
    for fact in facts:
        reply = await reply_line(stream, timeout_s)
        if reply.startswith(b"-"):
            log.notice(
                f"(Non critical) Master does not understand REPLCONF {fact[0].decode()}: {shown(reply)}"
            )
        elif not reply.startswith(b"+"):
            raise HandshakeRefused(f"Bad protocol from MASTER, it answered REPLCONF with '{shown(reply)}'")


async def identify(stream: BufferedStream, primary_id: bytes, timeout_s: float) -> None:
    """Checks that the peer is this member: another node may have its address now, and a sync would replace
    our data with that node's. Raises HandshakeRefused, LinkError.

    A peer passes unchecked if `masteruser` may not ask, or the command is renamed.
    """
    await stream.send(command([b"CLUSTER", b"MYID"]))
    reply = await reply_line(stream, timeout_s)
    if reply.startswith(b"$"):
        reply = await reply_line(stream, timeout_s)
    if reply != primary_id and not reply.startswith((b"-NOPERM", b"-NOAUTH", b"-ERR unknown")):
        raise HandshakeRefused(
            f"The node at {stream.peer} is not our primary {shown(primary_id)}: it answers '{shown(reply)}'",
            soon=reply.startswith(b"-"),
        )


async def has_lost_files(stream: BufferedStream, timeout_s: float) -> bool:
    """Whether the primary says so (`node.replication.data_loss`); only Shoal can. Raises LinkError."""
    await stream.send(command([b"REPLCONF", b"LOST", b"FILES"]))
    return await reply_line(stream, timeout_s) == b":1"


async def ask_advice(stream: BufferedStream, position: bytes, timeout_s: float) -> Advice | None:
    """States our position (`node.replication.data_loss`); None unless the primary can compare it.

    Raises HandshakeRefused, LinkError.
    """
    await stream.send(command([b"REPLCONF", b"data-position", position]))
    reply = await reply_line(stream, timeout_s)
    if reply.startswith(b"-LOADING"):
        raise HandshakeRefused("Master is still loading its data", soon=True)
    return next((advice for advice in Advice if advice.value == reply), None)


async def ask(
    stream: BufferedStream, history: Stream | None, log: Log, timeout_s: float, *, failover: bool = False
) -> Continue | FullResync:
    """Sends PSYNC. `history` is our stream, or None to ask for a full sync. With `failover`, the other side
    is asked to become a primary. Raises HandshakeRefused, LinkError.
    """
    if history is None:
        log.notice("Partial resynchronization not possible (no cached master)")
        await stream.send(command([b"PSYNC", b"?", b"-1"]))
    else:
        replid, offset = history.replid, b"%d" % (history.offset + 1)
        log.notice(f"Trying a partial resynchronization (request {replid.decode()}:{offset.decode()}).")
        request = [b"PSYNC", replid, offset]
        await stream.send(command([*request, b"FAILOVER"] if failover else request))
    reply = b""
    while not reply:  # empty lines keep the connection alive while the primary is busy
        reply = await reply_line(stream, timeout_s)
    words = reply.split(b" ")
    if words[0] == b"+FULLRESYNC":
        offset_read = parse_integer(words[2]) if len(words) == 3 else None
        if len(words) != 3 or len(words[1]) != 40 or offset_read is None:
            raise HandshakeRefused("Master replied with wrong +FULLRESYNC syntax.")
        log.notice(f"Full resync from master: {shown(words[1])}:{offset_read}")
        return FullResync(words[1], offset_read)
    if words[0] == b"+CONTINUE":
        if history is None:
            raise HandshakeRefused("Master replied +CONTINUE, but this replica asked for a full sync")
        log.notice("Successful partial resynchronization with master.")
        return Continue(words[1] if len(words) == 2 and len(words[1]) == 40 else b"")
    if words[0] in (b"-NOMASTERLINK", b"-LOADING", b"-MASTERDOWN"):
        raise HandshakeRefused(
            f"Master is currently unable to PSYNC but should be in the future: {shown(reply)}", soon=True
        )
    if reply.startswith(b"-"):
        raise HandshakeRefused(f"Master does not support PSYNC or is in error state (reply: {shown(reply)})")
    raise HandshakeRefused(f"Unexpected reply to PSYNC from master: {shown(reply)}")


async def reply_line(stream: BufferedStream, timeout_s: float) -> bytes:
    """Reads a line from the primary. Raises LinkError."""
    with trio.move_on_after(timeout_s):
        return await stream.read_line(LINE_BYTES_MAX)
    raise TimedOut(stream.peer, f"no answer within {timeout_s:g} s")


def shown(data: bytes) -> str:
    """Formats a peer's bytes for a log line: truncated, and without control characters."""
    return data[:128].decode("ascii", "backslashreplace").translate(_UNPRINTABLE)
