"""Reads the logs of a local cluster's nodes during a drill, and raises their log level meanwhile."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial

from ctl.drill.plan.timeline import TimelineEvent, marks_of
from ctl.execute.fleet import Fleet, concurrently
from ctl.execute.local.cluster import LocalCluster
from ctl.snapshot import Address
from node.resp.client import LinkError, ReplyError


class LogCollector:
    """Reads the log lines written from now on. Suspected failures are only logged at level debug, so the
    nodes use that level until `restore`.
    """

    def __init__(self, cluster: LocalCluster, fleet: Fleet) -> None:
        self._cluster, self._fleet = cluster, fleet
        self._levels: dict[Address, str] = {}
        self._sizes = {
            node.port: path.stat().st_size if (path := cluster.log_path(node)).exists() else 0
            for node in cluster.nodes
        }

    async def raise_log_level(self) -> None:
        """Sets the log level to debug. A node that refuses CONFIG keeps its level."""
        await concurrently(partial(self._raise_level, node) for node in self._cluster.addresses)

    async def restore(self) -> None:
        """Restores the previous log levels; a restarted node is already back at its own."""
        await concurrently(partial(self._set, node, level) for node, level in self._levels.items())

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

    async def _raise_level(self, node: Address) -> None:
        try:
            reply = await self._fleet.call(node, "CONFIG", "GET", "loglevel")
        except (LinkError, ReplyError):
            return
        if isinstance(reply, list) and len(reply) == 2 and isinstance(reply[1], bytes):
            self._levels[node] = reply[1].decode()
            await self._set(node, "debug")

    async def _set(self, node: Address, level: str) -> None:
        try:
            await self._fleet.call(node, "CONFIG", "SET", "loglevel", level)
        except (LinkError, ReplyError):
            return
