"""`cluster-one-shard`: requests that combine any keys get the replies of a single server, on every port."""

from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import hiredis
import pytest

from connections import RawClient, raw_client
from gossip.slots import key_slot
from programs import program
from seeded import slow_after
from shoal.testing import Cluster, Node, Server
from waiting import wait_until

pytestmark = pytest.mark.costly

MODULE = """
from node.modules.api import READONLY, command

@command(b"KEY.COUNT", arity=1, group="module", since="1.0.0", flags=READONLY)
def key_count(call, argv):
    "Counts the keys of the selected database."
    return b":%d\\r\\n" % call.db.count
"""
FILL = ("MSET a 1 b 2 w_x 2 w_y 1", "RPUSH list x y", "SADD s1 1 2", "SADD s2 2 3", "ZADD z 1 2")
COPY_A = "return~redis.call('SET','copy',redis.call('GET','a'))"
SPANNING = {
    "commands": ("RENAME a c", "MSETNX d 1 e 2", "SINTERSTORE s3 s1 s2", "ZUNIONSTORE z2 2 z s1", "COPY b f"),
    "lists": ("LMOVE list other LEFT LEFT", "BRPOP none list 0", "BLMOVE other list LEFT LEFT 0"),
    "sort": ("SORT list BY w_* GET w_* GET #", "SORT list BY w_* GET w_* STORE b", "SORT no BY w_* STORE a"),
    "scripts": (
        f"EVAL {COPY_A} 0",
        "EVAL return~redis.call('MGET',KEYS[1],KEYS[2],'copy') 2 a b",
        "EVAL return~#redis.call('KEYS','w_*')+redis.call('DBSIZE') 0",
        "EVAL #!lua~flags=no-cluster\nredis.call('INCR','a')~return~redis.call('INCR','b') 1 a",
    ),
    "transaction": ("MULTI", "INCR a", "RENAME b c", "DBSIZE", "KEYS li*", "SCAN 0 MATCH z COUNT 99", "EXEC"),
    "flushes": ("MULTI", "FLUSHDB", "SET a 1", "FLUSHALL", "SET b 2", "DBSIZE", "EXEC"),
    "watch": ("WATCH a b", "MULTI", "RENAME a c", "DEL b list", "KEYS c", "EXEC"),
    "touched watch": ("WATCH a b", "INCR b", "MULTI", "RENAME a c", "EXEC"),
    "compaction": (
        "TS.CREATE raw LABELS kind raw",
        "TS.CREATE sums",
        "TS.CREATERULE raw sums AGGREGATION sum 10",
        "TS.MADD raw 1 1 raw 2 2 raw 11 5",
        "TS.RANGE sums - + LATEST",
        "MULTI",
        "TS.QUERYINDEX kind=raw",
        "EXEC",
    ),
    "search": (
        "FT.CREATE idx PREFIX 1 doc: SCHEMA n NUMERIC",
        "HSET doc:1 n 1",
        "FT.SEARCH idx *",
        "MULTI",
        "FT.SEARCH idx *",
        "EXEC",
        "FT.DROPINDEX idx",
    ),
    "databases": (
        "MOVE a 1",
        "COPY b c DB 1",
        "SELECT 1",
        "RENAME a b",
        "EVAL redis.call('SELECT',0)~return~redis.call('GET','b') 0",
    ),
    "module": ("KEY.COUNT",),
}
OF_EVERY_SERVER = ("commands", "lists", "sort", "scripts", "transaction", "watch")


def post(client: RawClient, *lines: str) -> None:
    """A tilde stands for a space within an argument."""
    for line in lines:
        client.send(hiredis.pack_command(tuple(each.replace("~", " ") for each in line.split(" "))))


def ask(client: RawClient, *lines: str) -> list[Any]:
    """The replies; an error as its text."""
    post(client, *lines)
    replies = [client.reply() for _ in lines]
    return [str(each) if isinstance(each, hiredis.ReplyError) else each for each in replies]


def digest(server: Server) -> Any:
    return server.call("DEBUG", "DIGEST")


def counted(client: RawClient) -> int:
    return int(client.call("INFO", "stats").split(b"one_shard_requests:")[1].split()[0])


class Shard:
    """A primary and a replica, each with a proxy port of its own."""

    def __init__(self, cluster: Cluster, ports: list[int]) -> None:
        self.cluster, self._ports = cluster, dict(zip(cluster.nodes, ports, strict=True))

    @property
    def primary(self) -> Server:
        return self.cluster.primaries[0]

    @property
    def replica(self) -> Server:
        return next(node for node in self._ports if node != self.primary)

    def proxy(self, node: Server) -> RawClient:
        return wait_until(lambda: RawClient((node.host, self._ports[node])), not_yet=ConnectionRefusedError)

    def connect(self, port: str) -> RawClient:
        if port == "own port":
            return raw_client(self.primary)
        return self.proxy(self.primary if port == "primary's proxy" else self.replica)

    def switch(self, value: str) -> None:
        for node in self._ports:
            node.call("CONFIG", "SET", "cluster-one-shard", value)

    def fail_over(self) -> None:
        successor = self.replica
        successor.call("CLUSTER", "FAILOVER")
        wait_until(lambda: successor.call("ROLE")[0] in ("master", b"master"))
        self.cluster.settle()


@contextmanager
def running(free_port: Callable[[], int], **config: Any) -> Iterator[Shard]:
    ports = [free_port(), free_port()]
    config |= {"cluster-one-shard": "yes", "cluster-databases": 2, "cluster-node-timeout": 60_000}
    own = [{"cluster-proxy-port": port} for port in ports]
    with Cluster(shards=1, replicas=1, config=config, node_config=own) as cluster:
        yield Shard(cluster, ports)
        assert not [node for node in cluster.nodes if "Traceback" in node.log]


@pytest.fixture(scope="module")
def module(tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("module") / "counting.py"
    path.write_text(MODULE)
    return path


@pytest.fixture(scope="module")
def single(module: Path) -> Iterator[Node]:
    with Node(config={"loadmodule": module}) as node:
        yield node


@pytest.fixture(scope="module", params=slow_after(1, [1, 3]), ids=["one thread", "workers"])
def shared(request: pytest.FixtureRequest, free_port: Callable[[], int], module: Path) -> Iterator[Shard]:
    with running(free_port, loadmodule=module, **{"worker-threads": request.param}) as shard:
        yield shard


@pytest.fixture
def shard(shared: Shard) -> Shard:
    shared.switch("yes")
    ask(raw_client(shared.primary), "FLUSHALL", *FILL)
    return shared


@pytest.mark.parametrize("port", ["own port", "primary's proxy", "replica's proxy"])
def test_replies_and_data_are_those_of_a_single_server(shard: Shard, single: Node, port: str) -> None:
    for name, lines in SPANNING.items():
        lines = ("FLUSHALL", *FILL, *lines)
        expected = ask(raw_client(single), *lines)
        assert not [each for each in expected if isinstance(each, str)]
        assert ask(shard.connect(port), *lines) == expected, name
        assert digest(shard.primary) == digest(single), name
        wait_until(lambda: digest(shard.replica) == digest(single), f"the replica has the data of {name}")


def test_a_replicas_own_port_redirects_and_counts_its_own_keys(shard: Shard) -> None:
    moved = f"MOVED {key_slot(b'a')} 127.0.0.1:{shard.primary.port}"
    client = raw_client(shard.replica)
    assert ask(client, "RENAME a b", "MGET a b") == [moved, moved]
    wait_until(lambda: digest(shard.replica) == digest(shard.primary))
    assert ask(client, "DBSIZE", "READONLY", "MGET a b", "RENAME a b") == [8, b"OK", [b"1", b"2"], moved]


@pytest.mark.slow
@pytest.mark.parametrize("port", slow_after(1, ["replica's proxy", "primary's proxy", "own port"]))
def test_the_counter_rises_exactly_for_what_is_refused_without_the_directive(shard: Shard, port: str) -> None:
    harmless = [("GET a",), ("MGET a b",), ("DEL a b",), ("DBSIZE",), ("RENAME a {a}2",), ("SORT s1",)]
    transactions = [("MULTI", "GET a", "GET b", "EXEC"), ("MULTI", "DBSIZE", "EXEC"), ("WATCH a b",)]
    single_requests = [
        (line,) for name in ("commands", "lists", "sort", "scripts") for line in SPANNING[name][:2]
    ]
    observer = shard.proxy(shard.replica)
    for lines in [*harmless, *transactions, *single_requests, ("KEY.COUNT",)]:
        ask(raw_client(shard.primary), *FILL)
        before = counted(observer)
        assert not [each for each in ask(shard.connect(port), *lines) if isinstance(each, str)]
        rise = counted(observer) - before
        ask(raw_client(shard.primary), *FILL)
        shard.switch("no")
        is_refused = any(isinstance(each, str) for each in ask(shard.connect(port), *lines))
        shard.switch("yes")
        needs_local_keys = port == "own port" and COPY_A in lines[0]  # refused once they are on two shards
        assert rise == (is_refused or needs_local_keys), lines


@pytest.mark.parametrize("header", ["", "#!lua~flags=allow-cross-slot-keys\n"])
def test_a_cluster_clients_script_counts_if_it_leaves_its_slot(shard: Shard, header: str) -> None:
    client = raw_client(shard.primary)
    before = counted(client)
    script = f"EVAL {header}return~redis.call('GET','a')+redis.call('GET','a') 1"
    assert (ask(client, f"{script} {{a}}tagged"), counted(client)) == ([2], before)
    assert (ask(client, f"{script} b"), counted(client)) == ([2], before + 1)


def test_a_client_blocks_on_several_slots_through_a_failover(shard: Shard) -> None:
    waiter = shard.proxy(shard.replica)
    post(waiter, "BRPOP q1 q2 0")
    wait_until(lambda: b"blocked_clients:1" in raw_client(shard.primary).call("INFO", "clients"))
    shard.fail_over()
    assert ask(shard.proxy(shard.replica), "RPUSH q2 job") == [1]
    assert waiter.reply() == [b"q2", b"job"]


def test_a_transaction_that_a_failover_interrupts_is_repeated_whole(shard: Shard) -> None:
    """The former primary redirects it by its first slot, and the proxy has routed it by its last."""
    old, client = shard.primary, shard.proxy(shard.replica)
    assert ask(client, "GET a") == [b"1"]
    old.call("CLIENT", "PAUSE", 60_000, "WRITE")
    post(client, "MULTI", "INCR a", "INCR b", "EXEC")
    wait_until(lambda: b"blocked_clients:1" in raw_client(old).call("INFO", "clients"))
    shard.fail_over()
    old.call("CLIENT", "UNPAUSE")
    assert [client.reply() for _ in range(4)] == [b"OK", b"QUEUED", b"QUEUED", [2, 3]]


def test_a_move_that_waits_from_before_is_refused_once_it_is_off(shard: Shard) -> None:
    waiter, other = raw_client(shard.primary), raw_client(shard.primary)
    post(waiter, "BLMOVE q1 q2 LEFT LEFT 0")
    wait_until(lambda: b"blocked_clients:1" in other.call("INFO", "clients"))
    shard.switch("no")
    assert other.call("RPUSH", "q1", "job") == 1
    assert str(waiter.reply()).startswith("CROSSSLOT")
    assert other.call("LLEN", "q1") == 1


def test_no_slot_leaves_until_it_is_off_and_the_aof_keeps_everything(free_port: Callable[[], int]) -> None:
    with running(free_port) as shard:
        cluster, primary = shard.cluster, shard.primary
        other = cluster.join(cluster.start_node())
        assert ask(shard.proxy(shard.replica), "SET a 1", "FLUSHALL", "DBSIZE") == [b"OK", b"OK", 0]
        client, slot = raw_client(primary), key_slot(b"unused")
        move = f"CLUSTER MIGRATESLOTS SLOTSRANGE {slot} {slot} NODE {other.node_id}"
        setslot = f"CLUSTER SETSLOT {slot}"
        refusals = ask(
            client, move, f"{setslot} MIGRATING {other.node_id}", f"{setslot} NODE {other.node_id}"
        )
        refusals += ask(raw_client(other), f"{setslot} IMPORTING {primary.node_id}")
        assert all("cluster-one-shard is on" in each for each in refusals)

        ask(client, *FILL, *SPANNING["sort"], *SPANNING["compaction"], "RENAME w_x w_z")
        before = digest(primary)
        assert ask(client, "DEBUG LOADAOF") == [b"OK"]
        assert digest(primary) == before

        shard.switch("no")
        other.call("CONFIG", "SET", "cluster-one-shard", "no")
        wait_until(
            lambda: (
                b"aof_rewrite_scheduled:0" in (info := client.call("INFO"))
                and b"aof_rewrite_in_progress:0" in info
            )
        )
        assert ask(client, "DEBUG LOADAOF", move) == [b"OK", b"OK"]
        assert digest(primary) == before
        wait_until(lambda: str(client.call("GET", "unused")).startswith("MOVED"))
        assert "2 primaries own slots" in ask(client, "CONFIG SET cluster-one-shard yes")[0]


@pytest.mark.cache_mode
@pytest.mark.parametrize("server", ["redis-8/redis-server", "valkey-9/valkey-server", "redis-server"])
def test_other_servers_replicate_it(server: str) -> None:
    own = [{"cluster-one-shard": "yes"}, {}]
    with Cluster(shards=1, replicas=1, server=[None, program(server)], node_config=own) as cluster:
        primary, replica = cluster.nodes
        for name in OF_EVERY_SERVER:
            ask(raw_client(primary), "FLUSHALL", *FILL, *SPANNING[name])
            wait_until(lambda: contents(replica) == contents(primary), f"the replica has the data of {name}")


def contents(server: Server) -> dict[bytes, Any]:
    """Each key is read by its name, so one in the table of a wrong slot would be missing."""
    client = raw_client(server)
    client.call("READONLY")
    reads = {b"string": "GET {}", b"list": "LRANGE {} 0 -1", b"set": "SORT_RO {}", b"zset": "ZRANGE {} 0 -1"}
    return {
        key: ask(client, reads.get(client.call("TYPE", key), "TYPE {}").format(key.decode()))
        for key in client.call("KEYS", "*")
    }


@pytest.mark.parametrize("port", ["primary's proxy", "replica's proxy"])
def test_the_primary_saves_for_a_proxy_port(free_port: Callable[[], int], port: str) -> None:
    with running(free_port) as shard, closing(shard.connect(port)) as client:
        dump = shard.primary.directory / "dump.rdb"

        def is_idle() -> bool:
            return b"_in_progress:1" not in client.call("INFO", "persistence")

        wait_until(is_idle)
        assert ask(client, "SET first 1", "SAVE") == [b"OK", b"OK"]
        assert b"first" in dump.read_bytes()
        assert ask(client, "SET second 2", "BGSAVE") == [b"OK", b"Background saving started"]
        wait_until(lambda: b"second" in dump.read_bytes() and is_idle())
        assert ask(client, "BGREWRITEAOF") == [b"Background append only file rewriting started"]
        assert counted(client) == 3
        shard.switch("no")
        assert "Use ctl, or the node's own port" in ask(client, "BGSAVE")[0]
