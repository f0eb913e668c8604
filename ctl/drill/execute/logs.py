"""Reads the logs of a local cluster's nodes during a drill."""

from collections.abc import Mapping

from ctl.drill.plan.timeline import TimelineEvent, marks_of
from ctl.local.execute.cluster import LocalCluster


class LogCollector:
    """Reads the log lines written from now on."""

    def __init__(self, cluster: LocalCluster) -> None:
        self._cluster = cluster
        self._sizes = {
            node.port: path.stat().st_size if (path := cluster.log_path(node)).exists() else 0
            for node in cluster.nodes
        }

    def marks(self, names: Mapping[str, str], fault_at_s: float) -> list[TimelineEvent]:
        """The marks in the complete lines that were logged since the last call."""
        found: list[TimelineEvent] = []
        for node in self._cluster.nodes:
            with self._cluster.log_path(node).open("rb") as file:
                file.seek(self._sizes[node.port])
                text, newline, _ = file.read().rpartition(b"\n")
            self._sizes[node.port] += len(text + newline)
            lines = text.decode(errors="replace").splitlines()
            found += marks_of(lines, str(self._cluster.address(node)), names, fault_at_s)
        return found
