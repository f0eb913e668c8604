"""The relays and trackers that need links to other nodes even while their clients send nothing."""

from __future__ import annotations

from typing import Protocol

from node.proxy.peers.topology import Topology


class Follower(Protocol):
    def follow(self) -> None:
        """Catches up with a change of the cluster, or with what failed before."""


class Followers:
    """A follower costs nothing until the cluster changes, or it asks for a `retry`."""

    def __init__(self, topology: Topology) -> None:
        self._topology = topology
        self._version = topology.version
        self._all: set[Follower] = set()
        self._behind: set[Follower] = set()

    def add(self, follower: Follower) -> None:
        self._all.add(follower)

    def remove(self, follower: Follower) -> None:
        self._all.discard(follower)

    def retry(self, follower: Follower) -> None:
        """Has it follow at the next `tend`."""
        self._behind.add(follower)

    def tend(self) -> None:
        due = self._behind if self._version == self._topology.version else self._all
        self._version, self._behind = self._topology.version, set()
        for follower in list(due):
            if follower in self._all:
                follower.follow()
