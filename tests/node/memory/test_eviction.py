"""maxmemory at work: what is evicted, who is refused, who is notified."""

import functools
import itertools

import pytest

from node.base.state import StateFlag
from node.engine.core.memory import counted_bytes
from node.memory import eviction as module
from node.observe.memory import Usage
from propagated import on_propagated

KB = 1024
OOM = "OOM command not allowed when used memory > 'maxmemory'."
VALUE = "x" * 1050


@pytest.fixture
def used(node, monkeypatch, nothing_waits, no_collections):
    """Memory is what keys and values take."""

    @functools.lru_cache(maxsize=1)
    def measured(_changes: int, _keys: int) -> int:
        return sum(
            partition.record_bytes(key) + partition.value_bytes(key, 5)
            for database in node.databases
            if database.count
            for partition in database.partitions()
            for key in partition
        )

    def bytes_now() -> int:
        """Most looks find what the one before them found."""
        return measured(node.changes.total, sum(database.count for database in node.databases))

    def measure(_share: float = 1.0) -> Usage:
        used_bytes = bytes_now()
        return Usage(used_bytes, used_bytes)

    monkeypatch.setattr(node.memory, "limited_bytes", bytes_now)
    monkeypatch.setattr(node.memory, "measure", measure)
    return bytes_now


@pytest.fixture
def limit(client, used):
    """Sets limit and policy, and runs as many slices as it takes to meet the limit."""

    def apply(limit_bytes: int, policy: str = "noeviction", **others: str) -> None:
        settings = {"maxmemory": str(limit_bytes), "maxmemory-policy": policy}
        settings |= {name.replace("_", "-"): value for name, value in others.items()}
        assert client.call("CONFIG", "SET", *[arg for pair in settings.items() for arg in pair]) == b"OK"
        for _ in range(200):
            client.node.eviction.relieve()

    return apply


def fill(client, count: int, prefix: str = "k") -> None:
    for number in range(count):
        client.call("SET", f"{prefix}{number}", VALUE)


@pytest.mark.parametrize("policy", ["allkeys-lru", "allkeys-lfu", "allkeys-random"])
def test_as_many_keys_go_as_must(client, limit, used, policy):
    fill(client, 200)
    limit(100 * KB, policy)
    assert 95 * KB < used() <= 100 * KB
    evicted = 200 - client.call("DBSIZE")
    assert client.node.stats.evicted_keys == evicted > 0
    assert f"evicted_keys:{evicted}\r\n".encode() in client.call("INFO", "stats")
    client.node.databases[0].check()
    assert client.call("SET", "one-more", "v") == b"OK"


@pytest.mark.parametrize("policy", ["volatile-lru", "volatile-lfu", "volatile-random", "volatile-ttl"])
def test_keys_without_expiry_stay_and_writers_are_refused(client, limit, policy):
    fill(client, 50)
    for number in range(20):
        client.call("EXPIRE", f"k{number}", 1000)
    limit(10 * KB, policy)
    assert client.call("DBSIZE") == 30
    assert client.error("SET", "k", "v") == OOM
    assert client.node.server_state.flags == StateFlag.MAXMEMORY | StateFlag.OUT_OF_MEMORY


@pytest.mark.parametrize("policy", ["allkeys-lru", "noeviction"])
@pytest.mark.usefixtures("nothing_waits")
def test_the_limit_is_checked_before_each_command_of_a_pipeline(client, policy):
    client.node.memory.started()
    client.call("CONFIG", "SET", "maxmemory", 5 << 20, "maxmemory-policy", policy)
    replies = client.feed(b"".join(b"SETBIT k%d 8000000 1\r\n" % number for number in range(50)))
    assert 3 <= client.node.databases[0].count <= 6
    assert (b"-OOM" in replies) == (policy == "noeviction")


@pytest.mark.parametrize("policy", ["allkeys-lfu", "volatile-ttl"])
def test_with_few_keys_new_ones_are_candidates_too(client, limit, policy):
    limit(41 * 1100, policy, maxmemory_samples="10")
    for number in range(20):
        client.call("SET", f"hot{number}", VALUE, "EX", 100_000)
        for _ in range(100):
            client.call("GET", f"hot{number}")
    for number in range(400):
        client.call("SET", f"cold{number}", VALUE, "EX", 100)
    assert len(client.call("KEYS", "hot*")) >= 19


def test_a_wide_request_leaves_no_memory_behind(client):
    keys = [f"{{a}}{number}" for number in range(100_000)]
    before = counted_bytes()
    client.call("MSET", *[arg for key in keys for arg in (key, "v")])
    client.call("DEL", *keys)
    assert counted_bytes() - before < 1 << 20


def test_the_longest_unused_go(client, limit, advance):
    client.call("CONFIG", "SET", "maxmemory-policy", "allkeys-lru", "maxmemory-samples", "50")
    fill(client, 100)
    for number in range(50):
        advance(1000)
        client.call("GET", f"k{number}")
    limit(50 * KB, "allkeys-lru", maxmemory_samples="50")
    kept = {int(key[1:]) for key in client.call("KEYS", "*")}
    assert len([number for number in kept if number < 50]) > 0.9 * len(kept)


def test_the_least_used_go(client, limit):
    client.call("CONFIG", "SET", "maxmemory-policy", "allkeys-lfu", "maxmemory-samples", "50")
    fill(client, 100)
    for number in range(50):
        for _ in range(30):
            client.call("GET", f"k{number}")
    limit(50 * KB, "allkeys-lfu", maxmemory_samples="50")
    kept = {int(key[1:]) for key in client.call("KEYS", "*")}
    assert len([number for number in kept if number < 50]) > 0.9 * len(kept)


def test_without_eviction_writers_are_refused_and_all_else_is_served(client, limit):
    """Only what may need memory: DENYOOM."""
    fill(client, 50)
    client.call("RPUSH", "list", "a", "b")
    limit(10 * KB)
    for request in (["SET", "k", "v"], ["APPEND", "k1", "v"], ["LPUSH", "list", "c"], ["INCR", "n"]):
        assert client.error(*request) == OOM
    assert client.call("GET", "k1") == VALUE.encode()
    assert client.call("LPOP", "list") == b"a"
    assert client.call("EXPIRE", "k1", 100) == 1
    assert client.call("DBSIZE") == 51


@pytest.mark.usefixtures("used")
def test_the_next_request_after_a_lower_limit_is_refused(client):
    """Without a turn of the event loop between the two: they may come in the same bytes."""
    fill(client, 50)
    client.call("CONFIG", "SET", "maxmemory", 10 * KB)
    assert client.error("SET", "k", "v") == OOM


def test_a_write_passes_as_soon_as_there_is_capacity(client, limit):
    fill(client, 50)
    limit(50 * KB)
    assert client.error("SET", "k", "v") == OOM
    client.call("DEL", *(f"k{number}" for number in range(20)))
    assert client.call("SET", "k", "v") == b"OK"
    assert StateFlag.OUT_OF_MEMORY not in client.node.server_state


def test_a_higher_limit_or_none_lets_writers_continue(client, limit):
    fill(client, 50)
    limit(10 * KB)
    assert client.error("SET", "k", "v") == OOM
    limit(0)
    assert client.call("SET", "k", "v") == b"OK"
    assert not client.node.server_state.flags


def test_a_transaction_is_refused_while_queueing_and_at_exec(client, limit, new_client):
    fill(client, 50)
    early = new_client()
    early.call("MULTI")
    early.call("SET", "k", "v")
    reader = new_client()
    reader.call("MULTI")
    reader.call("GET", "k1")
    limit(10 * KB)
    assert early.error("EXEC") == f"EXECABORT Transaction discarded because of: {OOM}"
    assert reader.call("EXEC") == [VALUE.encode()]
    client.call("MULTI")
    assert client.error("SET", "k1", "v") == OOM
    assert client.error("EXEC").startswith("EXECABORT")


def test_a_transaction_can_empty_a_full_node(client, limit):
    """As in Valkey 8; Redis 7.0 refuses to queue anything."""
    fill(client, 50)
    limit(10 * KB)
    client.call("MULTI")
    for request in (["DEL", *(f"k{number}" for number in range(45))], ["GET", "k49"], ["EXPIRE", "k49", 9]):
        assert client.call(*request) == b"QUEUED"
    assert client.call("EXEC") == [45, VALUE.encode(), 1]
    assert client.call("SET", "k", "v") == b"OK"


def test_a_watched_key_that_is_evicted_aborts(client, limit, new_client):
    fill(client, 50)
    other = new_client()
    other.call("WATCH", *(f"k{number}" for number in range(50)))
    limit(10 * KB, "allkeys-random")
    other.call("MULTI")
    other.call("PING")
    assert other.call("EXEC") is None


@pytest.mark.parametrize(("lazy", "verb"), [("no", b"DEL"), ("yes", b"UNLINK")])
def test_evictions_are_propagated_to_replicas_and_the_aof(client, limit, lazy, verb):
    fill(client, 50)
    propagated: list[list[bytes]] = []
    on_propagated(client.node, lambda _index, argv: propagated.append(argv))
    limit(20 * KB, "allkeys-random", lazyfree_lazy_eviction=lazy)
    left = {b"k%d" % number for number in range(50)} - set(client.call("KEYS", "*"))
    assert sorted(propagated) == sorted([verb, key] for key in left)
    assert left


def test_evictions_are_notified(client, limit, new_client):
    client.call("CONFIG", "SET", "notify-keyspace-events", "Ee")
    fill(client, 20)
    listener = new_client()
    listener.call("SUBSCRIBE", "__keyevent@0__:evicted")
    before = len(listener.transport.sent)
    limit(10 * KB, "allkeys-random")
    messages = listener.transport.sent[before:]
    assert messages.count(b"__keyevent@0__:evicted") == client.node.stats.evicted_keys > 0


def test_a_replica_leaves_it_to_its_primary(client, limit):
    fill(client, 50)
    client.node.replication.follow("primary", 1)
    limit(10 * KB, "allkeys-random")
    assert client.call("DBSIZE") == 50
    assert StateFlag.OUT_OF_MEMORY not in client.node.server_state
    propagated: list[list[bytes]] = []
    on_propagated(client.node, lambda _index, argv: propagated.append(argv))
    limit(10 * KB, "allkeys-random", replica_ignore_maxmemory="no")
    assert client.call("DBSIZE") < 50
    assert propagated == []


def test_nothing_is_evicted_while_the_node_is_paused(client, limit):
    fill(client, 50)
    client.call("CLIENT", "PAUSE", 100_000, "WRITE")
    limit(10 * KB, "allkeys-random")
    assert client.node.databases[0].count == 50
    client.call("CLIENT", "UNPAUSE")
    limit(10 * KB, "allkeys-random")
    assert client.node.databases[0].count < 50


def test_what_waits_for_replicas_is_not_counted(client, limit, used):
    fill(client, 50)
    client.node.eviction.not_counted_bytes = lambda: 1 << 20
    limit(10 * KB, "allkeys-random")
    assert client.call("DBSIZE") == 50
    assert b"mem_not_counted_for_evict:1048576\r\n" in client.call("INFO", "memory")


def test_a_lowered_limit_is_enforced_in_slices(client, used, monkeypatch):
    """One look evicts for its slice of time; the rest is left to later ones."""
    fill(client, 3000)
    now_s = 1000.0

    def passes() -> float:
        nonlocal now_s
        now_s += 0.0004
        return now_s

    monkeypatch.setattr(module.time, "thread_time", passes)
    monkeypatch.setattr(module.time, "monotonic", passes)
    later: list[int] = []
    monkeypatch.setattr(client.node.timers, "after", lambda ms, _work: later.append(ms))
    client.call("CONFIG", "SET", "maxmemory-policy", "allkeys-random", "maxmemory", 100 * KB)
    client.node.eviction._goes_on = False
    client.node.eviction.relieve()
    assert 3000 - 3 * module._BATCH_KEYS < client.node.databases[0].count < 3000
    assert later[-1] == module.GO_ON_MS
    client.call("CONFIG", "SET", "maxmemory-eviction-tenacity", 100)
    client.node.eviction.relieve()
    assert used() <= 100 * KB


def test_what_writers_add_is_made_up_for_at_once(client, limit, used, monkeypatch):
    """Even by a turn that adds far more than a slice evicts, on a machine that has little time for us."""
    monkeypatch.setattr(module.time, "monotonic", itertools.count(1000.0).__next__)
    monkeypatch.setattr(module.time, "thread_time", itertools.count(0.0, 0.0005).__next__)
    limit(300 * KB, "allkeys-lru")
    for _ in range(10):
        for number in range(300):
            client.call("SET", f"{_}:{number}", VALUE)
        client.node.eviction.relieve()
        assert used() < 320 * KB


def test_the_indexes_of_another_node_in_the_process_do_not_raise_the_limit(client, replica, limit, used):
    replica.call("FT.CREATE", "i", "SCHEMA", "t", "TEXT")
    for number in range(2000):
        replica.call("HSET", "document", "t", f"word{number}")
    fill(client, 200)
    limit(100 * KB, "allkeys-lru")
    assert used() <= 100 * KB


def test_the_time_over_the_limit_is_reported(client, limit):
    fill(client, 50)
    limit(10 * KB)
    stats = client.call("INFO", "stats")
    assert b"current_eviction_exceeded_time:" in stats
    limit(100 * KB)
    assert b"current_eviction_exceeded_time:0\r\n" in client.call("INFO", "stats")
    assert client.node.eviction.exceeded_s > 0


@pytest.mark.costly
def test_garbage_of_scripts_evicts_nothing(client, monkeypatch):
    """Nor does what they hold refuse a write."""
    client.call("SET", "k", "v")
    client.node.memory.started()
    for policy in ("allkeys-lru", "noeviction"):
        client.call("CONFIG", "SET", "maxmemory", 6 << 20, "maxmemory-policy", policy)
        for _ in range(3):
            script = "local t = {} for i = 1, 100000 do t[i] = 'text ' .. i end return #t"
            assert client.call("EVAL", script, 0) == 100_000
            client.node.memory.measure()
            client.node.eviction.relieve()
            assert client.call("SET", "other", "v") == b"OK"
    assert client.call("DBSIZE") == 2
    assert client.node.scripting.memory_bytes() > 0


@pytest.mark.parametrize("policy", ["allkeys-lru", "allkeys-lfu", "allkeys-random"])
def test_only_writes_evict_for_the_first_use_of_old_keys(client, limit, used, policy):
    keys = [f"old:{number:04}" for number in range(100)]
    client.call("MSET", *(each for key in keys for each in (key, "value")))
    limit_bytes = used() + 100
    limit(limit_bytes, policy)
    if policy == "allkeys-random":
        client.call("OBJECT", "IDLETIME", keys[0])  # starts the recording
    client.call("MGET", *keys)
    client.call("DEL", keys[0])
    client.node.eviction.relieve()
    assert client.call("DBSIZE") == 99
    for _ in keys:
        client.call("SET", "new", "value")
    client.node.eviction.relieve()
    client.call("SET", "new", "value")
    client.node.eviction.relieve()
    assert used() <= limit_bytes
