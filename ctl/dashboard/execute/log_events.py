"""Finds failover events in a local cluster's logs: reads their tails first, then only new lines."""

from collections.abc import Mapping

from ctl.drill.plan.timeline import TimelineEvent, marks_of
from ctl.local.execute.cluster import LocalCluster, LocalNode
from ctl.local.execute.log_files import read_from, tail

LINES = 3000
MARKS_KEPT = 2000


class LogEventReader:
    """All marks so far, with times of day in milliseconds."""

    def __init__(self, cluster: LocalCluster) -> None:
        self._cluster = cluster
        self._sizes: dict[int, int] = {}
        self._marks: list[TimelineEvent] = []

    def read(self, names: Mapping[str, str]) -> list[TimelineEvent]:
        """Reads the events in new log lines. `names` gives addresses by node id."""
        for node in self._cluster.nodes:
            self._marks += marks_of(self._lines(node), str(self._cluster.address(node)), names, 0.0)
        self._marks = sorted(self._marks, key=lambda mark: mark.at_ms)[-MARKS_KEPT:]
        return self._marks

    def _lines(self, node: LocalNode) -> list[str]:
        path = self._cluster.log_path(node)
        if node.port not in self._sizes:
            lines, self._sizes[node.port] = tail(path, LINES)
            return lines
        data, size = read_from(path, self._sizes[node.port])
        # The last line may be incomplete: it is read next time.
        complete_bytes = data.rfind(b"\n") + 1
        self._sizes[node.port] = size - (len(data) - complete_bytes)
        return data[:complete_bytes].decode(errors="replace").splitlines()
