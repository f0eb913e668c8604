"""Nodes of a cluster that tests kill and start again, and what they say of it, by redis-py."""

from __future__ import annotations

import signal
from collections.abc import Callable
from typing import Any

import redis
from redis.backoff import NoBackoff
from redis.cluster import ClusterNode, RedisCluster
from redis.retry import Retry


class ClusterNodes:
    """Nodes that keep an append-only file, so that one that was killed comes back with its data. `start` does
    not wait until they are up.
    """

    def __init__(self, start: Callable[..., Any], options: tuple[str, ...]) -> None:
        self._start = start
        self._options = options
        self.processes: dict[int, Any] = {}

    def options_of(self, number: int) -> tuple[str, ...]:
        return ("--cluster-enabled", "yes", *self._options)

    def start(self, count: int) -> list[int]:
        for _ in range(count):
            node = self._start(*self.options_of(len(self.processes)))
            self.processes[node.port] = node
        ports = list(self.processes)[-count:]
        for port in ports:
            self.processes[port].wait_for_log("Ready to accept connections")
        return ports

    def kill(self, port: int) -> None:
        self.processes[port].process.send_signal(signal.SIGKILL)
        self.processes[port].process.wait()

    def start_again(self, port: int) -> None:
        directory = str(self.processes[port].directory)
        options = ("--cluster-enabled", "yes", *self._options, "--dir", directory)
        self.processes[port] = self._start(*options, port=port)
        self.processes[port].directory = directory
        self.processes[port].wait_for_log("Ready to accept connections")

    def node(self, port: int) -> redis.Redis:
        return redis.Redis(port=port, decode_responses=True, socket_timeout=60, retry=Retry(NoBackoff(), 0))

    def id_of(self, port: int) -> str:
        with self.node(port) as node:
            return str(node.execute_command("CLUSTER MYID"))

    def client(self) -> RedisCluster:
        starts = [ClusterNode("127.0.0.1", port) for port in self.processes]
        return RedisCluster(startup_nodes=starts, decode_responses=True)

    def agree(self) -> bool:
        """Whether every node is ok and knows all of them, and all have the same map."""
        maps = []
        for port in self.processes:
            with self.node(port) as node:
                reported = node.cluster("INFO")
                if reported["cluster_state"] != "ok" or int(reported["cluster_known_nodes"]) != len(
                    self.processes
                ):
                    return False
                slots = node.execute_command("CLUSTER SLOTS", NEVER_DECODE=True)
                maps.append(sorted((first, last, primary[1]) for first, last, primary, *_ in slots))
        return all(one == maps[0] for one in maps)

    def key_count(self) -> int:
        """Of all nodes together."""
        total = 0
        for port in self.processes:
            with self.node(port) as node:
                total += node.dbsize()
        return total

    def owned(self, port: int) -> list[int]:
        with self.node(port) as node:
            ranges = node.execute_command("CLUSTER SLOTS", NEVER_DECODE=True)
        return [s for first, last, p, *_ in ranges if p[1] == port for s in range(first, last + 1)]
