"""Checks who answers at an address, before anything but the login is sent there.

An address that one server gives for another may lead ctl elsewhere: ctl is behind a tunnel, or the address
has been reused. So such an address carries what the server said about it (`Address.expected`), and every
connection to it is checked against that. An address that the operator gave carries nothing.

| learned from | the server there must | if the user may not ask |
|---|---|---|
| CLUSTER NODES or SLOTS, nodes.conf | have that node ID | refused |
| MOVED or ASK | list a node that the sender lists | refused, unless the sender lists none either |
| a sentinel, for its peer | have that sentinel ID | refused |
| a sentinel, for a server | have that run ID, or one of the sentinels as a client | accepted without INFO |
| a primary, for its replica | have its replication ID | refused |
"""

import re
from collections.abc import Awaitable, Callable, Sequence
from contextlib import aclosing
from typing import Protocol
from weakref import WeakKeyDictionary

from ctl.snapshot import OTHER_NODE, Address, Expected, other_node, parse_info
from node.resp.client import ConnectError, Reply, ReplyError

_NOT_NOW = ("BUSY", "LOADING", "NOAUTH")
_HARMLESS = re.compile(r"(AUTH|HELLO|INFO|PING|(SCRIPT|FUNCTION) KILL|FUNCTION STATS)\b", re.IGNORECASE).match
_NODE_ID = re.compile(r"\b[0-9a-f]{40}\b")

Arguments = Sequence[str | int | bytes]


class Peer(Protocol):
    """A connection that has logged in."""

    async def pipeline(self, commands: Sequence[Arguments]) -> list[Reply]: ...

    async def aclose(self) -> None: ...


class IdentityError(ConnectError):
    """Another server answers than the expected one, or it does not say who it is."""

    def permits(self, command: Arguments) -> bool:
        """Whether to send `command` anyway. A server that runs a script, loads its data or awaits a login
        cannot identify itself, but must get the commands that deal with that. None of them changes data.
        """
        words = (each.decode(errors="replace") if isinstance(each, bytes) else each for each in command[:2])
        return self.reason.startswith(_NOT_NOW) and bool(_HARMLESS(" ".join(map(str, words))))


class IdentityCheck:
    """Checks the connections to one cluster. `connect` opens another one, to the sender of a redirection."""

    def __init__(self, connect: Callable[[Address], Awaitable[Peer]]) -> None:
        self._connect = connect
        self._members: set[str] = set()
        self._passed: WeakKeyDictionary[Peer, set[Expected]] = WeakKeyDictionary()

    def is_due(self, peer: Peer, address: Address) -> bool:
        return address.expected is not None and address.expected not in self._passed.get(peer, ())

    async def require(self, peer: Peer, address: Address) -> None:
        """Raises IdentityError unless `peer` is the server that `address` expects; also LinkError."""
        if (expected := address.expected) is None or not self.is_due(peer, address):
            return
        try:
            mismatch = await self._mismatch(peer, expected)
        except ReplyError as error:
            raise IdentityError(str(address), error.text) from error
        if mismatch:
            raise IdentityError(str(address), mismatch)
        self._passed.setdefault(peer, set()).add(expected)

    async def _mismatch(self, peer: Peer, expected: Expected) -> str:
        """Names who answers and who should; empty if they are the same. Raises ReplyError."""
        match expected.kind:
            case "node":
                return _unless_among(expected, [await _node_id(peer)])
            case "sentinel":
                return _unless_among(expected, [await _ask(peer, "SENTINEL", "MYID")])
            case "replica":
                info = parse_info(await _ask(peer, "INFO", "replication"))
                return _unless_among(expected, [info.get(f"master_replid{each}", "") for each in ("", "2")])
            case "watched":
                return await _unless_watched(peer, expected)
            case "redirected":
                assert expected.sender is not None
                return await self._unless_member(peer, expected.sender)

    async def _unless_member(self, peer: Peer, sender: Address) -> str:
        theirs = await _listed_ids(peer)
        if not self._members.isdisjoint(theirs):
            return ""
        async with aclosing(await self._connect(sender)) as other:
            ours = await _listed_ids(other)
        self._members |= ours
        if ours and ours.isdisjoint(theirs):
            found = await _ask_if_allowed(peer, "CLUSTER", "MYID") or "unnamed"
            return f"{OTHER_NODE}: {found[:8]} instead of a node that {sender} knows"
        return ""


def _unless_among(expected: Expected, found: Sequence[str]) -> str:
    return "" if expected.id in found else other_node(found[0], expected.id)


async def _unless_watched(peer: Peer, expected: Expected) -> str:
    """Describes a run ID mismatch, unless the sentinels are its clients: they notice a restart late."""
    if (info := await _ask_if_allowed(peer, "INFO", "server")) is None:
        return ""
    if mismatch := _unless_among(expected, [parse_info(info).get("run_id", "")]):
        clients = await _ask_if_allowed(peer, "CLIENT", "LIST") or ""
        if not any(f" name=sentinel-{each[:8]}-" in clients for each in expected.sentinels):
            return f"{mismatch}, and none of the sentinels is seen among its clients"
    return ""


async def _node_id(peer: Peer) -> str:
    """The node's ID, from CLUSTER MYID or, if that is denied, CLUSTER NODES. Raises ReplyError."""
    if (node_id := await _ask_if_allowed(peer, "CLUSTER", "MYID")) is not None:
        return node_id
    lines = (await _ask(peer, "CLUSTER", "NODES")).splitlines()
    return next((line.partition(" ")[0] for line in lines if " myself," in line), "")


async def _listed_ids(peer: Peer) -> set[str]:
    """The IDs of the nodes that it knows; none if the user may not ask. Raises ReplyError."""
    for listing in ("NODES", "SLOTS", "SHARDS"):
        if (text := await _ask_if_allowed(peer, "CLUSTER", listing)) is not None:
            return set(_NODE_ID.findall(text))
    return set()


async def _ask(peer: Peer, *command: str) -> str:
    [reply] = await peer.pipeline([command])
    if isinstance(reply, ReplyError):
        raise reply
    return reply.decode(errors="replace") if isinstance(reply, bytes) else repr(reply)


async def _ask_if_allowed(peer: Peer, *command: str) -> str | None:
    """The command's reply, or None if the user may not run it or the server has renamed it."""
    try:
        return await _ask(peer, *command)
    except ReplyError as error:
        if error.code == "NOPERM" or error.text.lower().startswith("err unknown"):
            return None
        raise
