"""What a run does, as plain data: the cluster's set-up, its clients, and rounds of events."""

from dataclasses import MISSING, dataclass, fields
from typing import Any


def _as_code(self: Any) -> str:
    """Leaves out the defaults, so that a shrunk scenario can be pasted into a test."""
    arguments = [
        f"{value!r}" if field.default is MISSING else f"{field.name}={value!r}"
        for field in fields(self)
        if (value := getattr(self, field.name)) != field.default
    ]
    return f"{type(self).__name__}({', '.join(arguments)})"


@dataclass(frozen=True)
class Setup:
    """The defaults are what shrinking tends towards."""

    shards: int = 3
    replicas: int = 1
    workers: int = 1
    cache: bool = False  # at the start; an event may convert it
    aof: str = ""  # a cache's value of appendfsync, if it has an AOF
    minimum_copies: int = 0  # of a durable write; 0 follows the shard's size
    tls: bool = False
    restricted: bool = False  # the default user has a password, and clients log in as a user without @admin
    renamed: tuple[str, ...] = ()
    limits: bool = False  # on memory, with eviction, and on clients' output
    indexes: int = 0
    replica_migration: bool = True
    one_shard: bool = False  # the only shard takes any keys, so no client uses a hash tag
    voters: bool = False  # named ones in a cache too, if there are three nodes
    witness: bool = False  # implies `voters`
    autopilot: bool = False
    slow_snapshots: bool = False  # saves, syncs, reshards and backups stay open while clients write
    compression: bool = False  # of every eligible string; a node that restarts in a round is not forced
    idle_times: bool = False  # every key records when it was last used
    full_coverage: bool = True  # a shard without a primary stops the others
    archive: str = ""  # `ctl cluster archive` runs, with this value of --every
    live_import: str = ""  # another cluster follows this one by "replication" or "notifications"

    __repr__ = _as_code


@dataclass(frozen=True)
class Client:
    """`workload` is a name in `WORKLOADS`. An `unsharded` client gets a database to itself."""

    workload: str
    proxy: bool = False
    unsharded: bool = False
    protocol: int = 2
    seed: int = 0

    __repr__ = _as_code


@dataclass(frozen=True)
class Event:
    """`kind` is a name in `EVENTS`. It begins `after_s` into its round; a fault lasts `for_s`."""

    kind: str
    shard: int = 0
    after_s: float = 0
    for_s: float = 0
    seed: int = 0

    __repr__ = _as_code


@dataclass(frozen=True)
class Scenario:
    """The events of a round overlap. The `probes`, names in `PROBES`, run after the last round."""

    setup: Setup
    clients: list[Client]
    rounds: list[list[Event]]
    probes: tuple[str, ...] = ()

    __repr__ = _as_code
