"""A restarted primary waits for its replicas before it serves, because they may have newer data.

It owns its slots according to nodes.conf, but its files may be old or gone. A replica with more data is then
about to take over (`node.replication.data_loss`). Until it has, the primary's replies would be wrong, and the
writes it accepted would be lost. So it waits, from the moment when nothing else keeps it from serving, until

- it is no longer a primary: a replica has taken over;
- each of its replicas follows it, or is gone; or
- the node timeout has passed, and at least MIN_LIMIT_MS. A replica that is standing for election by then
  prolongs the wait (`gossip.elections.succession`).

A replica follows once it has asked for the stream. It is gone if it has failed or refuses connections, but
not within START_MS of our own start: nodes that are started together do not listen at the same instant.
A failed member of the shard counts as a replica: it may be the primary that we replaced, and follow us now.

An empty primary has more at stake. It waits twice as long, a replica must have loaded its empty data set
(`Host.replicas_in_step`), and only a failed one is gone.
"""

from gossip.context import Context, TimedTask
from gossip.effects import LogLevel
from gossip.member import Member, same_shard

EMPTY_LIMIT_TIMEOUTS = 2
MIN_LIMIT_MS = 5_000
START_MS = 1_500
LOOK_PERIOD_MS = 100


class DataLoss:
    """Keeps a restarted primary from serving.

    `begin` reports the start; `holds` is checked when nothing else prevents serving.
    """

    def __init__(self, ctx: Context) -> None:
        self._ctx = ctx
        self._wanted = self._is_empty = False
        self._began_ms = self._until_ms = 0
        self._failed: set[Member] = set()

    def begin(self, *, is_empty: bool = True) -> None:
        """Start waiting for the replicas. In a shard with a record, other rules guard against old files."""
        ctx = self._ctx
        self._failed = {each for each in ctx.state.others() if each.failed and same_shard(each, ctx.me)}
        if ctx.me.owns_slots and (ctx.me.replicas or self._failed) and (is_empty or not ctx.record):
            self._wanted, self._is_empty, self._began_ms = True, is_empty, ctx.now_ms
            ctx.recheck()

    def holds(self) -> bool:
        """Whether we are still waiting; the wait starts with the first call after `begin`."""
        if not self._wanted:
            return False
        ctx = self._ctx
        if not ctx.me.is_primary:
            self._end()
            return False
        if not self._until_ms:
            self._start_waiting()
        following = ctx.host.replicas_in_step() if self._is_empty else ctx.host.replicas_attached()
        if following >= sum(not self._is_gone(replica) for replica in self._failed.union(ctx.me.replicas)):
            ctx.log(LogLevel.NOTICE, "No replica has more data than this master, so it starts serving.")
            self._end()
            return False
        if ctx.now_ms >= self._until_ms:
            text = "No replica has taken over or asked to sync: this master serves the data that it has."
            ctx.log(LogLevel.WARNING, text)
            self._end()
            return False
        ctx.timers.by(TimedTask.HEALTH, min(ctx.now_ms + LOOK_PERIOD_MS, self._until_ms))
        return True

    def _start_waiting(self) -> None:
        ctx = self._ctx
        timeouts = EMPTY_LIMIT_TIMEOUTS if self._is_empty else 1
        limit_ms = max(timeouts * ctx.settings.node_timeout_ms, MIN_LIMIT_MS)
        self._until_ms = ctx.now_ms + limit_ms
        ctx.log(
            LogLevel.WARNING if self._is_empty else LogLevel.NOTICE,
            f"This master was restarted {'without its data' if self._is_empty else 'from its files'}: before"
            f" serving, it waits up to {limit_ms} milliseconds for its replicas to report their data.",
        )

    def _is_gone(self, replica: Member) -> bool:
        if self._ctx.now_ms < self._began_ms + START_MS:
            return False
        if replica.failed and replica.data_received_ms <= replica.failed_ms:
            return True
        is_loading = replica.link is not None and replica.link.is_open
        return replica.refused_ms > replica.data_received_ms and not (is_loading or self._is_empty)

    def _end(self) -> None:
        self._wanted = False
        self._until_ms = 0
