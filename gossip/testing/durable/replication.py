"""Replication over the simulated network, with the same questions to the core as in `node.replication`.

replica                    primary
PSYNC        ──▶
             ◀──           CONTINUE, or FULL and later SNAPSHOT; loading that drops the old data first
             ◀──           STREAM, for each change and each request for an acknowledgement
ACK          ──▶           once the files have it
"""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Literal, NamedTuple

from gossip.testing.cluster import Life
from gossip.testing.durable.storage import Data, DataHost, Machine
from gossip.testing.network import Address, End, Phase

RETRY_MS = 100
ACK_PERIOD_MS = 1_000
TIMEOUT_MS = 4_000
BACKLOG_CHANGES = 30


class _Frame(NamedTuple):
    kind: Literal["PSYNC", "CONTINUE", "FULL", "SNAPSHOT", "STREAM", "ACK"]
    history: int = 0
    data: Data = Data()
    node: str = ""
    mark: int = 0


@dataclass(slots=True)
class _Replica:
    node: str
    machine: Machine
    heard_ms: int
    due_ms: int = 0  # of the last frame queued


class Replication:
    """Both roles of one process. To the network it is a `Process` of its own, on the client port."""

    def __init__(
        self, life: Life, host: DataHost, machines: list[Machine], on_ack: Callable[[], None]
    ) -> None:
        self.machine = life.machine
        self.deliver = life.deliver
        self._life = life
        self._host = host
        self._machines = machines
        self._on_ack = on_ack
        self._network, self._agenda = life.cluster.network, life.cluster.agenda
        self._replicas: dict[End, _Replica] = {}
        self._address: Address | None = None
        self._uplink: End | None = None
        self._offered = 0  # the history of an accepted full sync
        self._buffered = Data()
        self._heard_ms = self._retry_ms = 0
        self._every_second()

    def at(self, due_ms: int, action: Callable[[], None]) -> None:
        """Run the action in this process, at once if it is due."""
        if due_ms <= self._agenda.now_ms:
            self.deliver(action)
        else:
            self._agenda.at(due_ms, partial(self.deliver, action))

    def follow(self, address: Address | None) -> None:
        """Close all links, for a new role or history."""
        for end in filter(None, [self._uplink, *self._replicas]):
            self._close(end)
        self._address, self._retry_ms = address, 0

    def proceed(self) -> None:
        """Connect or disconnect, as the core allows."""
        if self._address is None:
            return
        if not self._life.core.may_follow:
            if self._uplink is not None:
                self._close(self._uplink)
        elif self._uplink is None and self._agenda.now_ms >= self._retry_ms:
            self._uplink, self._heard_ms = self._network.connect(self, 0, self._address), self._agenda.now_ms

    def _every_second(self) -> None:
        silent_ms = self._agenda.now_ms - TIMEOUT_MS
        for end in [end for end, each in self._replicas.items() if each.heard_ms < silent_ms]:
            self._close(end)
        if self._uplink is not None and self._heard_ms < silent_ms:
            self._close(self._uplink)
        self.propagate()
        self.at(self._agenda.now_ms + ACK_PERIOD_MS, self._every_second)

    # links

    def link_opened(self, end: End) -> None:
        self._send(
            end, _Frame("PSYNC", self._host.stream_id, self._host.data, self._life.core.state.me.node_id)
        )

    def link_failed(self, end: End, *, refused: bool) -> None:  # noqa: ARG002
        self.link_closed(end)

    def link_accepted(self, end: End, peer_ip: str) -> None:
        """The replica speaks first."""

    def link_closed(self, end: End) -> None:
        if end is self._uplink:
            self._uplink, self._host.is_linked, self._offered = None, False, 0
            self._retry_ms = self._agenda.now_ms + RETRY_MS
            self.at(self._retry_ms, self.proceed)
        elif replica := self._replicas.pop(end, None):
            del self._host.acks[replica.node]
            self._host.marks.pop(replica.node, None)

    def _close(self, end: End) -> None:
        self._network.close(end)
        self.link_closed(end)

    def _send(self, end: End, frame: _Frame) -> None:
        if end.phase is Phase.OPEN:
            self._network.send(end, frame)

    def received(self, end: End, frame: _Frame) -> None:
        if end is self._uplink:
            self._from_primary(end, frame)
        elif frame.kind == "PSYNC":
            self._start_sync(end, frame)
        elif replica := self._replicas.get(end):
            replica.heard_ms = self._agenda.now_ms
            self._host.acks[replica.node] = max(self._host.acks[replica.node], frame.data.offset)
            if frame.data.offset >= 0:
                self._host.marks[replica.node] = max(self._host.marks.get(replica.node, 0), frame.mark)
            self._on_ack()

    # the primary

    def _start_sync(self, end: End, request: _Frame) -> None:
        host, core, offset = self._host, self._life.core, request.data.offset
        if not (core.state.me.is_primary and core.copies.may_feed and core.state.others()):
            self._close(end)
            return
        for old in [old for old, each in self._replicas.items() if each.node == request.node]:
            self._close(old)
        assert end.peer is not None
        machine = self._machines[end.peer.process.machine]
        self._replicas[end], host.acks[request.node] = (
            _Replica(request.node, machine, self._agenda.now_ms),
            -1,
        )
        shared = dict([host.fork, (host.stream_id, host.data.offset)]).get(request.history, -1)
        if host.data.offset - BACKLOG_CHANGES <= offset <= shared:
            self._send(end, _Frame("CONTINUE", host.stream_id))
            self._queue(end, _Frame("STREAM", data=host.data), machine.lag_ms)
        else:
            self._send(end, _Frame("FULL", host.stream_id))
            self._queue(end, _Frame("SNAPSHOT", data=host.data), machine.full_sync_ms)

    def propagate(self) -> None:
        self._host.mark += 1
        frame = _Frame("STREAM", data=self._host.data, mark=self._host.mark)
        for end, replica in self._replicas.items():
            self._queue(end, frame, replica.machine.lag_ms)

    def _queue(self, end: End, frame: _Frame, delay_ms: int) -> None:
        replica = self._replicas[end]
        replica.due_ms = max(replica.due_ms, self._agenda.now_ms + delay_ms)
        self.at(replica.due_ms, partial(self._send, end, frame))

    # the replica

    def _from_primary(self, end: End, frame: _Frame) -> None:
        host, life = self._host, self._life
        self._heard_ms = self._agenda.now_ms
        if frame.history and not self._may_take(frame):
            self._close(end)
            life.core.ping_primary(life.now_ms)
            life.carry_out()
        elif frame.kind == "CONTINUE":
            host.continue_as(frame.history)
            self._apply(end, host.data)
        elif frame.kind == "FULL":
            self._offered, self._buffered = frame.history, Data()
        elif frame.kind == "SNAPSHOT" and self._offered:
            life.cluster.note(f"{life.node.number} drops its data for a full sync")
            host.discard()
            self.at(self._agenda.now_ms + host.machine.full_sync_ms, partial(self._loaded, end, frame.data))
        elif host.is_linked:
            self._apply(end, frame.data, frame.mark)
        else:
            self._buffered = frame.data

    def _may_take(self, offer: _Frame) -> bool:
        core, host = self._life.core, self._host
        is_new = offer.kind == "FULL" and host.in_step and offer.history != host.stream_id
        return not (is_new or core.record) or core.knows_history(offer.history)

    def _loaded(self, end: End, data: Data) -> None:
        if end is self._uplink:
            self._host.data, self._host.stream_id = data, self._offered
            self._host.rewrite(self._life.core.position_to_save())
            self._life.cluster.note(f"{self._life.node.number} has loaded offset {data.offset}")
            self._apply(end, self._buffered)

    def _apply(self, end: End, data: Data, mark: int = 0) -> None:
        host = self._host
        host.is_linked = host.in_step = host.has_copy = True
        host.heard_ms = host.fed_ms = self._agenda.now_ms
        if data.offset > host.data.offset:
            host.data = data
        synced_ms = host.append(self._life.core.position_to_save())
        self.at(synced_ms, partial(self._acknowledge, end, host.offset(), mark))

    def _acknowledge(self, end: End, offset: int, mark: int) -> None:
        if end is self._uplink:
            self._life.core.keep_whole()
            self._life.carry_out()
            self._send(
                end, _Frame("ACK", data=Data(offset if self._life.core.may_confirm else -1), mark=mark)
            )
