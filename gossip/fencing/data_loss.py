"""A primary that restarts without its data waits for its replicas before it serves.

After a restart without persistence, or with its files gone, a primary owns its slots according to nodes.conf
but holds no keys. A replica may hold all of them and be about to take over (the core does not trigger that).
Until then the primary's replies would be wrong, and the writes it accepted would be lost. So it waits, from
the moment when nothing else keeps it from serving. The wait ends when

- it is no longer a primary: a replica has taken over;
- the replicas that report the same data as its own (`Host.replicas_in_step`) are as many as its known
  replicas that have not failed, so none has anything to give back; or
- the longer of MIN_LIMIT_MS and LIMIT_TIMEOUTS node timeouts has passed: no replica is able to take over.

A primary never waits here if it restarts with data, has no replicas, or has already served.
"""

from __future__ import annotations

from gossip.context import Context, TimedTask
from gossip.effects import LogLevel

LIMIT_TIMEOUTS = 2
MIN_LIMIT_MS = 5_000
LOOK_PERIOD_MS = 100


class DataLoss:
    """Keeps a primary that started without its data from serving.

    `begin` reports a start without data; `holds` is checked when nothing else prevents serving.
    """

    def __init__(self, ctx: Context) -> None:
        self._ctx = ctx
        self._wanted = False
        self._until_ms = 0

    def begin(self) -> None:
        """Start waiting for the replicas that may still have the lost data."""
        ctx = self._ctx
        if ctx.me.is_primary and ctx.me.slots and ctx.me.replicas:
            self._wanted = True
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
            limit_ms = max(LIMIT_TIMEOUTS * ctx.settings.node_timeout_ms, MIN_LIMIT_MS)
            self._until_ms = ctx.now_ms + limit_ms
            ctx.log(
                LogLevel.WARNING,
                "This master was restarted without its data: before serving, it waits up to"
                f" {limit_ms} milliseconds for its replicas to report what data they hold.",
            )
        awaited = sum(not replica.failed for replica in ctx.me.replicas)
        if ctx.host.replicas_in_step() >= awaited:
            ctx.log(LogLevel.NOTICE, "No replica has more data than this master, so it starts serving.")
            self._end()
            return False
        if ctx.now_ms >= self._until_ms:
            text = "No replica has taken over or asked to sync: this master serves without its data."
            ctx.log(LogLevel.WARNING, text)
            self._end()
            return False
        ctx.timers.by(TimedTask.HEALTH, min(ctx.now_ms + LOOK_PERIOD_MS, self._until_ms))
        return True

    def _end(self) -> None:
        self._wanted = False
        self._until_ms = 0
