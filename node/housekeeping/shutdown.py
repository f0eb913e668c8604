"""Shutdown: requesting it, waiting for replicas, saving, and aborting it.

A shutdown is requested by a signal or by SHUTDOWN. Unless it is immediate, it first drains the proxy ports,
and gives clients half of `shutdown-timeout` to read the replies to their writes, while it serves on. Then it
pauses writes, and waits for lagging replicas and for later replies, for at most `shutdown-timeout`. SHUTDOWN
ABORT can cancel it meanwhile. Then the data set is saved, if required. If that fails, the node keeps serving,
unless the shutdown is forced, or the append-only file has every acknowledged write.

An initial append-only file, as after a full sync, holds nothing until it is written, so the shutdown waits
for it. redis-server refuses to shut down instead, and the sender of the SIGTERM eventually kills it.

Source: https://redis.io/commands/shutdown/
"""

from collections.abc import Callable
from typing import TYPE_CHECKING, NamedTuple, Protocol

import trio

from node.base.integers import INT64_MAX
from node.client.pacing import would_lose_replies
from node.config.table import SHUTDOWN_TIMEOUT
from node.context import NodeContext
from node.persistence.aof.service import Aof
from node.persistence.loading import LoadProgress
from node.persistence.saving import SaveError, SnapshotSaver
from node.replication.service import Replication

if TYPE_CHECKING:
    from node.cluster.service import Cluster

_READERS = "clients to read their replies"
_POLL_S = 0.02
_REASON = "shutdown"
FAILED = "Errors trying to shut down the server. Check the logs for more information."


class ShutdownError(Exception):
    """A step required before the exit failed; the text says why."""


class ShutdownOptions(NamedTuple):
    """The options of SHUTDOWN.

    `save` None: as configured. `now`: wait for no replica. `force`: exit even if saving fails. `safe`: do not
    shut down a primary that its cluster needs. `failover`: have a replica of such a primary take over at
    once.
    """

    save: bool | None = None
    now: bool = False
    force: bool = False
    safe: bool = False
    failover: bool = False


class Drainable(Protocol):
    async def drain(self) -> None: ...

    def resume(self) -> None: ...


class ShutdownManager:
    """Drives the shutdown. The `on_failure` callbacks run once when a shutdown is abandoned."""

    def __init__(
        self,
        context: NodeContext,
        *,
        loading: LoadProgress,
        saving: SnapshotSaver,
        aof: Aof,
        replication: Replication,
        cluster: Cluster | None,
        as_sentinel: bool,
    ) -> None:
        self._log = context.log
        self._config = context.config
        self._clients = context.clients
        self._loading = loading
        self._saving = saving
        self._aof = aof
        self._replication = replication
        self._cluster = cluster
        self._as_sentinel = as_sentinel
        self._requested = trio.Event()
        self._aborted = trio.Event()
        self._prepared = False
        self._options = ShutdownOptions()
        self.is_signalled = False  # a signal has arrived, but the loop has not handled it yet
        self.on_failure: list[Callable[[], None]] = []
        self.before_last_save: list[Callable[[], None]] = []
        self.proxy: Drainable | None = None
        self.exit_status = 0

    @property
    def is_ending(self) -> bool:
        return self._requested.is_set()

    def request_shutdown(self, why: str, options: ShutdownOptions | None = None) -> None:
        """Requests a shutdown; only the first request counts."""
        if self.is_ending:
            return
        self._log.notice(why)
        self._options = options or ShutdownOptions()
        self._requested.set()

    def abort(self) -> bool:
        """Cancels a shutdown; False if none is in progress or it is too late."""
        if not self.is_ending or self._prepared:
            return False
        self._log.notice("Shutdown manually aborted.")
        self._aborted.set()
        self._give_up()
        return True

    async def wait(self) -> None:
        """Returns when the process must exit."""
        while True:
            await self._requested.wait()
            if self._options.safe and not self._may_end():
                continue
            aborted = self._aborted
            if self.proxy is not None and not self._options.now and not aborted.is_set():
                self.on_failure.append(self.proxy.resume)
                await self.proxy.drain()
            await self._wait_for_first_file(aborted)  # after the drain, in which a full sync may end
            await self._wait_for_readers(aborted)
            await self._wait_for_first_file(aborted)  # a full sync may have ended in that wait too
            if not aborted.is_set() and self._prepare():
                return

    def save_last(self, wanted: bool | None) -> None:
        """Saves the data before the process ends; `wanted` is as in `ShutdownOptions.save`.

        Raises ShutdownError.
        """
        if self._loading.active or self._saving.is_data_dropped() or self._as_sentinel:
            return  # the files have more data than memory; a sentinel has none
        if self._aof.is_starting:
            raise ShutdownError("Writing initial AOF, can't exit.")
        for callback in self.before_last_save:
            callback()
        try:
            self._saving.save_last(wanted)
        except SaveError as failed:
            if wanted or not (self._aof.holds_all and self._aof.syncs_always):
                raise ShutdownError(f"Error trying to save the DB, can't exit: {failed}") from None
            self._log.warning("Exiting without a snapshot. The AOF has every acknowledged write.")

    def _is_voting(self) -> bool:
        """Whether this is a cluster primary with slots, or a named voter."""
        if self._cluster is None:
            return False
        me = self._cluster.core.state.me
        return me.votes or me.owns_slots

    def _is_first_file_coming(self) -> bool:
        return self._aof.is_first_base_coming and not self._loading.active

    def _may_end(self) -> bool:
        """Whether the cluster can spare this node or the shutdown is forced; if not, abandons it."""
        if not self._is_voting():
            return True
        role = "replica" if self._cluster and self._cluster.core.state.me.is_replica else "primary"
        what = f"This is a voting {role}. Shutting down may cause the cluster to go down."
        self._log.warning(f"{what} {'Exit anyway.' if self._options.force else 'Cannot exit.'}")
        if not self._options.force:
            self._log.warning(FAILED)
            self._give_up()
        return self._options.force

    async def _wait_for_first_file(self, aborted: trio.Event) -> None:
        if self._options.force or not self._is_first_file_coming():
            return
        self._log.notice("Writing initial AOF before shutting down.")
        while self._is_first_file_coming() and not aborted.is_set():
            with trio.move_on_after(_POLL_S):
                await aborted.wait()

    async def _wait_for_readers(self, aborted: trio.Event) -> None:
        timeout_s = self._config[SHUTDOWN_TIMEOUT]
        if aborted.is_set() or self._options.now or not timeout_s:
            return
        slow = set(filter(would_lose_replies, self._clients))

        def has_slow() -> bool:
            slow.difference_update([each for each in slow if not would_lose_replies(each)])
            return bool(slow)

        def awaited() -> str | None:
            if self._replication.lagging():
                return "replicas"
            return (
                _READERS
                if any(would_lose_replies(each) for each in self._clients if each not in slow)
                else None
            )

        if slow:  # they may never read, and must not stop the writes of others
            self._log.notice(f"Waiting for {_READERS} before shutting down.")
            await _wait_while(has_slow, timeout_s / 2, aborted)
        if not aborted.is_set() and (what := awaited()):
            self._log.notice(f"Waiting for {what} before shutting down.")
            self._pause_writes()
            await _wait_while(awaited, timeout_s, aborted)

    def _pause_writes(self) -> None:
        self._clients.pause(_REASON, INT64_MAX, all_commands=False)

    def _prepare(self) -> bool:
        """Runs the steps required before the exit; False if they fail and the node keeps running."""
        for replica in self._replication.lagging():
            self._log.notice(f"Lagging replica {replica}.")
        self._pause_writes()  # cancelling a snapshot resumes those that wait for it
        try:
            self.save_last(self._options.save)
        except ShutdownError as refused:
            self._log.warning(str(refused))
            if not self._options.force:
                self._log.warning(FAILED)
                self._give_up()
                return False
        self._prepared = True
        if self._cluster is not None:
            self._cluster.order(lambda core, now_ms: core.stopping(now_ms))
        if self._options.failover and self._is_voting():
            self._replication.hand_over()
        return True

    def _give_up(self) -> None:
        self._requested, self._aborted = trio.Event(), trio.Event()
        self._clients.unpause(_REASON)
        failed, self.on_failure = self.on_failure, []
        for notify in failed:
            notify()


async def _wait_while(condition: Callable[[], object], timeout_s: float, aborted: trio.Event) -> None:
    with trio.move_on_after(timeout_s):
        while condition() and not aborted.is_set():
            with trio.move_on_after(_POLL_S):
                await aborted.wait()
