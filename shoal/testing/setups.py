"""What tests use: a node, a cluster, or a primary with sentinels, and the servers in them.

Every method blocks until its work is done, needs no event loop, and raises Error if it fails.
"""

from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any, Self

from shoal.testing.link import Error, SupervisorLink
from shoal.testing.options import Config, NodeOptions, Options, Program, Tls

HOST = "127.0.0.1"
PRIMARY_NAME = "mymaster"
TIMEOUT_S = 60.0


class Setup:
    """Processes that run from `start` to `stop`, or for the length of a `with` block."""

    def __init__(self, kind: str, options: Options) -> None:
        self._kind, self._options = kind, options
        self._first_port = options.port
        self._servers = tuple(Server(self, offset) for offset in range(len(options.nodes)))
        self._by_offset = dict(enumerate(self._servers))  # also those that were added later
        self._directory: Path | None = None
        self._link: SupervisorLink | None = None

    def __enter__(self) -> Self:
        return self.start()

    def __exit__(self, *_: object) -> None:
        self.stop()

    @property
    def directory(self) -> Path:
        """What `ctl --dir` takes. It holds ctl's record and the servers' directories."""
        if self._directory is None:
            raise self._not_running()
        return self._directory

    def start(self) -> Self:
        """Starts the processes, and returns once they serve clients."""
        if self._link and self._link.is_open:
            raise Error(f"this {type(self).__name__} has been started already")
        self._link = SupervisorLink(self._kind)
        try:
            self._first_port, self._directory = self._ask("start", self._options)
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
            raise self._not_running()
        return self._link.ask(method, *args)

    def _not_running(self) -> Error:
        return Error(f"this {type(self).__name__} is not running: use `with`, or call start()")

    def _port_at(self, offset: int) -> int:
        if self._first_port is None:
            raise self._not_running()
        return self._first_port + offset

    def _port_of(self, server: Server) -> int:
        if server._setup is not self:
            raise ValueError(f"{server!r} is not part of this {type(self).__name__}")
        return server.port

    def _server_at(self, port: int) -> Server:
        offset = port - self._port_at(0)
        return self._by_offset.setdefault(offset, Server(self, offset))

    def _server(self, method: str, *args: object) -> Server:
        return self._server_at(self._ask(method, *args))


class Server:
    """One process of a setup. The object and its port stay the same when the process is replaced."""

    host = HOST

    def __init__(self, setup: Setup, offset: int) -> None:
        self._setup, self._offset = setup, offset

    def __repr__(self) -> str:
        name = self.address if self._setup._first_port else self._offset
        return f"<server {name} of a {type(self._setup).__name__}>"

    def _do(self, method: str, *args: object) -> Any:
        return self._setup._ask(method, self.port, *args)

    @property
    def port(self) -> int:
        return self._setup._port_at(self._offset)

    @property
    def address(self) -> str:
        """The server's address, as `127.0.0.1:PORT`."""
        return f"{self.host}:{self.port}"

    @property
    def directory(self) -> Path:
        """Where the server keeps its configuration, its log and its data."""
        if self._setup._directory is None:
            raise self._setup._not_running()
        return self._setup._directory / str(self.port)

    @property
    def pid(self) -> int:
        """The ID of its latest process."""
        return int(self._do("pid"))

    @property
    def node_id(self) -> str:
        """Its ID in the cluster, also while it is down. It is empty without cluster mode."""
        return str(self._do("node_id"))

    @property
    def url(self) -> str:
        """The URL for clients: `redis://127.0.0.1:PORT`, or `rediss://` with TLS.

        It includes the password, if there is one.
        """
        return str(self._do("url"))

    @property
    def log(self) -> str:
        """All that the server has logged."""
        return str(self._do("log"))

    def call(self, *arguments: str | bytes | float) -> Any:
        """Sends a command on a new connection, and returns the RESP2 reply: bytes, int, list or None.

        An error reply raises Error with its text.
        """
        if not arguments or not all(isinstance(each, str | bytes | int | float) for each in arguments):
            raise TypeError("a command consists of one or more strings, bytes and numbers")
        return self._do("call", arguments)

    def kill(self) -> None:
        """Sends SIGKILL, and returns when the process is gone."""
        self._do("kill")

    def pause(self) -> None:
        """Sends SIGSTOP: connections stay open, and nothing answers.

        A node that shares a proxy port first leaves it, and closes its connections there.
        """
        self._do("pause")

    def resume(self) -> None:
        """Ends a pause."""
        self._do("resume")

    def restart(self) -> None:
        """Starts the server again, and returns once it answers. If it runs, it first saves and exits."""
        self._do("restart")


class Node(Server, Setup):
    """A single server without cluster mode. It gets a free port, unless `port` is given."""

    def __init__(
        self,
        *,
        config: Config | None = None,
        port: int | None = None,
        tls: Tls | None = None,
        server: Program = None,
    ) -> None:
        Setup.__init__(
            self, "node", Options(NodeOptions.of(config, server), (NodeOptions.of({}),), port, tls)
        )
        Server.__init__(self, self, 0)


class Cluster(Setup):
    """A cluster of `shards` primaries (3) with `replicas` replicas each (1). `port` is their first port.

    `one_shard` takes any keys, like a single server. It implies `proxy`, and by default 2 replicas that vote.

    With `proxy`, the next port serves the whole cluster as one server, with unsharded databases 1 to 15.
    `node_config` has additional directives for each node, primaries first; `server` and `zones` may be such
    lists too. Fewer zones are spread over the nodes of each shard. With `joined=False` the nodes stay empty
    and know no others, and `shards` may be 0.

    With `voters`, replicas vote too, so that one or two shards can fail over. `witness` implies that, and
    adds a last node, which only votes. Its zone is `witness`, unless `zones` has one for every node.
    """

    def __init__(
        self,
        *,
        shards: int | None = None,
        replicas: int | None = None,
        proxy: bool = False,
        one_shard: bool = False,
        config: Config | None = None,
        port: int | None = None,
        tls: Tls | None = None,
        server: Program | Sequence[Program] = None,
        node_config: Sequence[Config] = (),
        zones: Sequence[str] = (),
        joined: bool = True,
        voters: bool = False,
        witness: bool = False,
    ) -> None:
        if one_shard and shards not in (None, 1):
            raise ValueError("`one_shard` needs exactly 1 shard")
        shards = (1 if one_shard else 3) if shards is None else shards
        replicas = (2 if one_shard else 1) if replicas is None else replicas
        proxy, voters = proxy or one_shard, voters or (one_shard and joined and replicas > 1)
        if shards < int(joined) or replicas < 0:
            raise ValueError("a cluster needs at least 1 shard, and at least 0 replicas")
        count = shards * (replicas + 1) + witness
        if (voters or witness) and not (joined and count >= 3):
            raise ValueError("`voters` and `witness` need a joined cluster of at least 3 nodes")
        if isinstance(server, Sequence) and not isinstance(server, str):
            common, servers = NodeOptions.of(config), list(server)
        else:
            common, servers = NodeOptions.of(config, server), [None] * count
        configs = [dict(each) for each in node_config or [{}] * count]
        if len(servers) != count or len(configs) != count:
            raise ValueError(f"`server` and `node_config` need an item for each of the {count} nodes")
        for index, own in enumerate(configs if zones else ()):
            turn = index if len(zones) in (count, count - witness) else sum(divmod(index, shards))
            own["availability-zone"] = zones[turn % len(zones)]
        if witness and 0 < len(zones) != count:
            configs[-1]["availability-zone"] = "witness"
        nodes = tuple(map(NodeOptions.of, configs, servers, strict=False))
        kind = {"proxy": proxy, "joined": joined, "voters": voters, "witness": witness}
        super().__init__("cluster", Options(common, nodes, port, tls, replicas, one_shard=one_shard, **kind))

    @property
    def url(self) -> str:
        """The URL of a node without a fault, for a client that knows clusters."""
        return self._server("any_intact").url

    @property
    def proxy_url(self) -> str:
        """The URL of the whole cluster, for a client that knows no clusters. It needs `proxy=True`."""
        return str(self._ask("url", self.proxy_port))

    @property
    def proxy_port(self) -> int:
        """The port of `proxy_url`, which all nodes share."""
        if not self._options.proxy:
            raise Error("this Cluster has no proxy port: create it with proxy=True")
        return self._port_at(len(self._servers))

    @property
    def nodes(self) -> tuple[Server, ...]:
        """All nodes in ctl's record, oldest first."""
        if not (self._link and self._link.is_open):
            return self._servers
        return tuple(map(self._server_at, self._ask("ports")))

    @property
    def primaries(self) -> tuple[Server, ...]:
        """The nodes that own slots, in the order of their first slots."""
        return tuple(map(self._server_at, self._ask("primaries")))

    @property
    def voters(self) -> tuple[Server, ...]:
        """The nodes that vote: the named voters, or else the primaries."""
        return tuple(map(self._server_at, self._ask("voters")))

    def slot_of(self, key: str | bytes) -> int:
        return int(self._ask("slot_of", key.encode() if isinstance(key, str) else key))

    def primary_of(self, key: str | bytes) -> Server:
        """The owner of the key's slot. A failed node is the owner until its replica has taken over."""
        return self._server("owner", self.slot_of(key))

    def replicas_of(self, key: str | bytes) -> tuple[Server, ...]:
        return tuple(map(self._server_at, self._ask("replicas", self.slot_of(key))))

    def partition(self, *nodes: Server) -> None:
        """Cuts these nodes off from the others, in place of an earlier partition. Clients reach all nodes."""
        if not 0 < len(set(nodes)) < len(self.nodes):
            raise ValueError("a partition needs nodes on both sides")
        self._ask("partition", [self._port_of(node) for node in nodes])

    def reconnect(self) -> None:
        """Ends the partition. Unlike `heal`, it leaves other faults alone and does not settle."""
        self._ask("partition", [])

    def start_node(self, *, config: Config | None = None, server: Program = None) -> Server:
        """Starts an empty node that knows no others. The arguments override those of the Cluster."""
        return self._server("start_node", NodeOptions.of(config, server))

    def form(self, *nodes: Server, replicas: int = 0, slots: Sequence[tuple[int, int]] = ()) -> None:
        """Makes a cluster of these unjoined nodes, or of all. The first ones become the primaries.

        `slots` has the first and last slot of each primary; by default they get equal shares.
        """
        self._ask("form", [self._port_of(node) for node in nodes or self.nodes], replicas, list(slots))

    def join(self, node: Server, *, replica_of: Server | None = None) -> Server:
        """Adds an unjoined node as a replica, or as a primary without slots. Returns it once all agree."""
        self._ask("join", self._port_of(node), replica_of and self._port_of(replica_of))
        return node

    def failover(self, node: Server) -> Server:
        """Promotes this replica, or the best replica of this primary, and returns it. No write is lost."""
        return self._server("failover", self._port_of(node))

    def reshard(self, slots: Iterable[int], *, to: Server) -> None:
        """Moves these slots with their keys to a primary."""
        self._ask("reshard", list(slots), self._port_of(to))


class Sentinels(Setup):
    """A primary with replicas, and the sentinels that watch it. `port` is the first of their ports."""

    name = PRIMARY_NAME

    def __init__(
        self, *, replicas: int = 1, sentinels: int = 3, config: Config | None = None, port: int | None = None
    ) -> None:
        if sentinels < 1 or replicas < 0:
            raise ValueError("there must be at least 1 sentinel, and at least 0 replicas")
        nodes = (NodeOptions.of({}),) * (1 + replicas + sentinels)
        super().__init__("sentinel", Options(NodeOptions.of(config), nodes, port, replicas=replicas))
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
