"""What tests use: a node, a cluster, or a primary with sentinels, and the servers in them.

Every method blocks until its work is done, needs no event loop, and raises Error if it fails.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, Self, TypeAlias

from shoal.testing.link import Error, Link

HOST = "127.0.0.1"
PRIMARY_NAME = "mymaster"
TIMEOUT_S = 60.0

Config: TypeAlias = Mapping[str, str | int]
"""Directives of redis.conf, such as `{"maxmemory": "10mb"}`."""


class Setup:
    """Processes that run from `start` to `stop`, or for the length of a `with` block."""

    def __init__(
        self, kind: str, shape: tuple[int, ...], count: int, config: Config | None, port: int | None
    ) -> None:
        self._kind, self._shape, self._port = kind, shape, port
        self._options = [f"{name}={value}" for name, value in (config or {}).items()]
        self._servers = tuple(Server(self, index) for index in range(count))
        self._link: Link | None = None

    def __enter__(self) -> Self:
        return self.start()

    def __exit__(self, *_: object) -> None:
        self.stop()

    def start(self) -> Self:
        """Starts the processes, and returns once they serve clients."""
        if self._link and self._link.is_open:
            raise Error(f"this {type(self).__name__} has been started already")
        self._link = Link(self._kind)
        try:
            self._ask("start", self._options, self._port, *self._shape)
        except Error:
            self.stop()
            raise
        return self

    def stop(self) -> None:
        """Kills the processes and removes their files."""
        if self._link:
            self._link.close()

    def reset(self) -> None:
        """Returns to the state after `start`, and starts if necessary.

        Removes all keys, functions, scripts and statistics, and sets the clock back. After a fault, or a
        change of roles, slots, users or configuration, it replaces all processes, on the same ports.
        """
        if self._link and self._link.is_open:
            self._ask("reset")
        else:
            self.start()

    def advance_clock(self, seconds: float) -> None:
        """Moves the nodes' clock forward, so that keys expire. Timeouts still take their real time."""
        if seconds < 0:
            raise ValueError("the clock cannot go back")
        self._ask("advance_clock", round(seconds * 1000))

    def settle(self, timeout_s: float = TIMEOUT_S) -> None:
        """Waits until the servers without a fault agree, serve all keys, and have their replicas linked."""
        self._ask("settle", timeout_s)

    def heal(self) -> None:
        """Ends all faults: resumes paused servers, starts killed ones, ends a partition. Then it settles."""
        self._ask("heal")

    def _ask(self, method: str, *args: object) -> Any:
        if not (self._link and self._link.is_open):
            raise Error(f"this {type(self).__name__} is not running: use `with`, or call start()")
        return self._link.ask(method, *args)

    def _index(self, server: Server) -> int:
        if server not in self._servers:
            raise ValueError(f"{server!r} is not part of this {type(self).__name__}")
        return self._servers.index(server)

    def _server(self, method: str, *args: object) -> Server:
        index: int = self._ask(method, *args)
        return self._servers[index]


class Server:
    """One process of a setup. The object and its port stay the same when the process is replaced."""

    host = HOST

    def __init__(self, setup: Setup, index: int) -> None:
        self._setup, self._number = setup, index

    def __repr__(self) -> str:
        return f"<server {self._number} of a {type(self._setup).__name__}>"

    def _do(self, method: str) -> Any:
        return self._setup._ask(method, self._number)

    @property
    def port(self) -> int:
        return int(self._do("port"))

    @property
    def url(self) -> str:
        """`redis://127.0.0.1:PORT`, with the password if the configuration has `requirepass`."""
        return str(self._do("url"))

    @property
    def log(self) -> str:
        """All that the server has logged."""
        return str(self._do("log"))

    def kill(self) -> None:
        """Sends SIGKILL, and returns when the process is gone."""
        self._do("kill")

    def pause(self) -> None:
        """Sends SIGSTOP: connections stay open, and nothing answers."""
        self._do("pause")

    def resume(self) -> None:
        """Ends a pause."""
        self._do("resume")

    def restart(self) -> None:
        """Starts the server again, and returns once it answers. If it runs, it first saves and exits."""
        self._do("restart")


class Node(Setup, Server):
    """A single server without cluster mode. It gets a free port, unless `port` is given."""

    def __init__(self, *, config: Config | None = None, port: int | None = None) -> None:
        Setup.__init__(self, "node", (), 1, config, port)
        Server.__init__(self, self, 0)


class Cluster(Setup):
    """A cluster of `shards` primaries with `replicas` replicas each. `port` is the first of their ports.

    With `proxy`, the next port serves the whole cluster as one server, with unsharded databases 1 to 15.
    """

    def __init__(
        self,
        *,
        shards: int = 3,
        replicas: int = 1,
        proxy: bool = False,
        config: Config | None = None,
        port: int | None = None,
    ) -> None:
        if shards < 1 or replicas < 0:
            raise ValueError("a cluster needs at least 1 shard, and at least 0 replicas")
        count = shards * (replicas + 1)
        super().__init__("cluster", (count, replicas, proxy), count, config, port)
        self._has_proxy = proxy

    @property
    def url(self) -> str:
        """The URL of a node without a fault, for a client that knows clusters."""
        return self._server("any_intact").url

    @property
    def proxy_url(self) -> str:
        """The URL of the whole cluster, for a client that knows no clusters. It needs `proxy=True`."""
        if not self._has_proxy:
            raise Error("this Cluster has no proxy port: create it with proxy=True")
        return str(self._ask("url", len(self._servers)))

    @property
    def nodes(self) -> tuple[Server, ...]:
        """All nodes, in the order of their ports."""
        return self._servers

    @property
    def primaries(self) -> tuple[Server, ...]:
        """The nodes that own slots, in the order of their first slots."""
        return tuple(self._servers[index] for index in self._ask("primaries"))

    def slot_of(self, key: str | bytes) -> int:
        return int(self._ask("slot_of", key.encode() if isinstance(key, str) else key))

    def primary_of(self, key: str | bytes) -> Server:
        """The owner of the key's slot. A failed node is the owner until its replica has taken over."""
        return self._server("owner", self.slot_of(key))

    def replicas_of(self, key: str | bytes) -> tuple[Server, ...]:
        return tuple(self._servers[index] for index in self._ask("replicas", self.slot_of(key)))

    def partition(self, *nodes: Server) -> None:
        """Cuts these nodes off from the others, in place of an earlier partition. Clients reach all nodes."""
        if not 0 < len(set(nodes)) < len(self._servers):
            raise ValueError("a partition needs nodes on both sides")
        self._ask("partition", [self._index(node) for node in nodes])

    def failover(self, node: Server) -> Server:
        """Promotes this replica, or the best replica of this primary, and returns it. No write is lost."""
        return self._server("failover", self._index(node))

    def reshard(self, slots: Iterable[int], *, to: Server) -> None:
        """Moves these slots with their keys to a primary."""
        self._ask("reshard", list(slots), self._index(to))


class Sentinels(Setup):
    """A primary with replicas, and the sentinels that watch it. `port` is the first of their ports."""

    name = PRIMARY_NAME

    def __init__(
        self, *, replicas: int = 1, sentinels: int = 3, config: Config | None = None, port: int | None = None
    ) -> None:
        if sentinels < 1 or replicas < 0:
            raise ValueError("there must be at least 1 sentinel, and at least 0 replicas")
        super().__init__("sentinel", (replicas, sentinels), 1 + replicas + sentinels, config, port)
        self._node_count = 1 + replicas

    @property
    def nodes(self) -> tuple[Server, ...]:
        """The primary and the replicas, in the order of their ports."""
        return self._servers[: self._node_count]

    @property
    def sentinels(self) -> tuple[Server, ...]:
        return self._servers[self._node_count :]

    @property
    def addresses(self) -> list[tuple[str, int]]:
        """The sentinels' hosts and ports, as `redis.Sentinel` takes them."""
        return [(sentinel.host, sentinel.port) for sentinel in self.sentinels]

    @property
    def primary(self) -> Server:
        """The node that the sentinels send clients to."""
        return self._server("primary")

    def failover(self) -> Server:
        """Makes the sentinels promote a replica, and returns it. No write is lost."""
        return self._server("failover")
