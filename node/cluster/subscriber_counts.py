"""Copies the other nodes' subscriber counts, for the scripts of proxy clients that use the result of PUBLISH.

A script cannot wait for receipts (receipts.pyx). So its request waits beforehand, for a *round* that begins
after it has arrived: this node sends each peer the version of its copy, and the peer answers with its table
if that has changed. The requests that arrive during a round share the next one.

A peer that lets a round time out is *silent* until it answers. Meanwhile the count is unknown.
"""

import struct
from collections.abc import Sequence
from functools import partial
from typing import NamedTuple

from gossip.member import Member
from node.base.errors import CommandError
from node.client.blocks import POSTPONED, Block
from node.client.client import Client
from node.client.modes import Kind
from node.cluster.notes import Notes, Round
from node.cluster.service import Cluster
from node.context import NodeContext
from node.dispatch.channels import Channels, subscriptions_version
from node.engine.core.glob import glob_matches
from node.scripting.service import Scripting

AGE_MS_MAX = 1000  # a request that has since waited longer for something else needs another round
_HEAD = struct.Struct("!?QQ")  # whether it is an answer, the round, and the table's version (0: no table)
_ENTRY = struct.Struct("!?II")  # whether it is a pattern, its subscribers, and the length of its name
_UNFORESEEN = (
    b"ERR A script on a proxy port cannot count the subscribers for a PUBLISH whose name it computes. "
    b"Write redis.call('PUBLISH', ...), or pass the name as an argument."
)
_UNKNOWN = (
    b"ERR The script may use the result of PUBLISH, but node %b has not reported its subscribers. "
    b"Restore that node, or make the call a statement that ignores the result."
)

_Process = tuple[str, int | None]  # a node's ID and run


class _Table(NamedTuple):
    version: int
    channels: dict[bytes, int]
    patterns: dict[bytes, int]


class SubscriberCounts:
    """Keeps copies of the other nodes' subscriber counts."""

    def __init__(
        self,
        context: NodeContext,
        *,
        scripting: Scripting,
        channels: Channels,
        cluster: Cluster,
        notes: Notes,
    ) -> None:
        self._counted = scripting.counted
        self._counts_at_exec = scripting.counts_at_exec
        self._channels = channels
        self._cluster = cluster
        self._notes = notes
        self._clients = context.clients
        self._timers = context.timers
        self._log = context.log
        self._tables: dict[_Process, _Table] = {}
        self._number = 0  # of the latest round
        self._round: Round | None = None
        self._silent: set[_Process] = set()
        self._waiting: dict[Client, int] = {}  # with the round that each needs
        notes.on_note.append(self._received)

    # Requests

    def refresh(self, client: Client) -> Block | None:
        """Returns a Block if the client's request must wait until the copies are current."""
        if client in self._counted and self._clients.clock.steady_ms - self._counted[client][1] < AGE_MS_MAX:
            return None
        if not self._waiting:
            self._timers.after(0, self._advance)
        self._waiting[client] = self._number + 1
        cancel = partial(self._waiting.__delitem__, client)
        return Block(POSTPONED, None, lambda: b"", cancel, retry=True, may_time_out=False)

    def count(self, client: Client, channel: bytes) -> int:
        """How many subscribers on other nodes get a message of the client's script. Raises CommandError."""
        if client not in self._counted:
            raise CommandError(_UNFORESEEN)
        for node_id, _ in self._silent:
            raise CommandError(_UNKNOWN % node_id.encode())
        return sum(
            table.channels.get(channel, 0)
            + sum(count for pattern, count in table.patterns.items() if glob_matches(pattern, channel))
            for table in self._tables.values()
        )

    # Rounds

    def _advance(self, silent: Sequence[Member] = ()) -> None:
        """Resumes the clients whose round is complete, and begins the next one for the rest."""
        self._silent.update(map(_process_of, silent))
        while self._waiting and not (self._round and self._round.awaited):
            for client in [client for client, needed in self._waiting.items() if needed <= self._number]:
                self._counted[client] = client.total_commands, self._clients.clock.steady_ms
                self._clients.end_block(client)
                client.resume()
            if self._waiting:
                self._number += 1
                self._round = self._notes.round(self._peers, self._ask, self._advance)

    def every_second(self) -> None:
        for client in [each for each in (*self._counted, *self._counts_at_exec) if not each.is_connected]:
            self._counted.pop(client, None)
            self._counts_at_exec.discard(client)
        if self._silent:
            self._ask(self._peers(are_silent=True))

    # The bus

    def _peers(self, *, are_silent: bool = False) -> list[Member]:
        """Returns the nodes that messages reach, and forgets all others."""
        peers = {
            _process_of(each): each
            for each in self._cluster.core.state.others()
            if each.link and each.link.is_open and not each.unreachable
        }
        self._tables = {process: table for process, table in self._tables.items() if process in peers}
        self._silent.intersection_update(peers)
        return [each for process, each in peers.items() if (process in self._silent) == are_silent]

    def _ask(self, peers: list[Member]) -> None:
        for peer in peers:
            if peer.run:  # Redis and Valkey have none
                table = self._tables.get(_process_of(peer))
                self._notes.send([peer], _HEAD.pack(False, self._number, table.version if table else 0))

    def _received(self, peer: Member, payload: bytes) -> None:
        try:
            is_answer, number, version = _HEAD.unpack_from(payload)
            table = _decode(version, payload)
        except struct.error as wrong:
            self._log.warning(f"Ignoring subscriber counts from node {peer.node_id}: {wrong}")
            return
        if is_answer:
            self._answered(_process_of(peer), number, table)
        elif version == subscriptions_version():
            self._notes.send([peer], _HEAD.pack(True, number, 0))
        else:
            head = _HEAD.pack(True, number, subscriptions_version())
            self._notes.send([peer], head + _encode(self._channels))

    def _answered(self, process: _Process, number: int, table: _Table) -> None:
        if table.version:
            self._tables[process] = table
        if process in self._tables:
            self._silent.discard(process)
            if self._round is not None and number == self._number:
                self._round.answered(process[0])


def _process_of(member: Member) -> _Process:
    return member.node_id, member.run


def _encode(channels: Channels) -> bytes:
    return b"".join(
        _ENTRY.pack(is_pattern, count, len(name)) + name
        for is_pattern, kind in enumerate((Kind.CHANNEL, Kind.PATTERN))
        for name, count in channels.audiences(kind)
    )


def _decode(version: int, payload: bytes) -> _Table:
    """Decodes a node's subscriber counts. Raises struct.error."""
    table, end = _Table(version, {}, {}), _HEAD.size
    while end < len(payload):
        is_pattern, count, length = _ENTRY.unpack_from(payload, end)
        end += _ENTRY.size + length
        (table.patterns if is_pattern else table.channels)[payload[end - length : end]] = count
    return table
