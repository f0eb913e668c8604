"""Whether a primary that is marked failed is in fact alive.

FAIL is a majority's verdict at one moment, and it lingers. A node that was restarted or paused may hear it
after the primary is back, or keep it after the others have dropped it. So FAIL only permits an election.
Before a replica stands, and before a voter votes, each checks its own evidence:

- A replica stands when its primary is *gone*: its machine is dark, it refused the last connection attempt, or
  a PING has been pending for a while and nothing has arrived lately on the bus or the replication stream.
  Until that is certain the replica pings and waits. A dead primary is gone at once. So is a stopped one,
  since it is marked failed only after a node timeout of silence.
- A voter refuses while the primary *answers* it. The voters that reported the failure do not hear the
  primary, so a majority that cannot reach a primary can replace it, even if other nodes reach it.
- A primary may answer its replica and still be cut off from the majority. Its heartbeats show that: it does
  not serve, and reports so many voters as unreachable that it is *alone*. Then its replica need not wait.

A manual failover skips all these checks.
"""

from gossip.context import Context
from gossip.member import Member
from gossip.settings import StreamState


class LivenessCheck:
    def __init__(self, ctx: Context) -> None:
        self._ctx = ctx

    def answers(self, primary: Member) -> bool:
        """Whether the primary is certainly alive."""
        linked = (primary.link is not None and primary.link.is_open) or primary.inbound_link is not None
        return linked and not primary.is_dark and self._was_heard(primary)

    def may_be_replaced(self, primary: Member) -> bool:
        """Whether our own primary is gone, or cannot serve."""
        return self._is_gone(primary) or self._is_alone(primary)

    def _is_gone(self, primary: Member) -> bool:
        ctx = self._ctx
        if primary.is_dark:
            return True
        # A replica without keys accepts the stream of an empty node that has taken its primary's address.
        if ctx.host.stream() is StreamState.UP and (not primary.no_address or ctx.host.has_keys()):
            age_ms = ctx.host.data_age_ms(ctx.now_ms)
            if age_ms is not None and age_ms < self._lately_ms:
                return False
        if primary.refused_ms and primary.refused_ms >= primary.data_received_ms:
            return True  # also within the same millisecond: a process that refuses sends nothing afterwards
        waited = 0 < primary.ping_sent_ms <= ctx.now_ms - ctx.settings.node_timeout_ms // 4
        return waited and not self._was_heard(primary)

    @staticmethod
    def _is_alone(primary: Member) -> bool:
        return primary.alone and not primary.says_ok

    def _was_heard(self, primary: Member) -> bool:
        heard_ms = primary.data_received_ms
        return heard_ms > max(primary.refused_ms, self._ctx.now_ms - self._lately_ms)

    @property
    def _lately_ms(self) -> int:
        """The time within which a healthy member is heard from; a failed one has been silent for longer."""
        return self._ctx.settings.node_timeout_ms * 3 // 4
