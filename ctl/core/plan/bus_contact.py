"""Whether nodes hear each other on the cluster bus, judging by what each reports about its own links.

A node that joins, or restarts with another program, may report itself as connected while the others close
every link it opens: they cannot parse its messages, or cannot reach its bus port. So the node counts as
connected only once every other node has a link to it and has received an answer from it.

CLUSTER NODES shows the time of a pending ping (0 if there is none), and keeps it while links are closed and
reopened. An answer clears it and advances the time of the last pong.

A bus address that does not answer shows only as a handshake or a ping that stays pending. A handshake expires
without a trace, so `BusWatch` keeps track while a plan runs.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from ctl.errors import SilentBusError
from ctl.snapshot import FEW_NODES, Address, ClusterSnapshot, NodeLine, NodeView
from ctl.text import listed

STEADY_S = 0.3
"""How long nodes must keep hearing each other: longer than a link survives if every message is refused."""
SILENCE_S = 10.0
"""A plan gives up on a bus address after this long. Handshakes last for 15 s by default."""
SUSPICION_S = 2.0
"""A plan that times out names the bus addresses that have been silent for this long."""
LOOK_MAX_S = 1.0
"""A longer time between two looks counts as this much, since the whole machine may have stalled."""
GROUPS_SHOWN = 3
ANNOUNCE_IP = "cluster-announce-ip"


class BusContact:
    """Tracks whether one node and all others hear each other, across the snapshots passed to `unmet`.

    `former` are the other nodes' views from after the node was stopped; each must then have a newer pong than
    in its view. Without `former`, a pair needs a pong newer than the first one seen, or no pending ping.
    """

    def __init__(self, node: str, former: Iterable[NodeView] = ()) -> None:
        self._node = node
        self._pongs = {
            (view.myself.node_id, node): line.pong_received_ms
            for view in former
            if (line := view.by_id.get(node)) is not None
        }
        self._restarted = frozenset(self._pongs)

    def unmet(self, snapshot: ClusterSnapshot) -> str | None:
        """A message about the first reachable node that does not hear another; None if all do."""
        own = next((view for view in snapshot.views if view.myself.node_id == self._node), None)
        if own is None:
            return f"{self._node[:8]} does not answer"
        others = [view for view in snapshot.views if view is not own]
        for other in others:
            for listener, speaker in ((other, own), (own, other)):
                if not self._hears(listener, speaker.myself.node_id):
                    return f"{listener.address} has not heard from {speaker.address} on the bus"
        return None

    def _hears(self, listener: NodeView, speaker: str) -> bool:
        line = listener.by_id.get(speaker)
        if line is None or not heard(line):
            return False
        if any(each.in_handshake and bus_address(each) == bus_address(line) for each in listener.others):
            return False  # gossip has introduced the two, but the MEET is unanswered
        pair = (listener.myself.node_id, speaker)
        answered = line.pong_received_ms > self._pongs.setdefault(pair, line.pong_received_ms)
        return answered or (pair not in self._restarted and line.ping_sent_ms == 0)


def heard(line: NodeLine) -> bool:
    """Whether the reporting node has a link to the member in `line` and does not suspect it."""
    return line.link_up and not (line.failed or line.suspected or line.in_handshake)


def bus_address(line: NodeLine) -> Address | None:
    return line.address and Address(line.address.host, line.bus_port)


class Silence(NamedTuple):
    """`caller` gets no answer at `address`, where it expects the bus of `target`."""

    caller: NodeView
    target: NodeView
    address: Address


def grouped(silences: Iterable[Silence]) -> list[list[Silence]]:
    """The silences by address; addresses that the same nodes miss share a group. The largest comes first."""
    by_address: dict[Address, dict[Address, Silence]] = {}
    for each in sorted(silences, key=lambda each: (each.address, each.caller.address)):
        by_address.setdefault(each.address, {})[each.caller.address] = each
    groups: dict[frozenset[Address], list[Silence]] = {}
    for by_caller in by_address.values():
        groups.setdefault(frozenset(by_caller), []).extend(by_caller.values())
    return sorted(groups.values(), key=len, reverse=True)


def describe(group: Sequence[Silence]) -> str:
    callers = listed(dict.fromkeys(str(each.caller.address) for each in group), "gets")
    targets = {str(each.address): each.target.address for each in group}
    if len(targets) > 1:
        return f"{callers} no answer from the bus addresses {listed(targets)}"
    return f"{callers} no answer from {group[0].address}, the bus address of {group[0].target.address}"


def remedy(group: Sequence[Silence]) -> str:
    """The likely cause, as a sentence."""
    for _, target, address in group:
        if address.host != target.ip_address.host:
            return (
                f"If {address.host} is wrong, set {ANNOUNCE_IP} on {target.address}; else open the firewall."
            )
        if address.port != target.address.port + 10_000:
            return (
                f"If port {address.port} is wrong, correct cluster-announce-bus-port on {target.address}; "
                "else open the firewall."
            )
    ports = listed(map(str, sorted({each.address.port for each in group})))
    return f"Open TCP port {ports} in the firewalls between them: each node connects to every other."


class _Wait(NamedTuple):
    silence: Silence
    pong_ms: int
    seen_s: float
    lasted_s: float


class BusWatch:
    """Notices which bus addresses of `nodes` stay silent. With a `newcomer` (an ID), only its links count."""

    def __init__(self, nodes: Iterable[NodeView], newcomer: str = "") -> None:
        self._nodes = {view.myself.node_id: view for view in nodes}
        self._newcomer = newcomer
        self._by_address = {
            address: view
            for view in self._nodes.values()
            for address in (bus_address(view.myself), Address(view.ip_address.host, view.myself.bus_port))
            if address
        }
        self._waits: dict[Address, dict[Address, _Wait]] = {}  # by caller and bus address

    def observe(self, snapshot: ClusterSnapshot, now_s: float) -> None:
        """Tracks silent addresses. Raises SilentBusError after SILENCE_S, except in a large cluster."""
        earlier, self._waits = self._waits, {}
        for view in snapshot.views:
            former = earlier.get(view.address, {})
            pending = [*self._pending(view)]
            pending += [  # handshakes that have expired
                (wait.silence, wait.pong_ms)
                for wait in former.values()
                if wait.silence.target.myself.node_id not in view.by_id
            ]
            waits = self._waits[view.address] = {}
            for silence, pong_ms in pending:
                if silence.target.address not in snapshot.unreachable:
                    wait, lasted_s = former.get(silence.address), 0.0
                    if wait and wait.pong_ms == pong_ms:
                        lasted_s = wait.lasted_s + min(now_s - wait.seen_s, LOOK_MAX_S)
                    waits[silence.address] = _Wait(silence, pong_ms, now_s, lasted_s)
        if self._is_certain():
            self.require_answers()

    def _pending(self, view: NodeView) -> Iterator[tuple[Silence, int]]:
        """The answers that the node waits for, each with the time of the last one. Handshakes come last."""
        for line in sorted(view.others, key=lambda line: line.in_handshake):
            address = bus_address(line)
            if line.in_handshake:
                target = self._by_address.get(address) if address else None
                known = target and view.by_id.get(target.myself.node_id)
                if known and bus_address(known) != address and heard(known) and not known.ping_sent_ms:
                    continue  # it has another route than ctl
            elif line.link_up and not line.ping_sent_ms:
                continue
            else:
                target = self._nodes.get(line.node_id)
            if target and self._newcomer in ("", view.myself.node_id, target.myself.node_id):
                # A node drops an address at which another node answers.
                address = address or bus_address(target.myself)
                if address:
                    yield Silence(view, target, address), 0 if line.in_handshake else line.pong_received_ms

    def _silent_for(self, seconds: float) -> list[Silence]:
        waits = (wait for by_address in self._waits.values() for wait in by_address.values())
        return [wait.silence for wait in waits if wait.lasted_s >= seconds]

    def _is_certain(self) -> bool:
        return len(self._nodes) <= FEW_NODES and bool(self._silent_for(SILENCE_S))

    def require_answers(self) -> None:
        """Raises SilentBusError if some address has been silent for SUSPICION_S."""
        if groups := grouped(self._silent_for(SUSPICION_S)):
            doubt = "" if self._is_certain() else " If the nodes are only slow, raise --timeout."
            raise SilentBusError("; ".join(map(describe, groups[:GROUPS_SHOWN])), remedy(groups[0]) + doubt)
