"""A live import copies the cluster to another one during each round. Exit status 0 must mean equal data."""

import signal
from collections.abc import Iterator
from contextlib import closing, contextmanager
from functools import partial

from live_imports import DEADLINE_S, Import, Side
from waiting import wait_until
from whole_cluster.copies import compare_refilled, read_cluster
from whole_cluster.deployment import Deployment
from whole_cluster.scenario import Setup


class MovingOut:
    """Call `begin` before a round, and `end` once the cluster is at rest."""

    def __init__(self, source: Deployment, target: Deployment, side: Side) -> None:
        self._source, self._target, self._side = source, target, side
        self._scans = source.setup.live_import == "notifications"
        self._said = ""
        self._running: Import | None = None

    def begin(self) -> None:
        self._side.clear()
        self._start()

    def end(self) -> None:
        """An import may give up, as after five syncs in a row. Resuming it must then succeed."""
        if not self._stop():
            self._start("--leftovers", "remove")
            assert self._stop(), "the resumed import has failed; run.log has its output"
        compare_refilled(self._target, read_cluster(self._source))

    def close(self) -> None:
        if self._running is not None:
            with self._running as running:
                self._running, self._said = None, running.output
                self._source.note(f"the live import says:\n{self._said:.3000}")

    def _start(self, *more: str) -> None:
        options = ["--live", "--replace", *["--scan"] * self._scans, *more]
        self._running = Import(self._source.shard(0).primary.address, self._side, *options)
        assert self._catch_up(self._running), self._running.output

    def _stop(self) -> bool:
        running = self._running
        assert running is not None
        if self._catch_up(running):
            running.process.send_signal(signal.SIGINT)
        status = running.process.wait(DEADLINE_S)
        self.close()
        return status == 0

    def _catch_up(self, running: Import) -> bool:
        """False if it has ended. The first of the two writes to a shard may arrive with a copy."""

        def has_arrived(key: bytes, number: int) -> bool:
            is_following = not self._scans or "is complete" in running.output.rpartition("starts over")[2]
            return not running.is_running or (is_following and self._side.call("GET", key) == b"%d" % number)

        with self._source.connect(self._source.proxy_port) as cluster:
            for key in 2 * self._source.key_of_each_shard():
                wait_until(partial(has_arrived, key, cluster.call("INCR", key)), timeout_s=DEADLINE_S)
        return running.is_running


@contextmanager
def moving_out(source: Deployment) -> Iterator[MovingOut]:
    target = source.another(Setup(shards=2, replicas=0))
    with (
        target.running(),
        closing(Side(target.cluster)) as side,
        closing(MovingOut(source, target, side)) as move,
    ):
        yield move
