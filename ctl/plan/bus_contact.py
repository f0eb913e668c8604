"""Whether nodes hear each other on the cluster bus, judging by what each reports about its own links.

A node that joins, or restarts with another program, may report itself as connected while the others close
every link it opens: they cannot parse its messages, or cannot reach its bus port. So the node counts as
connected only once every other node has a link to it and has received an answer from it.

CLUSTER NODES shows the time of a pending ping (0 if there is none), and keeps it while links are closed and
reopened. An answer clears it and advances the time of the last pong.
"""

from __future__ import annotations

from collections.abc import Iterable

from ctl.snapshot import ClusterSnapshot, NodeLine, NodeView

STEADY_S = 0.3
"""How long nodes must keep hearing each other: longer than a link survives if every message is refused."""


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
        pair = (listener.myself.node_id, speaker)
        answered = line.pong_received_ms > self._pongs.setdefault(pair, line.pong_received_ms)
        return answered or (pair not in self._restarted and line.ping_sent_ms == 0)


def heard(line: NodeLine) -> bool:
    """Whether the reporting node has a link to the member in `line` and does not suspect it."""
    return line.link_up and not (line.failed or line.suspected or line.in_handshake)
