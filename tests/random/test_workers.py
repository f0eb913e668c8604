"""Clients cannot tell worker threads from one thread, and neither can those who replay the log.

`make sanitize` also runs these tests under ThreadSanitizer. A failure depends on timing, so it is not
shrunk, and its seed may need several runs.
"""

import shutil
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from functools import partial
from itertools import permutations

import pytest

from programs import program
from random_commands.clients import SAME_EVERYWHERE
from random_commands.copies import compare, is_synced, wait_for_snapshots
from random_commands.crowd import TEAMS, TEAMS_IN_CLUSTER, Crowd, at_once
from random_commands.data_set import DataSet, read_data_set
from random_commands.generator import Step
from random_commands.histories import Operation, record, steps_of, violation
from random_commands.moving_slot import IN_CLUSTER
from random_commands.nodes import Node, Servers
from random_commands.seeds import seeds
from random_commands.settings import compression, directives
from random_commands.valkey import steps_for, without_redis_fields
from shoal import testing

STEPS_PER_SEED = 2400
WORKERS = {"worker-threads": 8, "min-replicas-acknowledge-timeout": 3_600_000}
ONE_THREAD = {"worker-threads": 1}


def first_and_further(count: int, numbers: range) -> pytest.MarkDecorator:
    further = pytest.param(numbers[count:], id="further seeds", marks=pytest.mark.slow)
    return pytest.mark.parametrize("numbers", [pytest.param(numbers[:count], id="first seeds"), further])


@contextmanager
def naming(seed: int, node: Node) -> Iterator[None]:
    try:
        yield
        node.check_health()
    except (AssertionError, OSError) as failure:
        failure.add_note(f"SHOAL_SEED={seed}; the end of the node's log:\n{node.log_end()}")
        raise


def run_crowd(primary: Node, replica: Node, seed: int, is_wanted: Callable[[Step], bool]) -> int:
    """Returns the number of requests. Freezes the primary, closes its AOF, and promotes the replica."""
    crowd = Crowd(seed, STEPS_PER_SEED, is_wanted, TEAMS)
    primary.thaw()
    primary.call(b"FLUSHALL")
    primary.configure(
        [*(each for each in directives(seed) if each[0] not in SAME_EVERYWHERE), (b"appendonly", b"yes")]
    )
    primary.call(*compression(seed))
    replica.ask([[b"DEBUG", b"SET-ACTIVE-EXPIRE", b"0"], [b"REPLICAOF", *primary.address]])
    wait_for_replica(primary, replica)
    wait_for_snapshots(primary)
    primary.call(b"CONFIG", b"RESETSTAT")
    crowd.run(primary)
    assert primary.info(b"threads")["exclusive_usec_mode"] == "0", "something keeps the workers from running"
    primary.freeze()
    wait_for_replica(primary, replica)
    assert primary.info(b"stats")["sync_full"] == "0"
    wait_for_snapshots(primary)
    primary.configure([(b"appendonly", b"no")])
    replica.call(b"REPLICAOF", b"NO", b"ONE")
    return crowd.count


def wait_for_replica(primary: Node, replica: Node) -> None:
    replica.wait_until(
        lambda: is_synced(replica) and primary.call(b"WAIT", b"1", b"1000"), "it has caught up"
    )


def data_of(node: Node) -> DataSet:
    node.freeze()
    data_set = read_data_set(node)
    node.thaw()
    return data_set


@pytest.mark.guarantee
@first_and_further(4, seeds(11 * STEPS_PER_SEED, STEPS_PER_SEED, share=0.1))
def test_a_replica_and_the_replayed_aof_have_the_data_of_the_workers(
    servers: Servers, report_count: Callable[[int], None], numbers: range
) -> None:
    primary, replica = servers.node("primary", WORKERS), servers.node("replica", ONE_THREAD)
    loader = servers.node("loader", {**ONE_THREAD, "appendonly": "yes", "import-mode": "yes"}).server
    for seed in numbers:
        with naming(seed, primary):
            report_count(run_crowd(primary, replica, seed, lambda _: True))
            original = read_data_set(primary)
            compare(original, data_of(replica))
            replica.check_health()
            loader.kill()
            shutil.rmtree(loader.directory / "appendonlydir")
            shutil.copytree(primary.server.directory / "appendonlydir", loader.directory / "appendonlydir")
            loader.restart()
            with closing(Node("loader", loader)) as loaded:
                compare(original, data_of(loaded))
                loaded.check_health()


@pytest.mark.guarantee
def test_a_replica_in_a_cluster_has_the_data_of_the_workers(
    servers: Servers, report_count: Callable[[int], None]
) -> None:
    """The replica has workers too, which serve reads meanwhile."""
    cluster = servers.cluster({**WORKERS, **IN_CLUSTER, "cluster-slot-stats-enabled": "yes"}, replicas=1)
    primary, replica = map(servers.control, ("primary", "replica"), cluster.nodes, strict=False)
    replica.call(b"READONLY")
    wait_for_replica(primary, replica)
    for seed in seeds(4 * STEPS_PER_SEED, STEPS_PER_SEED, share=0.05):
        with naming(seed, primary):
            crowd = Crowd(seed, STEPS_PER_SEED, lambda _: True, TEAMS_IN_CLUSTER)
            primary.thaw()
            primary.call(b"FLUSHALL")
            at_once([partial(crowd.run, primary), partial(crowd.read, replica)])
            primary.freeze()
            wait_for_replica(primary, replica)
            compare(read_data_set(primary), data_of(replica))
            replica.check_health()
            report_count(crowd.count)


@pytest.mark.costly
@first_and_further(3, seeds(9 * STEPS_PER_SEED, STEPS_PER_SEED, share=0.1))
def test_valkey_as_a_replica_has_the_data_of_the_workers(
    servers: Servers, report_count: Callable[[int], None], numbers: range
) -> None:
    config = {"repl-timeout": 3600, "repl-diskless-load": "swapdb"}  # else each sync takes a second
    peer = servers.enter_context(testing.Node(server=program("valkey-9/valkey-server"), config=config))
    valkey = servers.control("Valkey", peer)
    primary = servers.node("primary", {**WORKERS, "rdb-field-expiry": "valkey"})
    is_wanted = steps_for(valkey)
    for seed in numbers:
        with naming(seed, primary):
            report_count(run_crowd(primary, valkey, seed, is_wanted))
            compare(without_redis_fields(read_data_set(primary)), without_redis_fields(data_of(valkey)))
            assert valkey.info(b"stats")["unexpected_error_replies"] == "0", valkey.log_end()


@pytest.mark.quick
def test_histories_are_linearizable(servers: Servers, report_count: Callable[[int], None]) -> None:
    node, model = servers.node("node", WORKERS), servers.node("model", ONE_THREAD)
    for seed in seeds(8 * STEPS_PER_SEED, STEPS_PER_SEED, share=0.1):
        with naming(seed, node):
            order = record(node, seed, steps_of(seed, STEPS_PER_SEED))
            why = violation(order, model)
            assert why is None, why
            assert node.call(b"DEBUG", b"DIGEST") == model.call(b"DEBUG", b"DIGEST")
            report_count(sum(len(operation.step) for operation in order))


def test_a_history_that_is_not_linearizable_fails_in_every_order(servers: Servers) -> None:
    model = servers.node("model", ONE_THREAD)

    def is_linearizable(*history: Operation) -> bool:
        return any(violation(order, model) is None for order in permutations(history))

    write = Operation(0, [[b"MSET", b"a", b"1", b"b", b"1"]], b"+OK\r\n", 10, 20)
    old = Operation(1, [[b"MGET", b"a", b"b"]], b"*2\r\n$-1\r\n$-1\r\n", 15, 30)
    assert is_linearizable(write, old)
    assert not is_linearizable(write, old._replace(invoked_ns=25)), "a stale read"
    assert not is_linearizable(write, old._replace(replies=b"*2\r\n$1\r\n1\r\n$-1\r\n")), "half of a write"
    increment = Operation(0, [[b"INCR", b"a"]], b":1\r\n", 10, 20)
    assert not is_linearizable(increment, increment._replace(client=1)), "a lost update"
    size = Operation(1, [[b"DBSIZE"]], b":0\r\n", 15, 30)
    assert violation([write, size], model) is None
    assert not is_linearizable(write, size._replace(invoked_ns=25)), "a stale count"
    assert not is_linearizable(write, size._replace(replies=b":1\r\n")), "a count of half a write"
    assert violation([write, size._replace(client=0)], model), "a count without the client's own write"
    scan = Operation(1, [[b"SCAN", b"0"]], b"*2\r\n$1\r\n0\r\n*0\r\n", 15, 30)
    assert violation([write, scan], model) is None
    assert violation([write, scan._replace(invoked_ns=25)], model), "a stale scan"
    assert violation([write, scan._replace(client=0)], model), "a scan without the client's own write"
    half = scan._replace(replies=b"*2\r\n$1\r\n0\r\n*1\r\n$1\r\na\r\n")
    assert not is_linearizable(write, half), "a scan of half a write"
    fill = write._replace(step=[[b"MSET", *(b"%d" % number for number in range(200))]], returned_ns=12)
    flush = write._replace(step=[[b"FLUSHALL"]])
    assert violation([fill, flush, half], model), "a scan of a key that was never there"
