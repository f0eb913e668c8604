"""Runs turns on a primary, makes every kind of copy of its data, and compares each with the original.

No comparison races with the clock. Before it, all clients are disconnected and the nodes are frozen
(`Node.freeze`), so even expired keys must be equal. Some copies leave out what has expired; these are
compared without everything that had expired once the copy was read.
"""

import time
import traceback
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from itertools import groupby, islice
from typing import Any

from random_commands.clients import CHECKPOINT, MEMORY, RESYNC, SAME_EVERYWHERE, Clients, Turn
from random_commands.data_set import NEVER, DataSet, alive_at, differences, read_data_set, read_indexes
from random_commands.generator import Request
from random_commands.indexes import QUERIES
from random_commands.nodes import Node, Servers
from random_commands.settings import compression, defragmentation, directives
from shoal.testing.options import Config

Check = tuple[str, Callable[[DataSet], None]]
"""The name of a copy, and a function that makes the copy and compares it with the original."""

REPLICA = "the replica"
WITH_AOF = {"appendonly": "yes", "client-output-buffer-limit": "pubsub 64kb 0 0"}
_SNAPSHOT_FIELDS = ("aof_rewrite_in_progress", "aof_rewrite_scheduled", "rdb_bgsave_in_progress")
_SHOWN_DIFFERENCES = 5


class CheckError(Exception):
    """`check` is the copy that was being made. While clients are at work, that is the replica."""

    def __init__(self, check: str, cause: str) -> None:
        super().__init__(f"{check}: {cause}")
        self.check = check


def compare(original: Mapping[Any, Any], copy: Mapping[Any, Any]) -> None:
    assert original == copy, "\n".join(
        ["it differs", *islice(differences(original, copy), _SHOWN_DIFFERENCES)]
    )


def compare_alive(original: DataSet, copy: DataSet) -> None:
    now_ms = _now_ms()
    compare(alive_at(original, now_ms), alive_at(copy, now_ms))


class IndexResults:
    """What the indexes of a frozen node find now.

    Queries skip expired keys and fields even then, so documents that expire before a comparison are left out.
    """

    def __init__(self, node: Node, data_set: DataSet) -> None:
        seconds, microseconds = map(int, node.call(b"TIME"))
        self._alive = alive_at(data_set, seconds * 1000 + microseconds // 1000 - 1)
        self._results = read_indexes(node)

    def compare(self, copy: Node) -> None:
        both = self._results, read_indexes(copy)
        alive = alive_at(self._alive, _now_ms() + 1)
        expired = {name for (db, name), key in self._alive.items() if db == 0 and alive.get((0, name)) != key}
        compare(*({name: _without(expired, index) for name, index in each.items()} for each in both))


def _without(keys: set[bytes], index: dict[bytes, Any]) -> dict[bytes, Any]:
    answered = [query for query in QUERIES if isinstance(index[query], list)]
    return index | {query: [key for key in index[query] if key not in keys] for query in answered}


def _now_ms() -> int:
    return time.time_ns() // 1_000_000


def compare_replayed(node: Node, original: DataSet) -> None:
    wait_for_snapshots(node)
    node.call(b"DEBUG", b"LOADAOF")
    compare(original, read_data_set(node))


def compare_rewritten(node: Node, preamble: bytes, original: DataSet) -> None:
    """Call it after `compare_replayed`. It also keeps the AOF short for the next run."""
    node.ask([[b"CONFIG", b"SET", b"aof-use-rdb-preamble", preamble], [b"BGREWRITEAOF"]])
    compare_replayed(node, original)


def wait_for_snapshots(node: Node) -> None:
    def is_done() -> bool:
        fields = node.info(b"persistence")
        assert fields["aof_last_bgrewrite_status"] == "ok", "the rewrite has failed"
        return all(fields[name] == "0" for name in _SNAPSHOT_FIELDS)

    node.wait_until(is_done, "no snapshot runs")


def is_synced(replica: Node) -> bool:
    return replica.info(b"replication")["master_link_status"] == "up"


class Nodes(ABC):
    """A primary with a replica, and a third node. They serve one run after the other, until one fails."""

    database = 0
    """The one in which clients start."""

    def __init__(self, servers: Servers, primary: Node, replica: Node, other: Node) -> None:
        self.primary, self.replica, self.other = self.all = primary, replica, other
        self._clients = Clients(primary, replica, self.database)
        servers.callback(self._clients.close)

    def quick_checks(self) -> Iterator[Check]:
        """The copies that are compared at each checkpoint, and first at the end."""
        yield REPLICA, self.compare_replica

    @abstractmethod
    def checks(self) -> Iterator[Check]:
        """The copies that are compared only at the end, in order."""

    @abstractmethod
    def resync(self) -> None:
        """Breaks the replica's link."""

    def run(self, seed: int | None, turns: Sequence[Turn], last_check: str = "") -> None:
        """`seed` chooses the directives; None: the defaults. Raises CheckError."""
        with self._checking(REPLICA):
            self.reset(seed)
            for actor, group in groupby(turns, lambda turn: turn.actor):
                self.take_turn(actor, [request for turn in group for request in turn.requests])
            self._compare([*self.quick_checks(), *self.checks()], last_check)

    def _compare(self, checks: Iterable[Check], last_check: str = "") -> None:
        self._freeze()
        original = read_data_set(self.primary)
        for name, check in checks:
            with self._checking(name):
                check(original)
            if name == last_check:
                break

    @contextmanager
    def _checking(self, name: str) -> Iterator[None]:
        try:
            yield
            for node in self.all:
                node.check_health()
        except AssertionError as cause:
            raise CheckError(name, str(cause)) from cause
        except OSError as cause:
            ends = [f"{node.name} has ended:\n{node.log_end()}" for node in self.all if node.has_ended()]
            raise CheckError(name, "\n".join([traceback.format_exc(), *ends])) from cause

    def reset(self, seed: int | None) -> None:
        """With an odd seed, each node has its own thresholds."""
        same = [setting for setting in directives(seed) if setting[0] in SAME_EVERYWHERE]
        for number, node in enumerate(self.all):
            node.configure([*directives(seed and seed + number * (seed % 2)), *same])
            node.ask([defragmentation(seed), compression(seed and seed + number * (seed % 2))])
        self.primary.ask([[b"FLUSHALL"], [b"DEBUG", b"SET-ACTIVE-EXPIRE", b"1"]])
        self.primary.configure([(b"notify-keyspace-events", b""), (b"maxmemory-policy", b"noeviction")])
        self._thaw()

    def take_turn(self, actor: str, requests: list[Request]) -> None:
        if actor == CHECKPOINT:
            self._compare(self.quick_checks())
            self._thaw()
        elif actor == MEMORY:
            policy, free_bytes = requests[-1]
            limit = int(self.primary.info(b"memory")["used_memory"]) + int(free_bytes)
            self.primary.configure([(b"maxmemory-policy", policy), (b"maxmemory", b"%d" % limit)])
        elif actor == RESYNC:
            self.wait_for_replica()  # it takes no orders while it is loading
            self.resync()
        else:
            self._clients.send(actor, requests)

    def _freeze(self) -> None:
        self._clients.dismiss()
        self.primary.configure([(b"maxmemory", b"0")])
        self.primary.freeze()
        self.wait_for_replica()
        self.replica.freeze()
        self.other.freeze()

    def _thaw(self) -> None:
        for node in self.all:
            node.thaw()

    def wait_for_replica(self) -> None:
        self.replica.wait_until(
            lambda: is_synced(self.replica) and self.primary.call(b"WAIT", b"1", b"1000"), "it has caught up"
        )

    def compare_replica(self, original: DataSet) -> None:
        compare(original, read_data_set(self.replica))


class Standalone(Nodes):
    """The third node receives the copies that are not made in place."""

    def __init__(self, servers: Servers, config: Config) -> None:
        primary, replica = (servers.node(name, {**WITH_AOF, **config}) for name in ("primary", "replica"))
        super().__init__(servers, primary, replica, servers.node("other", config))
        self._indexes = IndexResults(primary, {})
        self.resync()
        self.wait_for_replica()

    def resync(self) -> None:
        self.replica.ask([[b"REPLICAOF", b"NO", b"ONE"], [b"REPLICAOF", *self.primary.address]])

    def quick_checks(self) -> Iterator[Check]:
        yield from super().quick_checks()
        yield "the replica's indexes", self._read_and_compare_indexes
        yield "DUMP and RESTORE", self._compare_restored

    def checks(self) -> Iterator[Check]:
        yield "a new replica", self._compare_synced
        yield "a new replica's indexes", partial(self._compare_indexes, self.other)
        yield "the replayed AOF", self._save_and_compare_replayed
        yield "the indexes of the replayed AOF", partial(self._compare_indexes, self.primary)
        yield "the replica's replayed AOF", partial(compare_replayed, self.replica)
        yield "the AOF rewritten as commands", partial(compare_rewritten, self.primary, b"no")
        yield "the indexes of the AOF rewritten as commands", partial(self._compare_indexes, self.primary)
        yield "the replica's AOF rewritten as an RDB", partial(compare_rewritten, self.replica, b"yes")
        yield "the indexes of the AOF rewritten as an RDB", partial(self._compare_indexes, self.replica)
        yield "the reloaded RDB", self._compare_reloaded
        yield "MIGRATE", self._compare_migrated

    def _read_and_compare_indexes(self, original: DataSet) -> None:
        self._indexes = IndexResults(self.primary, original)
        self._compare_indexes(self.replica, original)

    def _compare_indexes(self, node: Node, _original: DataSet) -> None:
        self._indexes.compare(node)

    def _compare_synced(self, original: DataSet) -> None:
        other = self.other
        other.call(b"REPLICAOF", *self.primary.address)
        other.wait_until(lambda: is_synced(other), "it has synced")
        other.call(b"REPLICAOF", b"NO", b"ONE")
        compare(original, read_data_set(other))

    def _compare_restored(self, original: DataSet) -> None:
        dumps = self.primary.ask(
            request for index, name in original for request in ([b"SELECT", b"%d" % index], [b"DUMP", name])
        )
        requests = [[b"FLUSHALL"]]
        for ((index, name), key), payload in zip(original.items(), dumps[1::2], strict=True):
            requests.append([b"SELECT", b"%d" % index])
            requests.append([b"RESTORE", name, b"%d" % max(key.expires_ms, 0), payload, b"ABSTTL"])
        self.other.ask(requests)
        compare_alive(original, read_data_set(self.other))

    def _save_and_compare_replayed(self, original: DataSet) -> None:
        """The RDB is loaded later, because that drops expired keys, but it is written from the original."""
        wait_for_snapshots(self.primary)
        self.primary.call(b"SAVE")
        compare_replayed(self.primary, original)

    def _compare_reloaded(self, original: DataSet) -> None:
        self.primary.call(b"DEBUG", b"RELOAD", b"NOSAVE")
        compare_alive(original, read_data_set(self.primary))

    def _compare_migrated(self, original: DataSet) -> None:
        """MIGRATE sends times to live, so an expiry time may shift by as long as the transfer took."""
        start_ms = _now_ms()
        self.other.call(b"FLUSHALL")
        for index, locations in groupby(original, lambda location: b"%d" % location[0]):
            migrate = [b"MIGRATE", *self.other.address, b"", index, b"60000", b"KEYS"]
            self.primary.ask([[b"SELECT", index], migrate + [name for _, name in locations]])
        copy = read_data_set(self.other)
        took_ms = _now_ms() - start_ms + 1
        for location in copy.keys() & original.keys():
            times_ms = original[location].expires_ms, copy[location].expires_ms
            if NEVER not in times_ms and max(times_ms) - min(times_ms) <= took_ms:
                copy[location] = copy[location]._replace(expires_ms=times_ms[0])
        compare_alive(original, copy)
        compare_alive({}, read_data_set(self.primary))
