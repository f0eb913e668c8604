"""Copies the other nodes' subscriber counts, for the scripts of proxy clients that use the result of PUBLISH.

A script cannot wait for receipts (receipts.pyx). So its request waits beforehand, for a *round* that begins
after it has arrived: this node sends each peer the version of its copy, and the peer answers with its table
if that has changed. The requests that arrive during a round share the next one.

A peer that lets a round time out is *silent* until it answers. Meanwhile the count is unknown.
"""

from __future__ import annotations

import struct
from functools import partial
from typing import NamedTuple

from gossip.member import Member
from gossip.messages import SUBSCRIBER_NOTES
from node.base.errors import CommandError
from node.client.blocks import POSTPONED, Block
from node.client.client import Client
from node.client.modes import Kind
from node.cluster.script_exchange import FETCH_TIMEOUT_MS, RESEND_MS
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
    b"Restore that node or upgrade it to Shoal 0.9, or make the call a statement that ignores the result."
)

_Process = tuple[str, int | None]  # a node's ID and run


class _Table(NamedTuple):
    version: int
    channels: dict[bytes, int]
    patterns: dict[bytes, int]


class SubscriberCounts:
    """Keeps copies of the other nodes' subscriber counts."""

    def __init__(
        self, context: NodeContext, *, scripting: Scripting, channels: Channels, cluster: Cluster
    ) -> None:
        self._counted = scripting.counted
        self._counts_at_exec = scripting.counts_at_exec
        self._channels = channels
        self._cluster = cluster
        self._clients = context.clients
        self._timers = context.timers
        self._log = context.log
        self._tables: dict[_Process, _Table] = {}
        self._round = 0
        self._awaited: set[_Process] = set()
        self._silent: set[_Process] = set()
        self._waiting: dict[Client, int] = {}  # with the round that each needs
        self._is_ticking = False

    # Requests

    def refresh(self, client: Client) -> Block | None:
        """Returns a Block if the client's request must wait until the copies are current."""
        if client in self._counted and self._clients.clock.steady_ms - self._counted[client][1] < AGE_MS_MAX:
            return None
        if not self._waiting:
            self._timers.after(0, self._advance)
        self._waiting[client] = self._round + 1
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

    def _advance(self) -> None:
        """Resumes the clients whose round is complete, and begins the next one for the rest."""
        while self._waiting and not self._awaited:
            for client in [client for client, needed in self._waiting.items() if needed <= self._round]:
                self._counted[client] = client.total_commands, self._clients.clock.steady_ms
                self._clients.end_block(client)
                client.resume()
            if self._waiting:
                self._round += 1
                peers = self._update_peers()
                self._awaited = peers.keys() - self._silent
                self._ask(peers, self._awaited)
                if not self._is_ticking:
                    self._tick_later(0)

    def _tick_later(self, waited_ms: int) -> None:
        self._is_ticking = True
        self._timers.after(RESEND_MS, partial(self._tick, self._round, waited_ms + RESEND_MS))

    def _tick(self, number: int, waited_ms: int) -> None:
        peers, self._is_ticking = self._update_peers(), False
        if number != self._round:
            waited_ms = 0
        elif waited_ms < FETCH_TIMEOUT_MS:
            self._ask(peers, self._awaited)
        else:
            self._silent |= self._awaited
            self._awaited.clear()
        if self._awaited:
            self._tick_later(waited_ms)
        self._advance()

    def every_second(self) -> None:
        for client in [each for each in (*self._counted, *self._counts_at_exec) if not each.is_connected]:
            self._counted.pop(client, None)
            self._counts_at_exec.discard(client)
        if self._silent:
            self._ask(self._update_peers(), self._silent)

    # The bus

    def _update_peers(self) -> dict[_Process, Member]:
        """Returns the nodes that messages reach, and forgets all others."""
        peers = {
            (each.node_id, each.run): each
            for each in self._cluster.core.state.others()
            if each.link and each.link.is_open and not each.unreachable
        }
        self._tables = {process: table for process, table in self._tables.items() if process in peers}
        awaited_ids = {node_id for node_id, _ in self._awaited}  # a new link has no run at first
        self._awaited = {process for process in peers if process[0] in awaited_ids}
        self._silent.intersection_update(peers)
        return peers

    def _ask(self, peers: dict[_Process, Member], processes: set[_Process]) -> None:
        for process in processes:
            if peers[process].run:  # Redis and Valkey have none
                version = self._tables[process].version if process in self._tables else 0
                self._send(peers[process], _HEAD.pack(False, self._round, version))

    def _send(self, peer: Member, payload: bytes) -> None:
        self._cluster.order(lambda core, now_ms: core.send_note([peer], payload, now_ms, SUBSCRIBER_NOTES))

    def received(self, sender: str, payload: bytes) -> None:
        """Queues a message from another node.

        The bus is also read in the middle of a long script, where the copies must not change.
        """
        self._timers.after(0, partial(self._handle, sender, payload))

    def _handle(self, sender: str, payload: bytes) -> None:
        if (peer := self._cluster.core.state.members.get(sender)) is None:
            return
        try:
            is_answer, number, version = _HEAD.unpack_from(payload)
            table = _decode(version, payload)
        except struct.error as wrong:
            self._log.warning(f"Ignoring subscriber counts from node {sender}: {wrong}")
            return
        if is_answer:
            self._answered((sender, peer.run), number, table)
        elif version == subscriptions_version():
            self._send(peer, _HEAD.pack(True, number, 0))
        else:
            self._send(peer, _HEAD.pack(True, number, subscriptions_version()) + _encode(self._channels))

    def _answered(self, process: _Process, number: int, table: _Table) -> None:
        if table.version:
            self._tables[process] = table
        if process in self._tables:
            self._silent.discard(process)
            if number == self._round:
                self._awaited.discard(process)
                self._advance()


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
