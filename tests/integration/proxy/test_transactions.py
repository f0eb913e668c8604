"""A transaction may span shards, and no client sees half of it."""

import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
import redis

from gossip.slots import key_slot
from seeded import slow_after
from waiting import wait_until

from .conftest import running

ON = ("--cluster-proxy-timeout", "600000")  # so it is patient
KEYS = "bca"  # of the primaries 0, 1 and 2
ABORTED = "-EXECABORT Transaction discarded because of"


@pytest.fixture(scope="module")
def shared_cluster(free_port):
    with running(free_port, *ON) as cluster:
        yield cluster


def transaction(*requests):
    return [("MULTI",), *[each.split() if isinstance(each, str) else each for each in requests], ("EXEC",)]


INCREMENTS = transaction("INCR a", "INCR b", "INCR c")


def calls(admin, command):
    return int(admin.info("commandstats").get(f"cmdstat_{command}", "calls=0").split(",")[0][6:])


def in_order(cluster):
    """The primaries, in the order of their reservations."""
    return sorted(range(3), key=cluster.ids.__getitem__)


def make_spare(cluster):
    """Turns the replica into a primary without slots."""
    cluster.admins[3].ask("CLUSTER", "RESET", "SOFT")
    cluster.admins[3].ask("CLUSTER", "MEET", "127.0.0.1", cluster.nodes[0].port)
    wait_until(lambda: all(each.ask("CLUSTER", "NODES").count(b"master") == 4 for each in cluster.admins))
    wait_until(lambda: b"cluster_state:ok" in cluster.admins[3].ask("CLUSTER", "INFO"))


@contextmanager
def held_up(cluster, client, requests):
    """The last owner is paused, so the others keep their reservations. Afterwards EXEC's reply is next."""
    first, second, last = (cluster.admins[number] for number in in_order(cluster))
    before = {admin: calls(admin, "_reserve") for admin in (first, second)}
    last.ask("CLIENT", "PAUSE", 600_000, "WRITE")
    try:
        client.pipeline(*requests[:-1])
        client.post(requests[-1])
        wait_until(lambda: all(calls(admin, "_reserve") > count for admin, count in before.items()))
        yield
    finally:
        last.ask("CLIENT", "UNPAUSE")


def test_the_default_pipeline_of_redis_py_works(cluster, at):
    cluster.connect(at)
    with redis.Redis(port=cluster.proxy_ports[at]) as client:
        assert client.pipeline().set("a", 1).set("b", 2).execute() == [True, True]
        assert client.transaction(lambda pipe: (pipe.multi(), pipe.incr("a"), pipe.incr("b")), "a", "c") == [
            2,
            3,
        ]


@pytest.mark.parametrize("protocol", [2, 3])
def test_the_replies_are_those_of_one_server(cluster, start_single, at, protocol):
    requests = transaction(
        "PING", "MSET a 1 b 2 c 3 d 4 a 5", "INCR c", "LPOP a", "MGET d none c b a", "MSET a 1 b", "ECHO x",
        "HSET h f v", "HGETALL h", "BLPOP q 0", "EXISTS a b a none", "JSON.MGET a b $[", "DEL a b none",
        ("EVAL", "return redis.call('INCR', KEYS[1])", 1, "a"), "LMPOP x", "RENAME {a}x {a}y", "UNWATCH",
    )  # fmt: skip
    replies = []
    for client in (cluster.connect(at), start_single()()):
        client.ask("HELLO", protocol)
        replies.append([client.raw(*request) for request in [*requests, ("MGET", *"abcd")]])
    assert replies[0] == replies[1]


def test_a_malformed_command_may_be_all_that_spans_slots(cluster):
    error = "-ERR wrong number of arguments for 'mset' command"
    assert cluster.connect(0).pipeline(*transaction("MSET a 1 b"))[-1] == [error]


def test_a_long_transaction_runs_whole(cluster):
    requests = transaction(*[("INCRBY", f"key{number}", number) for number in range(20_000)])
    assert cluster.connect(0).pipeline(*requests)[-1] == list(range(20_000))


@pytest.mark.parametrize("request_", ["RENAME a b", "SUNION a d", "MSETNX a 1 b 2", "EVAL return 2 a b"])
def test_a_command_that_combines_slots_stays_refused(cluster, request_):
    """The keys a and d have the same owner."""
    client = cluster.connect(0)
    assert client.ask(*request_.split()).startswith("-CROSSSLOT")
    *_, error, abort, size = client.pipeline(*transaction("SET c 1", request_), ("DBSIZE",))
    assert (error[:10], abort, size) == ("-CROSSSLOT", f"{ABORTED} previous errors.", 0)


def test_the_ordinary_port_keeps_to_one_slot(cluster):
    client = cluster.direct(2)
    assert client.ask("MGET", "a", "d").startswith("-CROSSSLOT")
    assert client.pipeline(*transaction("GET a", "GET d"))[-1].startswith("-CROSSSLOT")
    assert "internal" in client.ask("_MULTI")
    assert "internal" in client.ask("_PART", 1000, "MGET", "a")
    assert "not available" in cluster.connect(0).ask("_PART", 1000, "MGET", "a")
    assert "internal" in client.ask("_RESERVE", "FENCE", 1000)
    assert "internal" in client.pipeline(("MULTI",), ("_RESERVE", "WRITE", 1000, "a"))[-1]
    assert "not available" in cluster.connect(0).pipeline(("MULTI",), ("_RESERVE", "WRITE", 1000, "a"))[-1]


@pytest.mark.parametrize("changed", ["a", "b", "c", "other"])
def test_watch_covers_every_shard(cluster, at, changed):
    client = cluster.connect(at, ("WATCH", "a", "b"), ("WATCH", "c"))
    assert client.ask("EXISTS", *KEYS) == 0  # which takes reservations on the same links
    cluster.connect(2, ("SET", changed, 0))
    assert client.ask("EXISTS", *KEYS, "other") == 1
    requests = transaction("INCR {a}n", "INCR {b}n")
    assert client.pipeline(*requests)[-1] == ([1, 1] if changed == "other" else None)
    cluster.connect(2, ("MSET", "a", 1, "b", 1, "c", 1))
    assert client.pipeline(*requests)[-1] == ([2, 2] if changed == "other" else [1, 1])
    assert client.pipeline(*transaction("GET c"))[-1] == [b"1"]


def test_a_watched_slot_that_moves_aborts_the_transaction(cluster):
    client = cluster.connect(0, ("WATCH", "c"))
    cluster.move(b"c", 1, 2)
    assert client.pipeline(*transaction("INCR a", "INCR b"), ("DBSIZE",))[-2:] == [None, 0]


@pytest.mark.parametrize("owner", range(3))
@pytest.mark.parametrize(("name", "error"), [("maxmemory", "OOM"), ("min-replicas-to-write", "NOREPLICAS")])
def test_a_refusal_by_one_owner_runs_nothing(cluster, owner, name, error):
    client = cluster.connect(3)
    cluster.admins[owner].ask("CONFIG", "SET", name, 5)
    *_, executed, split = client.pipeline(*INCREMENTS, ("MSET", "a", 1, "b", 1, "c", 1))
    cluster.admins[owner].ask("CONFIG", "SET", name, 0)
    assert executed.startswith(f"{ABORTED}: {error}")
    assert split.startswith(f"-{error}")
    assert client.ask("EXISTS", *KEYS) == 0


SCRIPTED = transaction(*[("EVAL", "return redis.call('INCR', KEYS[1])", 1, key) for key in KEYS])


@pytest.mark.parametrize(("name", "error"), [("maxmemory", "OOM"), ("min-replicas-to-write", "NOREPLICAS")])
def test_a_script_without_flags_counts_as_a_write(cluster, name, error):
    client = cluster.connect(3)
    cluster.admins[0].ask("CONFIG", "SET", name, 5)
    written = client.pipeline(*SCRIPTED)[-1]
    read = client.pipeline(*transaction("INCR a", ("EVAL_RO", "return 7", 1, "b"), "PUBLISH b x"))[-1]
    cluster.admins[0].ask("CONFIG", "SET", name, 0)
    assert written.startswith(f"{ABORTED}: {error}")
    assert read == [1, 7, 0]
    assert client.ask("EXISTS", "b", "c") == 0


@pytest.mark.parametrize("shebang", slow_after(1, ["", "#!lua\n"]))
def test_a_reserved_script_runs_although_its_shard_loses_its_replicas(start_cluster, shebang):
    cluster = start_cluster(*ON)
    script = f"{shebang}return redis.call('INCR', KEYS[1])"
    client, owner = cluster.connect(0), cluster.admins[1]
    client.pipeline(*INCREMENTS)
    assert owner.ask("WAIT", 1, 0) == 1
    owner.ask("CONFIG", "SET", "min-replicas-to-write", 1)
    before = calls(owner, "_reserve")
    client.pipeline(*transaction("INCR a", ("EVAL", script, 1, "c"))[:-1])
    cluster.nodes[2].pause()
    client.post(("EXEC",))
    wait_until(lambda: calls(owner, "_reserve") > before)
    cluster.nodes[3].kill()
    wait_until(lambda: str(owner.ask("SET", "k", 1)).startswith("-NOREPLICAS"))
    cluster.nodes[2].resume()
    assert client.next() == [2, 2]


def test_permissions_are_checked_before_anything_runs(cluster):
    for admin in cluster.admins:
        admin.ask("ACL", "SETUSER", "teller", "reset", "on", ">pw", "~*", "+multi", "+exec", "+incr")
        admin.ask("ACL", "SETUSER", "reader", "reset", "on", ">pw", "~*", "+mget")
    client = cluster.connect(0, ("AUTH", "teller", "pw"), *INCREMENTS, *INCREMENTS[:-1])
    cluster.admins[2].ask("ACL", "SETUSER", "teller", "resetkeys")
    assert client.ask("EXEC").startswith(f"{ABORTED}: NOPERM")
    assert cluster.connect(0, ("AUTH", "reader", "pw")).ask("MGET", *KEYS) == [b"1"] * 3


def test_no_client_sees_half(cluster):
    """Neither by MGET, nor in a transaction, nor by reading one key after the other."""

    def write(number):
        client = clients[number]
        return [client.pipeline(*INCREMENTS)[-1] for _ in range(50)]

    clients, owners = [cluster.connect(number % 4) for number in range(5)], cluster.admins[:3]
    clients[4].pipeline(*INCREMENTS)
    with ThreadPoolExecutor(4) as pool:
        writers, seen = [pool.submit(write, number) for number in range(4)], []
        while not all(writer.done() for writer in writers):
            seen += [clients[4].ask("MGET", *KEYS), clients[4].pipeline(*transaction("GET a", "GET b"))[-1]]
            counts = [int(owner.ask("GET", key)) for owner, key in zip(owners * 2, KEYS * 2, strict=True)]
            assert counts == sorted(counts)
    assert all(len(set(values)) == 1 for values in seen)
    assert sorted(reply for writer in writers for reply in writer.result()) == [
        [n] * 3 for n in range(2, 202)
    ]


def test_no_client_sees_half_with_worker_threads(start_cluster):
    test_no_client_sees_half(start_cluster(*ON, "--worker-threads", "3"))


def test_commands_on_the_whole_keyspace_see_no_half(cluster):
    def write(client, number):
        for _ in range(50):
            keys = [f"{{{tag}}}{number}" for tag in KEYS]
            client.pipeline(*transaction(*[("SET", key, 1) for key in keys]), ("DEL", *keys))

    reader = cluster.connect(3)
    with ThreadPoolExecutor(3) as pool:
        writers = [pool.submit(write, cluster.connect(number), number) for number in range(3)]
        while not all(writer.done() for writer in writers):
            size, _, keys = reader.pipeline(("DBSIZE",), ("FLUSHDB",), ("KEYS", "*"))
            assert (size % 3, len(keys) % 3) == (0, 0)
    assert [writer.result() for writer in writers] == [None] * 3


def test_commands_on_the_whole_keyspace_see_no_half_while_a_slot_is_open(start_cluster):
    cluster = start_cluster(*ON)
    cluster.admins[2].ask("CLUSTER", "SETSLOT", 5, "IMPORTING", cluster.ids[0])
    cluster.admins[0].ask("CLUSTER", "SETSLOT", 5, "MIGRATING", cluster.ids[2])
    test_commands_on_the_whole_keyspace_see_no_half(cluster)


@pytest.mark.slow
def test_commands_on_the_whole_keyspace_see_no_half_while_a_primary_imports_its_first_slot(start_cluster):
    cluster, slot = start_cluster(*ON), key_slot(b"c")
    make_spare(cluster)
    assert cluster.admins[3].ask("CLUSTER", "SETSLOT", slot, "IMPORTING", cluster.ids[1]) == b"OK"
    assert cluster.admins[1].ask("CLUSTER", "SETSLOT", slot, "MIGRATING", cluster.ids[3]) == b"OK"
    test_commands_on_the_whole_keyspace_see_no_half(cluster)


@pytest.mark.slow
def test_a_shard_may_take_longer_for_keys_than_the_fences_last(start_cluster):
    cluster = start_cluster(*ON)
    client, owner, pattern = cluster.connect(0, ("DBSIZE",)), cluster.admins[2], "*" + "a" * 40 + "b"
    cluster.admins[0].ask("CONFIG", "SET", "cluster-proxy-timeout", 5000)  # so fences last for 0.5 s
    count = took_s = 0
    while took_s < 0.7:
        owner.pipeline(*[("SET", f"{{a}}{count + n}" + "a" * 2000, 1) for n in range(count + 250)])
        count, since_s = 2 * count + 250, time.monotonic()
        owner.ask("KEYS", pattern)
        took_s = time.monotonic() - since_s
    assert client.ask("KEYS", pattern) == []


def test_a_transaction_that_waits_for_long_is_released_and_repeated(cluster):
    client, first = cluster.connect(3), in_order(cluster)[0]
    cluster.admins[3].ask("CONFIG", "SET", "cluster-proxy-timeout", 5000)
    with held_up(cluster, client, INCREMENTS):
        cluster.admins[3].ask("CONFIG", "SET", "cluster-proxy-timeout", 600_000)
        assert cluster.direct(first).ask("INCRBY", KEYS[first], 10) == 10
    assert sorted(client.next()) == [1, 1, 11]


def test_a_watched_transaction_outlasts_the_usual_patience(cluster):
    client, admin = cluster.connect(3, ("WATCH", *KEYS)), cluster.admins[3]
    admin.ask("CONFIG", "SET", "cluster-proxy-timeout", 5000)  # so that is 0.5 s
    with held_up(cluster, client, INCREMENTS):
        admin.ask("CONFIG", "SET", "cluster-proxy-timeout", 600_000)
        until_s = time.monotonic() + 0.8
        wait_until(lambda: time.monotonic() > until_s)
    assert client.next() == [1, 1, 1]


def test_a_dead_coordinator_leaves_nothing_behind(start_cluster):
    cluster = start_cluster(*ON)
    with held_up(cluster, cluster.connect(3), INCREMENTS):
        cluster.nodes[3].kill()
    assert cluster.connect(0).pipeline(*INCREMENTS)[-1] == [1, 1, 1]


def test_a_client_that_is_killed_leaves_all_or_nothing(cluster):
    killer = cluster.connect(0)
    for _ in range(40):
        client = cluster.connect(0)
        client_id = client.ask("CLIENT", "ID")
        client.post(*INCREMENTS * 20)
        client.next()
        cluster.admins[0].ask("CLIENT", "KILL", "ID", client_id)
        assert len(set(killer.ask("MGET", *KEYS))) == 1


def test_a_watched_key_does_not_expire_while_it_is_reserved(cluster):
    """It takes real time, since DEBUG CLOCK-OFFSET would wait for the reservation."""
    key = KEYS[in_order(cluster)[0]]
    client = cluster.connect(3, ("MGET", *KEYS), ("SET", key, 10, "EX", 8), ("WATCH", key))
    expiry_ms = client.ask("PEXPIRETIME", key)
    with held_up(cluster, client, INCREMENTS):
        wait_until(lambda: time.time() * 1000 > expiry_ms + 200)
        cluster.admins[in_order(cluster)[0]].pipeline(("SCAN", 0), ("RANDOMKEY",))
    assert sorted(client.next()) == [1, 1, 11]
    assert client.ask("EXISTS", key) == 0


def test_a_key_that_expires_while_it_is_reserved_gets_no_ask(start_cluster):
    """Else one client could renew a lock here, and another take it at the target."""
    cluster = start_cluster(*ON)
    source, target, _ = in_order(cluster)
    key, slot, reader = KEYS[source], key_slot(KEYS[source].encode()), cluster.direct(source)
    cluster.admins[target].ask("CLUSTER", "SETSLOT", slot, "IMPORTING", cluster.ids[source])
    client = cluster.connect(3, ("MGET", *KEYS), ("SET", key, 10, "EX", 8))
    cluster.admins[source].ask("CLUSTER", "SETSLOT", slot, "MIGRATING", cluster.ids[target])
    expiry_ms = client.ask("PEXPIRETIME", key)
    with held_up(cluster, client, transaction(*INCREMENTS[1:-1], ("PERSIST", key))):
        wait_until(lambda: time.time() * 1000 > expiry_ms + 200)
        reader.post(("GET", key))
        cluster.admins[source].ask("PING")
    assert sorted(client.next()) == [1, 1, 1, 11]
    assert reader.next() == b"11"


def test_a_slot_that_is_opened_during_a_reservation_sends_no_ask_and_is_not_empty(start_cluster):
    cluster = start_cluster(*ON)
    source, target, _ = in_order(cluster)
    key, slot, admin = KEYS[source], key_slot(KEYS[source].encode()), cluster.admins[source]
    client = cluster.connect(3, ("MGET", *KEYS))
    lister, counter = cluster.direct(source), cluster.direct(source)
    cluster.admins[target].ask("CLUSTER", "SETSLOT", slot, "IMPORTING", cluster.ids[source])
    with held_up(cluster, client, INCREMENTS):
        opening = transaction(("CLUSTER", "SETSLOT", slot, "MIGRATING", cluster.ids[target]))
        assert admin.pipeline(*opening)[-1] == [b"OK"]
        listing, counting = ("CLUSTER", "GETKEYSINSLOT", slot, 10), ("CLUSTER", "COUNTKEYSINSLOT", slot)
        assert [each[:9] for each in admin.pipeline(*transaction(listing, counting))[-1]] == ["-TRYAGAIN"] * 2
        lister.post(listing)
        counter.post(counting)
        assert admin.ask("INCR", key).startswith("-TRYAGAIN")
    assert (client.next(), lister.next(), counter.next()) == ([1, 1, 1], [key.encode()], 1)


@pytest.mark.slow
def test_only_a_key_that_a_reserved_transaction_may_create_gets_no_ask(start_cluster):
    """An older reservation keeps the expired key until the transaction has been admitted with it."""
    cluster = start_cluster(*ON)
    source, target, last = in_order(cluster)
    key, slot, admin = KEYS[source], key_slot(KEYS[source].encode()), cluster.admins[source]
    unrelated = next(each for each in "defghk" if admin.ask("GET", each) is None)
    client = cluster.connect(3, ("MGET", *KEYS), ("SET", key, 10))
    older = cluster.connect(source, ("MGET", *KEYS))
    cluster.admins[target].ask("CLUSTER", "SETSLOT", slot, "IMPORTING", cluster.ids[source])
    admin.ask("CLUSTER", "SETSLOT", slot, "MIGRATING", cluster.ids[target])
    for slow in (target, last):
        cluster.admins[slow].ask("CLIENT", "PAUSE", 600_000, "WRITE")
    before = calls(admin, "_reserve")
    older.post(*transaction(("MSET", unrelated, 1, KEYS[target], 1)))
    wait_until(lambda: calls(admin, "_reserve") > before)
    admin.ask("PEXPIRE", key, 20)
    expired_s = time.time() + 0.05
    wait_until(lambda: time.time() > expired_s)
    *queued, execute = transaction(("INCR", key), ("INCR", KEYS[last]))
    client.pipeline(*queued)
    client.post(execute)
    wait_until(lambda: calls(admin, "_reserve") > before + 1)
    cluster.admins[target].ask("CLIENT", "UNPAUSE")
    assert [older.next() for _ in range(3)][-1] == [b"OK"]
    assert admin.ask("INCR", key).startswith("-TRYAGAIN")
    assert admin.ask("INCR", f"{{{key}}}missing").startswith("-ASK")
    cluster.admins[last].ask("CLIENT", "UNPAUSE")
    assert client.next() == [1, 1]


def test_no_read_deletes_a_key_that_a_read_only_transaction_has_watched(cluster):
    first, _, last = in_order(cluster)
    key, reader, admin = KEYS[first], cluster.direct(first), cluster.admins[first]
    client = cluster.connect(3, ("MGET", *KEYS), ("SET", key, 10, "EX", 8), ("WATCH", key))
    expiry_ms = client.ask("PEXPIRETIME", key)
    before = calls(admin, "_reserve")
    client.pipeline(("MULTI",), *(("GET", each) for each in KEYS))
    cluster.nodes[last].pause()
    try:
        client.post(("EXEC",))
        wait_until(lambda: calls(admin, "_reserve") > before and time.time() * 1000 > expiry_ms + 200)
        reader.post(("EXISTS", key))
        admin.ask("PING")
    finally:
        cluster.nodes[last].resume()
    assert (client.next()[first], reader.next()) == (b"10", 0)


def test_a_read_only_transaction_with_a_watch_is_no_write(cluster):
    client = cluster.connect(3, ("MSET", "a", 1, "b", 2), ("WATCH", "b"))
    cluster.admins[0].ask("CLIENT", "PAUSE", 600_000, "WRITE")
    try:
        assert client.pipeline(*transaction("GET a", "GET b"))[-1] == [b"1", b"2"]
    finally:
        cluster.admins[0].ask("CLIENT", "UNPAUSE")


def test_an_owner_that_is_busy_after_reserving_runs_its_part_later(cluster):
    client, first = cluster.connect(3), in_order(cluster)[0]
    owner, looper = cluster.admins[first], cluster.direct(first)
    other = next(key for key in "defghk" if owner.ask("GET", key) is None)
    owner.ask("CONFIG", "SET", "busy-reply-threshold", 10)
    with held_up(cluster, client, INCREMENTS):
        looper.post(("EVAL", "while true do end", 1, other))
        wait_until(lambda: owner.ask("PING") != b"PONG")
    last = cluster.admins[in_order(cluster)[2]]
    wait_until(lambda: last.info("stats")["undecided_transactions"] == "1")
    assert owner.ask("SCRIPT", "KILL") == b"OK"
    assert client.next() == [1, 1, 1]
    owner.ask("CONFIG", "SET", "busy-reply-threshold", 5000)


@pytest.mark.slow
def test_a_long_script_holds_back_no_request_for_another_node(start_cluster):
    """If that were an EXEC, its slots would stay reserved meanwhile."""
    cluster = start_cluster(*ON, "--busy-reply-threshold", "600000")
    script = "while ARGV[1] do end"
    client = cluster.connect(0, ("SET", "a", 1), ("EVAL", script, 1, "b"))
    client.post(("SET", "a", 2), ("EVAL", script, 1, "b", "loop"))
    wait_until(lambda: cluster.admins[2].ask("GET", "a") == b"2", timeout_s=20)
    cluster.nodes[0].kill()


def test_an_owner_that_dies_after_reserving_leaves_the_outcome_open(start_cluster):
    cluster = start_cluster(*ON)
    client, (first, _, last) = cluster.connect(3), in_order(cluster)
    with held_up(cluster, client, INCREMENTS):
        cluster.nodes[first].pause()
    wait_until(lambda: cluster.admins[last].info("stats")["prepared_transactions"] == "1")
    cluster.nodes[first].kill()
    assert client.next().startswith("-UNCONFIRMED A node or its disk failed while this request ran")


def exec_while_the_owner_dies(cluster, request):
    client = cluster.connect(3, ("WATCH", "a"), ("MULTI",), request)
    other = cluster.connect(3, ("GET", "b"))
    cluster.nodes[2].pause()
    client.post(("EXEC",))
    other.ask("GET", "b")  # so the EXEC has left
    cluster.nodes[2].kill()
    return client.next()


def test_a_watched_read_whose_owner_dies_is_aborted(start_cluster):
    assert exec_while_the_owner_dies(start_cluster(*ON), ("GET", "a")) is None


def test_a_watched_write_whose_owner_dies_is_not_reported_as_aborted(start_cluster):
    """It may have run, and the client would try again."""
    assert str(exec_while_the_owner_dies(start_cluster(*ON), ("INCR", "a"))).startswith("-UNCONFIRMED")


def test_keys_on_both_ends_of_a_migration_are_reserved_where_they_are(start_cluster):
    cluster, slot = start_cluster(*ON), key_slot(b"c")
    client = cluster.connect(0, ("SET", "c", 5))
    cluster.admins[2].ask("CLUSTER", "SETSLOT", slot, "IMPORTING", cluster.ids[1])
    cluster.admins[1].ask("CLUSTER", "SETSLOT", slot, "MIGRATING", cluster.ids[2])
    assert client.pipeline(*INCREMENTS)[-1] == [1, 1, 6]
    assert client.pipeline(("WATCH", "{c}new"), *transaction("INCR {c}new", "INCR b"))[-1] == [1, 2]
    assert client.pipeline(("WATCH", "{c}new"), *transaction("INCR c"))[-1] is None
    client.post(("MGET", "c", "{c}new", "b"))
    cluster.admins[1].ask("MIGRATE", "127.0.0.1", cluster.nodes[2].port, "c", 0, 60_000)
    assert client.next() == [b"6", b"1", b"2"]


def test_a_key_in_flight_is_not_reserved_for_reading(cluster, start_single):
    """It would be gone when the part runs."""
    target, mover, client = start_single()(), cluster.direct(1), cluster.connect(0, ("MSET", "a", 1, "c", 1))
    target.ask("CLIENT", "PAUSE", 600_000, "WRITE")
    mover.post(("MIGRATE", "127.0.0.1", target.socket.getpeername()[1], "c", 0, 60_000, "COPY"))
    wait_until(lambda: target.info("clients")["blocked_clients"] == "1")
    before = calls(cluster.admins[1], "_multi"), calls(cluster.admins[1], "_reserve")
    client.post(("MGET", "a", "c"))
    wait_until(lambda: calls(cluster.admins[1], "_multi") > before[0])
    assert calls(cluster.admins[1], "_reserve") == before[1]
    target.ask("CLIENT", "UNPAUSE")
    assert client.next() == [b"1", b"1"]
