"""The relays and trackers that need links to other nodes even while their clients send nothing."""

from typing import Protocol

from node.proxy.peers.topology import Topology


class TopologyWatcher(Protocol):
    def follow(self) -> None:
        """Catches up with a change of the cluster, or with what failed before."""


class TopologyWatchers:
    """A watcher costs nothing until the cluster changes, or it asks for a `retry`."""

    def __init__(self, topology: Topology) -> None:
        self._topology = topology
        self._version = topology.version
        self._all: set[TopologyWatcher] = set()
        self._behind: set[TopologyWatcher] = set()

    def add(self, watcher: TopologyWatcher) -> None:
        self._all.add(watcher)

    def remove(self, watcher: TopologyWatcher) -> None:
        self._all.discard(watcher)

    def retry(self, watcher: TopologyWatcher) -> None:
        """Has it follow at the next `catch_up`."""
        self._behind.add(watcher)

    def catch_up(self) -> None:
        due = self._behind if self._version == self._topology.version else self._all
        self._version, self._behind = self._topology.version, set()
        for watcher in list(due):
            if watcher in self._all:
                watcher.follow()
