"""Records the data at quiet moments, and checks that the archive of changes restores it."""

from collections import Counter
from random import Random
from typing import Any, NamedTuple

from archiving import as_argument
from ctl.backup.plan.archive.records import Resync
from random_commands.copies import compare
from random_commands.data_set import DataSet
from waiting import wait_until
from whole_cluster.copies import about, compare_refilled, read_cluster
from whole_cluster.deployment import Deployment
from whole_cluster.operator import Operator
from whole_cluster.scenario import Event, Setup

_MOMENTS_MAX = 5


class Moment(NamedTuple):
    name: str
    time_ms: int
    data: DataSet
    definitions: dict[str, Any]


class Restores:
    """For a cluster at rest whose archiver is running."""

    def __init__(self, operator: Operator, rng: Random) -> None:
        self._operator, self._deployment, self._archiver = operator, operator.deployment, operator.archiver
        self._rng = rng
        self._moments: list[Moment] = []
        self._resyncs = 0

    def record(self, name: str) -> None:
        """The data is read before and after the moment, since a write may still be on its way."""
        deployment = self._deployment
        self._archiver.moment()

        def quiet_moment() -> Moment:
            data, time_ms = read_cluster(deployment), self._archiver.moment()
            compare_refilled(deployment, data)
            return Moment(name, time_ms, data, _definitions(deployment))

        self._moments.append(moment := wait_until(quiet_moment, "no data changes", not_yet=AssertionError))
        deployment.note(f"{name} is at {as_argument(moment.time_ms)}")

    def check_resyncs(self, events: list[Event]) -> None:
        """After a round. Without a fault, only an empty shard may have needed a snapshot."""
        shards = [each.shard for each in self._archiver.records() if isinstance(each, Resync)]
        needless = [shard for shard in shards[self._resyncs :] if shard.keys]
        self._resyncs = len(shards)
        if not self._deployment.effects.is_fault and not _may_outrun_archiver(events):
            assert not needless, f"planned changes have caused {needless}"

    def compare(self) -> None:
        """Undoes a FLUSHALL. Then restores random moments into a cluster of another shape."""
        self.record("the end")
        *earlier, last = self._moments
        self._restore(self._operator, last, "--before-flush")
        assert self._archiver.stop() == 0, self._archiver.output
        shards = 3 if self._deployment.setup.shards == 2 else 2
        other = self._deployment.another(Setup(shards=shards, replicas=0))
        with other.running():
            operator = Operator(other, self._operator.directory)
            for moment in self._rng.sample(earlier, min(len(earlier), _MOMENTS_MAX)):
                self._restore(operator, moment, "--at", as_argument(moment.time_ms))

    def _restore(self, operator: Operator, moment: Moment, *options: str) -> None:
        target = operator.deployment
        with target.connect(target.proxy_port) as cluster:
            cluster.ask([("FLUSHALL",), ("FUNCTION", "FLUSH")])
        if target is self._deployment:
            self._archiver.moment()
        names = self._deployment.new_names.items()
        renames = [each.decode() for pair in names for each in (b"--rename-command", *pair)]
        with about(f"the restore to {moment.name} with {' '.join(options)}"):
            operator.ctl("restore", self._archiver.folder, *options, *renames, "--yes")
            compare_refilled(target, moment.data)
            compare(moment.definitions, _definitions(target))


def _may_outrun_archiver(events: list[Event]) -> bool:
    """A node remembers two replication IDs, so the archiver must attach between two failovers of a shard.
    While it is down, an upgrade may also empty the backlogs, and a new shard may get keys.
    """
    kinds = {event.kind for event in events}
    failovers = Counter(event.shard for event in events if event.kind in ("failover", "upgrade"))
    may_be_down = "kill-archiver" in kinds and not kinds.isdisjoint(("add-shard", "upgrade"))
    return may_be_down or any(count > 1 for count in failovers.values())


def _definitions(deployment: Deployment) -> dict[str, Any]:
    with deployment.connect(deployment.proxy_port) as cluster:
        libraries, indexes = cluster.ask([("FUNCTION", "LIST", "WITHCODE"), ("FT._LIST",)])
        return {
            "libraries": sorted(library[-1] for library in libraries),
            "indexes": {name: cluster.call("FT.INFO", name)[:8] for name in indexes},
        }
