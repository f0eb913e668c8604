"""The cluster under test, the single server that it is compared with, and how clients reach both."""

import ssl
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from datetime import datetime
from functools import partial
from itertools import count
from pathlib import Path
from typing import NamedTuple

from ctl.roles.plan.voters import VOTERS_MIN
from ctl.snapshot import keys_by_database, parse_cluster_nodes, parse_info
from gossip.slots import SLOT_COUNT, SlotSet, key_slot
from shoal.testing import Cluster, Node, Server, Tls
from waiting import wait_until
from whole_cluster.connection import Connection, Request
from whole_cluster.effects import Effects
from whole_cluster.outages import Layout, Outages, ShardLayout
from whole_cluster.scenario import Setup
from wire import REPLY_DEADLINE_S

MAXMEMORY_BYTES = 100 << 20
OUTPUT_LIMIT_BYTES = 8 << 20
FIRST_PASSWORD = "first"
GLANCE_S = 1.0
"""How long to wait for a node that may be paused, if another one would do."""

_KEY_SAVE_DELAY_US = 1000
_USERS = {
    "app": "~* &* +@all -@admin",
    "tenant": "~*tenant* &a &b +@all -@admin -@dangerous -function -script",
}


class Shard(NamedTuple):
    primary: Server
    replicas: list[Server]
    slots: SlotSet

    @property
    def members(self) -> list[Server]:
        return [self.primary, *self.replicas]


class Deployment:
    """`planned_effects` are those of all events to come, `effects` those of the current round."""

    def __init__(self, setup: Setup, planned_effects: Effects, certificates: Path, log: Path) -> None:
        self.setup = setup
        self.planned_effects = planned_effects
        self.effects = Effects.NONE
        self.outages = Outages(Layout(frozenset(), [], [], 0))
        self.is_cache = setup.cache  # when the round began
        self.minimums: set[int] = set()  # the values of `Setup.minimum_copies` that a node may have
        # It is short only if an event needs that, since a busy machine can make it expire.
        self._node_timeout_ms = 3000 if Effects.ISOLATES in planned_effects else 8000
        self._certificates, self._log = certificates, log
        self.user = "app" if setup.restricted else "default"
        self.passwords = dict.fromkeys([self.user, *_USERS], FIRST_PASSWORD)
        self.passwords["default"] = FIRST_PASSWORD if setup.restricted else ""
        self.new_names = {name.encode(): f"RENAMED-{name}".encode() for name in setup.renamed}
        files = [certificates / name for name in ("ca.crt", "node.crt", "node.key")]
        self._tls = _context(*files) if setup.tls else None
        self.single = Node(config=self._common_config() | {"cache": "yes"})
        data_nodes = setup.shards * (1 + setup.replicas)
        self.cluster = Cluster(
            shards=setup.shards,
            replicas=setup.replicas,
            proxy=True,
            tls=Tls(*files) if setup.tls else None,
            config=self._common_config() | self._cluster_config(),
            voters=setup.voters and data_nodes >= 3,
            witness=setup.witness and data_nodes >= 2,
        )
        self.voters: list[Server] = []  # the named ones, when the round began
        self.witnesses: list[Server] = []
        self.servers: dict[int, Server] = {}
        self.proxy_port = 0
        self.deleted_users: set[bytes] = set()

    def another(self, setup: Setup) -> Deployment:
        """One without events, which shares the log and the first mode."""
        return Deployment(replace(setup, cache=self.setup.cache), Effects.NONE, self._certificates, self._log)

    def _common_config(self) -> dict:
        config = {
            "rename-command": [f"{old.decode()} {new.decode()}" for old, new in self.new_names.items()],
            "user": [f"{name} on >{FIRST_PASSWORD} {rules}" for name, rules in _USERS.items()],
            "notify-keyspace-events": "KA" if self.setup.live_import == "notifications" else "K$",
            "stream-idmp-duration": 86400,
        }
        if self.setup.limits:
            config["maxmemory"], config["maxmemory-policy"] = MAXMEMORY_BYTES, "allkeys-lru"
            config["client-output-buffer-limit"] = f"normal {OUTPUT_LIMIT_BYTES} 0 0"
        return config

    def _cluster_config(self) -> dict:
        setup = self.setup
        config = {
            "worker-threads": setup.workers,
            "cluster-node-timeout": self._node_timeout_ms,
            "min-replicas-acknowledge-timeout": 4000,
            "cluster-require-full-coverage": "yes" if setup.full_coverage else "no",
            "cluster-allow-replica-migration": "yes" if setup.replica_migration else "no",
            "cluster-one-shard": "yes" if setup.one_shard else "no",
            "track-idle-time": "yes" if setup.idle_times else "no",
        }
        if setup.restricted:
            config["requirepass"] = self.passwords["default"]
        if setup.compression:
            config["string-compression"] = "yes"
            config["list-compress-depth"] = 1
        if setup.limits:
            config["maxmemory-protected-databases"] = 1
        if setup.slow_snapshots:
            config["rdb-key-save-delay"] = _KEY_SAVE_DELAY_US
        if setup.cache:
            config["cache"] = "yes"
        if setup.aof:
            config |= {"appendonly": "yes", "appendfsync": setup.aof}
        if setup.minimum_copies:
            config |= directives_for(setup.minimum_copies)
        return config

    @contextmanager
    def running(self) -> Iterator[None]:
        with self.single, self.cluster:
            self.proxy_port = self.cluster.proxy_port
            self.find_servers()
            assert self._modes() == {"cache" if self.setup.cache else "durable"}
            yield

    def _modes(self) -> set[str]:
        return {self.info(each, "INFO", "persistence")["durability_mode"] for each in self.servers.values()}

    def find_servers(self) -> None:
        self.servers = {server.port: server for server in self.cluster.nodes}

    def begin_round(self, effects: Effects) -> None:
        """For a cluster at rest. `effects` are those that the round's events have on a cache."""
        modes = self._modes()
        assert len(modes) == 1, f"the nodes have the modes {modes}"
        self.is_cache = self.is_cache and modes == {"cache"}
        self.effects = effects if self.is_cache else effects & ~Effects.ANY_LOSS
        # A change of the minimum that has failed may have reached some nodes.
        self.minimums = set() if self.is_cache else set(map(self._minimum_of, self.servers.values()))
        self._find_voters()
        for server in self.servers.values() if self.setup.compression else ():
            self.call(server, "DEBUG", "FORCE-COMPRESSION", 1)
        self.outages = Outages(self._layout())

    def _minimum_of(self, server: Server) -> int:
        replicas, policy = (self.call(server, "CONFIG", "GET", name)[1] for name in directives_for(0))
        return 0 if replicas == b"0" else 1 if policy == b"shrink" else int(replicas) + 1

    def copies_needed(self, size: int) -> int:
        """At most, for a write in a shard of so many nodes; 0 in a cache."""
        return max((copies_for(each, size) for each in self.minimums), default=0)

    def allow_minimum(self, minimum: int) -> None:
        """Call it before any node gets that setting."""
        self.minimums.add(minimum)
        for shard in self.outages.layout.shards:
            shard.minimum_copies = self.copies_needed(len(shard.members))

    def _layout(self) -> Layout:
        shards = [shard for shard in self.shards() if shard.slots]
        anchored = [shard for slot in self.anchors() for shard in shards if slot in shard.slots]
        return Layout(
            nodes=frozenset(self.servers),
            shards=[
                ShardLayout(
                    each.primary.port, ports(each.members), each.slots, self.copies_needed(len(each.members))
                )
                for each in anchored
            ],
            electorates=[ports(self.voters or [shard.primary for shard in shards])],
            node_timeout_s=self._node_timeout_ms / 1000,
            is_cache=self.is_cache,
            needs_full_coverage=self.setup.full_coverage,
            full_sync_s=self._full_sync_s(shards) if self.setup.slow_snapshots else 0,
        )

    def _full_sync_s(self, shards: list[Shard]) -> float:
        """All keys may move to one shard, and its sync may have to wait for another snapshot."""
        keys = sum(
            sum(keys_by_database(self.info(each.primary, "INFO", "keyspace")).values()) for each in shards
        )
        return 2 * keys * _KEY_SAVE_DELAY_US / 1e6

    def _find_voters(self) -> None:
        named = self.info(self.shard(0).primary, "INFO", "cluster").get("cluster_voters", "")
        self.voters = [each for each in self.servers.values() if each.node_id in named]
        empty = [shard.primary for shard in self.shards() if not shard.slots]
        self.witnesses = [server for server in empty if server in self.voters]
        if not self.is_cache and len(self.servers) >= VOTERS_MIN:
            assert self.voters, "a durable cluster has no named voters"
            self.await_records()

    def await_records(self) -> None:
        for shard in self.shards():
            if shard.slots:
                wait_until(partial(self._is_recorded, shard), "a shard's record has its nodes and minimum")

    def _is_recorded(self, shard: Shard) -> bool:
        info = self.info(shard.primary, "CLUSTER", "INFO")
        copies = copies_for(self._minimum_of(shard.primary), len(shard.members))
        has_all = all(server.node_id in info.get("shard_in_sync", "") for server in shard.members)
        return has_all and int(info["shard_min_copies"]) == copies

    @property
    def may_read_stale(self) -> bool:
        return Effects.ISOLATES in self.effects and self.is_cache

    @property
    def can_fail_over(self) -> bool:
        return self.setup.shards > 2 or bool(self.voters)

    def note(self, text: str) -> None:
        with self._log.open("a") as log:
            log.write(f"{datetime.now().time().isoformat('milliseconds')} {text}\n")

    # Connections

    def login(self, user: str) -> list[Request]:
        return [("AUTH", user, self.passwords[user])] if self.passwords[user] else []

    def dial(self, port: int, timeout_s: float = REPLY_DEADLINE_S) -> Connection:
        return Connection(port, self._tls, self.new_names, timeout_s)

    def connect(
        self, port: int, *greeting: Request, user: str = "default", timeout_s: float = REPLY_DEADLINE_S
    ) -> Connection:
        connection = self.dial(port, timeout_s)
        try:
            connection.ask([*self.login(user), *greeting])
        except BaseException:
            connection.close()
            raise
        return connection

    def connect_single(self, *greeting: Request) -> Connection:
        connection = Connection(self.single.port, None, self.new_names, REPLY_DEADLINE_S)
        connection.ask(greeting)
        return connection

    def call(self, server: Server, *request: bytes | str | int, timeout_s: float = REPLY_DEADLINE_S):
        with self.connect(server.port, timeout_s=timeout_s) as connection:
            return connection.call(*request)

    def info(self, server: Server, *request: str) -> dict[str, str]:
        return parse_info(self.call(server, *request).decode())

    # Topology

    def shards(self) -> list[Shard]:
        """As the first node that answers sees them, which during a round may be out of date."""
        if self.setup.autopilot and self.effects.is_fault:  # it may have replaced nodes
            self.find_servers()
        lines = parse_cluster_nodes(wait_until(self._node_table, "any node answers").decode())
        servers = self.servers
        known = [(line, servers[line.address.port]) for line in lines if _port(line) in servers]
        known.sort(key=lambda each: each[1].port)
        return [
            Shard(primary, [server for each, server in known if each.primary_id == line.node_id], line.slots)
            for line, primary in known
            if line.is_primary
        ]

    def _node_table(self) -> bytes | None:
        for port in self.servers:
            with suppress(OSError), self.connect(port, timeout_s=GLANCE_S) as connection:
                [reply] = connection.exchange(("CLUSTER", "NODES"))
                if reply.startswith(b"$") and reply.count(b"@") > 1:
                    return reply.split(b"\r\n")[1]
        return None

    def owner(self, slot: int) -> Shard:
        found = wait_until(lambda: [each for each in self.shards() if slot in each.slots], "an owner")
        return found[0]

    def anchors(self) -> list[int]:
        """A slot of each original shard. These never move, so they identify the shards."""
        shards = self.setup.shards
        return [(2 * number + 1) * SLOT_COUNT // (2 * shards) for number in range(shards)]

    def shard(self, number: int) -> Shard:
        return self.owner(self.anchors()[number % self.setup.shards])

    def key_of_each_shard(self) -> list[bytes]:
        keys = (b"key:%d" % number for number in count())
        owners = [shard for shard in self.shards() if shard.slots]
        return [next(key for key in keys if key_slot(key) in shard.slots) for shard in owners]


def ports(servers: Iterable[Server]) -> frozenset[int]:
    return frozenset(server.port for server in servers)


def copies_for(minimum: int, size: int) -> int:
    """Those that a write needs in a shard of `size` nodes. `minimum` is as in `Setup`."""
    return minimum or (size // 2 + 1 if size > 2 else 1)


def directives_for(minimum: int) -> dict[str, object]:
    """0 gives the defaults, 1 lets the last node write alone, and more fixes the number of copies."""
    return {
        "min-replicas-to-acknowledge": minimum and max(minimum - 1, 1),
        "min-replicas-policy": "shrink" if minimum == 1 else "refuse",
    }


def _port(line) -> int | None:
    return line.address and line.address.port


def _context(authority: Path, certificate: Path, key: Path) -> ssl.SSLContext:
    context = ssl.create_default_context(cafile=authority)
    context.load_cert_chain(certificate, key)
    return context
