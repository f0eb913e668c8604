"""Clients that add unique numbers to a shard's set, and record what becomes of each write."""

import math
import threading
import time
from abc import ABC, abstractmethod
from itertools import count
from typing import NamedTuple

import redis

from failures.cells import CLUSTER_CLIENT, PROXY_CLIENT
from failures.network import address
from failures.nodes import PORT, PROXY_PORT, Nodes, Shard
from whole_cluster.connection import Connection

_CONNECT_S = 0.1
_REPLY_S = 2.0
_numbers = count()


class Write(NamedTuple):
    number: int
    sent_s: float
    answered_s: float


class Writer(threading.Thread, ABC):
    period_s: float

    def __init__(self, shard: Shard) -> None:
        super().__init__(daemon=True)
        self.shard = shard
        self.acknowledged: list[Write] = []
        self.errors: set[str] = set()
        self.longest_s = 0.0
        self.ended = threading.Event()

    def run(self) -> None:
        while not self.ended.wait(self.period_s):
            number, sent_s = next(_numbers), time.monotonic()
            if self._add(number):
                self.acknowledged.append(Write(number, sent_s, time.monotonic()))
            self.longest_s = max(self.longest_s, time.monotonic() - sent_s)

    def has_written_since(self, time_s: float) -> bool:
        return bool(self.acknowledged) and self.acknowledged[-1].sent_s > time_s

    @abstractmethod
    def _add(self, number: int) -> bool:
        """Returns whether the write was acknowledged."""


class Prober(Writer):
    """Stays with one node, whatever its role, and never backs off. So it measures the server alone."""

    period_s = 0.02

    def __init__(self, shard: Shard, nodes: Nodes, machine: int) -> None:
        super().__init__(shard)
        self.machine = machine
        self._nodes = nodes
        self._connection: Connection | None = None

    def _add(self, number: int) -> bool:
        try:
            if self._connection is None:
                self._connection = self._nodes.connect(self.machine, _CONNECT_S)
                self._connection.socket.settimeout(_REPLY_S)
            [reply] = self._connection.exchange(["SADD", self.shard.key, number])
        except OSError:
            if self._connection is not None:
                self._connection.close()
            self._connection = None
            return False
        if reply.startswith(b"-"):
            self.errors.add(reply[1:].split()[0].decode())
        return reply.startswith(b":")


class ProxyProber(Writer):
    """Waits for each reply of a proxy port, and repeats nothing. So it measures the proxy alone."""

    period_s = 0.05

    def __init__(self, shard: Shard, nodes: Nodes, machine: int) -> None:
        super().__init__(shard)
        self.unconfirmed_s = math.inf
        self._connection = nodes.connect(machine, port=PROXY_PORT)

    def _add(self, number: int) -> bool:
        sent_s = time.monotonic()
        [reply] = self._connection.exchange(["SADD", self.shard.key, number])
        assert reply != b":0\r\n", "a write has run twice"
        if reply.startswith(b"-UNCONFIRMED"):
            self.unconfirmed_s = min(self.unconfirmed_s, time.monotonic() - sent_s)
        return reply == b":1\r\n"


class Application(Writer):
    """redis-py with its default timeouts and retries."""

    period_s = 0.1

    def __init__(self, shard: Shard, nodes: Nodes, machine: int, *, uses_proxy: bool) -> None:
        super().__init__(shard)
        options = {}
        if files := nodes.certificates:
            options = {"ssl": True, "ssl_ca_certs": f"{files}/ca.crt", "ssl_check_hostname": False}
            options |= {"ssl_certfile": f"{files}/client.crt", "ssl_keyfile": f"{files}/client.key"}
        kind, port = (redis.Redis, PROXY_PORT) if uses_proxy else (redis.RedisCluster, PORT)
        self.name = PROXY_CLIENT if uses_proxy else CLUSTER_CLIENT
        self._client = kind(address(machine), port, **options)

    def _add(self, number: int) -> bool:
        try:
            self._client.sadd(self.shard.key, number)
        except (redis.RedisError, redis.exceptions.RedisClusterException) as error:
            is_unknown_code = type(error) is redis.ResponseError
            self.errors.add(str(error).split()[0] if is_unknown_code else type(error).__name__)
            return False
        return True
