"""Hashes share their field names on every node that they reach, and across worker threads."""

import random
import re
from concurrent.futures import ThreadPoolExecutor

import hiredis
import pytest

from gossip.slots import key_slot
from shoal.testing import Cluster, Node
from waiting import wait_until

FIELDS = {b"name": b"Ada", b"visits": b"7", b"token": b"t" * 100}


def usage(call):
    """The numbers of templates and of their users."""
    found = re.search(rb"templates: (\d+) .* used by (-?\d+)", call("MEMORY", "MALLOC-STATS"))
    return int(found[1]), int(found[2])


def fill(call):
    for number in range(100):
        call("HSET", f"{{b}}{number}", *(each for pair in FIELDS.items() for each in pair))


def test_after_a_full_sync_and_a_reload(ready_node):
    primary = ready_node("--repl-diskless-sync-delay", "0")
    fill(primary.connect().call)
    call = ready_node("--enable-debug-command", "yes", "--dbfilename", "replica.rdb").connect().call
    call("REPLICAOF", "127.0.0.1", primary.port)
    wait_until(lambda: b"master_link_status:up" in call("INFO", "replication"))
    assert usage(call) == (1, 100)
    call("REPLICAOF", "NO", "ONE")
    assert call("DEBUG", "RELOAD") == b"OK"
    wait_until(lambda: usage(call) == (1, 100))
    assert call("HMGET", "{b}99", *FIELDS) == list(FIELDS.values())


@pytest.mark.slow
def test_after_a_slot_migration():
    with Cluster(shards=2, replicas=1) as cluster:
        source, target = cluster.primaries
        fill(source.call)
        source.call("FLUSHALL")  # the first hashes came before their template
        fill(source.call)
        cluster.reshard([key_slot(b"b")], to=target)
        wait_until(lambda: sorted(usage(node.call)[1] for node in cluster.nodes) == [0, 0, 100, 100])


def test_after_a_restart_from_an_aof_of_commands():
    with Node(config={"aof-use-rdb-preamble": "no"}) as node:
        for key in range(10):
            node.call("HSET", key, *(f"{number:060}" for number in range(100)))
        node.call("BGREWRITEAOF")
        wait_until(lambda: b"aof_rewrite_in_progress:0" in node.call("INFO", "persistence"))
        node.restart()
        assert usage(node.call) == (1, 10)


def fill_with_gaps(call):
    """Returns their memory. The hashes have the same names, in more orders than a write compares."""
    chance, names = random.Random(1), [f"a rather long name {number}" for number in range(12)]
    fill = """for i = 1, 40 do
        redis.call('HSET', KEYS[1] .. i, unpack(ARGV))
        redis.call('HDEL', KEYS[1] .. i, ARGV[i % 12 * 2 + 1])
    end"""
    for order in range(80):
        chance.shuffle(names)
        call("EVAL", fill, 1, f"{{b}}{order}:", *(each for name in names for each in (name, 1)))
    return size_of_keys(call)


def size_of_keys(call):
    total = """local size = 0
    for _, key in ipairs(redis.call('KEYS', '*')) do size = size + redis.call('MEMORY', 'USAGE', key) end
    return size"""
    return call("EVAL", total, 1, "{b}")


@pytest.mark.slow
@pytest.mark.parametrize("preamble", ["yes", "no"])
def test_hashes_with_gaps_and_many_orders_keep_their_size_in_a_restart(preamble):
    with Node(config={"aof-use-rdb-preamble": preamble}) as node:
        before = fill_with_gaps(node.call)
        node.call("BGREWRITEAOF")
        wait_until(lambda: b"aof_rewrite_in_progress:0" in node.call("INFO", "persistence"))
        node.restart()
        assert 0 < size_of_keys(node.call) <= before


def test_hashes_with_gaps_and_many_orders_keep_their_size_in_a_move():
    with Cluster(shards=2, replicas=0) as cluster:
        source, target = cluster.primaries
        before = fill_with_gaps(source.call)
        cluster.reshard([key_slot(b"b")], to=target)
        assert 0 < size_of_keys(target.call) <= before


@pytest.mark.parametrize(
    "kind", ["module_starter", pytest.param("sanitized_starter", marks=pytest.mark.slow)]
)
def test_workers_create_use_and_release_the_same_templates(request, threaded, kind):
    node = request.getfixturevalue(kind).start_ready(*threaded)
    clients = [node.connect() for _ in range(4)]

    def work(number):
        client, keys = clients[number], [f"{number}:{each}" for each in range(40)]
        rng = random.Random(number)
        for turn in range(30):
            name = b"name%d" % turn
            for command, *args in [
                ("DEL",),
                ("HSET", "first", 1, name, number),
                ("HINCRBY", "visits", turn),
                ("HDEL", "first"),
                ("HGETALL",),
            ]:
                client.send(b"".join(hiredis.pack_command((command, key, *args)) for key in keys))
                replies = [client.reply() for _ in keys]
            assert replies == [[name, b"%d" % number, b"visits", b"%d" % turn]] * len(keys)
            for key in keys:  # parts of a list that no hash has in full
                names = [b"%b:%d" % (name, each) for each in sorted(rng.sample(range(12), 9))]
                client.send(hiredis.pack_command(("DEL", key)))
                client.send(hiredis.pack_command(("HSET", key, *(each for each in names for _ in range(2)))))
            assert [client.reply() for _ in keys * 2] == [1, 9] * len(keys)
            assert client.call("HKEYS", keys[-1]) == client.call("HVALS", keys[-1]) == names
            if turn % 8 == number:
                client.call("MEMORY", "PURGE")

    with ThreadPoolExecutor(len(clients)) as pool:
        list(pool.map(work, range(len(clients))))
    call = clients[0].call
    assert 0 < usage(call)[1] <= 160
    call("FLUSHALL", "SYNC")
    call("MEMORY", "PURGE")
    assert usage(call) == (0, 0)
