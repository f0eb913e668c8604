"""Idle times and frequencies: observed only where they are needed, and true as far as they go."""

import pytest

from gossip.slots import key_slot

IS_NOT_LFU = "ERR An LFU maxmemory policy is not selected, access frequency not tracked."
IS_LFU = "ERR An LFU maxmemory policy is selected, idle time not tracked."


@pytest.fixture
def under(client):
    """Sets maxmemory-policy."""

    def choose(policy: str) -> None:
        client.node.config.set_many([(b"maxmemory-policy", policy.encode())], is_loading=False)

    return choose


def test_no_access_is_recorded_until_requested(client):
    database = client.node.databases[0]
    client.call("SET", "k", "v")
    client.call("GET", "k")
    client.call("OBJECT", "IDLETIME", "k")
    assert not database.lru_of(b"k", key_slot(b"k"))
    client.call("GET", "k")
    assert database.lru_of(b"k", key_slot(b"k"))


def test_an_idle_time_is_never_too_long(client, advance):
    """What happened before the first question is not known, so time counts from there."""
    client.call("SET", "k", "v")
    advance(60_000)
    assert client.call("OBJECT", "IDLETIME", "k") == 0
    advance(60_000)
    assert client.call("OBJECT", "IDLETIME", "k") == 60


@pytest.fixture
def logged(client):
    """The warnings and notices of the recorder."""
    lines = []
    client.node.config.warn = client.node.config.notice = lines.append
    return lines


def test_the_log_warns_once_of_idle_times_that_count_from_the_first_question(client, logged):
    def a_second_passes():
        for task in client.node.cron.every_second:
            task()

    client.call("SET", "k", "v")
    a_second_passes()
    assert not logged
    for _ in range(2):
        client.call("OBJECT", "IDLETIME", "k")
        a_second_passes()
    [warning] = logged
    assert "track-idle-time yes" in warning


def test_a_change_of_policy_does_not_swallow_that_warning(client, logged, under):
    client.call("SET", "k", "v")
    client.call("OBJECT", "IDLETIME", "k")
    under("allkeys-lru")
    [warning] = logged
    assert "only from its first call" in warning


@pytest.mark.parametrize("setting", [("track-idle-time", "yes"), ("maxmemory-policy", "allkeys-lru")])
def test_the_log_says_when_a_setting_starts_the_idle_times(client, logged, setting):
    client.call("CONFIG", "SET", *setting)
    [notice] = logged
    assert "count from now" in notice


def test_tracked_idle_times_are_right_at_the_first_question_and_survive_a_policy(client, advance, under):
    client.call("CONFIG", "SET", "track-idle-time", "yes")
    client.call("MSET", "unused", "v", "read", "v")
    client.call("RESTORE", "restored", 0, client.call("DUMP", "read"), "IDLETIME", 1000)
    advance(50_000)
    client.call("GET", "read")
    advance(10_000)
    for policy in ("noeviction", "allkeys-lru", "volatile-ttl"):
        under(policy)
        idle = [client.call("OBJECT", "IDLETIME", key) for key in ("unused", "read", "restored")]
        assert idle == [60, 10, 1060]
    under("allkeys-lfu")
    assert client.error("OBJECT", "IDLETIME", "read").startswith(IS_LFU)


def test_tracking_can_be_turned_off(client):
    client.call("CONFIG", "SET", "track-idle-time", "yes")
    client.call("CONFIG", "SET", "track-idle-time", "no")
    client.call("SET", "k", "v")
    assert not client.node.databases[0].lru_of(b"k", key_slot(b"k"))


@pytest.mark.parametrize(
    "use",
    [
        ["GET", "k"],
        ["SET", "k", "w"],
        ["TOUCH", "k"],
        ["APPEND", "k", "x"],
        ["MGET", "none", "k"],
        ["DUMP", "k"],
    ],
)
def test_use_ends_idleness(client, advance, under, use):
    under("allkeys-lru")
    client.call("SET", "k", "v")
    advance(60_000)
    assert client.call("OBJECT", "IDLETIME", "k") == 60
    client.call(*use)
    assert client.call("OBJECT", "IDLETIME", "k") == 0


@pytest.mark.parametrize(("no_touch", "idle_s"), [("OFF", 0), ("ON", 60)])
def test_a_refused_restore_is_a_use(client, advance, under, no_touch, idle_s):
    under("allkeys-lru")
    client.call("SET", "k", "v")
    payload = client.call("DUMP", "k")
    advance(60_000)
    client.call("CLIENT", "NO-TOUCH", no_touch)
    assert client.error("RESTORE", "k", 0, payload).startswith("BUSYKEY")
    assert client.call("OBJECT", "IDLETIME", "k") == idle_s


def test_a_compaction_rule_uses_its_destination(client, advance, under):
    under("allkeys-lru")
    for key in ("raw", "hourly"):
        client.call("TS.CREATE", key)
    client.call("TS.CREATERULE", "raw", "hourly", "AGGREGATION", "sum", 10)
    client.call("TS.ADD", "raw", 1, 1)
    advance(60_000)
    client.call("TS.ADD", "raw", 11, 1)
    assert client.call("OBJECT", "IDLETIME", "hourly") == 0


@pytest.mark.parametrize(
    "look", [["EXISTS", "k"], ["TYPE", "k"], ["TTL", "k"], ["OBJECT", "ENCODING", "k"], ["WATCH", "k"]]
)
def test_inspecting_a_key_does_not_touch_it(client, advance, under, look):
    under("volatile-lru")
    client.call("SET", "k", "v")
    advance(60_000)
    client.call(*look)
    assert client.call("OBJECT", "IDLETIME", "k") == 60


def test_a_client_with_no_touch_leaves_no_trace_but_by_touch(client, advance, under):
    under("allkeys-lru")
    client.call("SET", "k", "v")
    client.server_side.no_touch = True
    advance(60_000)
    client.call("GET", "k")
    assert client.call("OBJECT", "IDLETIME", "k") == 60
    client.call("TOUCH", "k")
    assert client.call("OBJECT", "IDLETIME", "k") == 0


@pytest.mark.parametrize("command", [["MOVE", "k", "1"], ["COPY", "k", "k", "DB", "1"]])
def test_a_key_that_arrives_in_another_database_is_in_use(client, advance, under, command):
    under("allkeys-lru")
    client.call("SET", "k", "v")
    advance(60_000)
    client.call(*command)
    client.server_side.db = client.node.databases[1]
    assert client.call("OBJECT", "IDLETIME", "k") == 0


def test_lru_data_goes_with_the_key(client, under):
    under("allkeys-lru")
    database = client.node.databases[0]
    client.call("MSET", "a", "1", "b", "2", "c", "3")
    client.call("DEL", "a")
    client.call("GET", "missing")
    has_lru = [database.lru_of(key, key_slot(key)) > 0 for key in (b"a", b"b", b"c", b"missing")]
    assert has_lru == [False, True, True, False]
    client.call("FLUSHALL")
    database.put(b"b", key_slot(b"b"), b"2")
    assert not database.lru_of(b"b", key_slot(b"b"))


def test_observation_ends_with_the_policy(client, under):
    plain = client.node.table.lookup(b"GET").run
    under("allkeys-lfu")
    under("noeviction")
    assert client.node.table.lookup(b"GET").run is plain


def test_frequency_needs_an_lfu_policy_and_idle_time_another(client, under):
    client.call("SET", "k", "v")
    assert client.error("OBJECT", "FREQ", "k").startswith(IS_NOT_LFU)
    assert client.call("OBJECT", "FREQ", "missing") is None
    under("allkeys-lfu")
    assert client.error("OBJECT", "IDLETIME", "k").startswith(IS_LFU)
    assert client.call("OBJECT", "IDLETIME", "missing") is None


def test_a_frequency_grows_with_use_and_fades_with_time(client, advance, under):
    under("allkeys-lfu")
    client.call("SET", "k", "v")
    first = client.call("OBJECT", "FREQ", "k")
    for _ in range(500):
        client.call("GET", "k")
    used = client.call("OBJECT", "FREQ", "k")
    assert first <= 6 < used < 100
    advance(3 * 60_000)
    assert client.call("OBJECT", "FREQ", "k") == used - 3
    advance(10**9)
    assert client.call("OBJECT", "FREQ", "k") == 0


def test_a_frequency_does_not_fade_without_a_decay_time(client, advance, under):
    under("allkeys-lfu")
    client.node.config.set_many([(b"lfu-decay-time", b"0")], is_loading=False)
    client.call("SET", "k", "v")
    before = client.call("OBJECT", "FREQ", "k")
    advance(10**9)
    assert client.call("OBJECT", "FREQ", "k") == before


def test_lru_data_from_another_policy_is_ignored(client, advance, under):
    under("allkeys-lru")
    client.call("SET", "k", "v")
    advance(60_000)
    under("allkeys-lfu")
    assert client.call("OBJECT", "FREQ", "k") == 5
    under("noeviction")
    client.call("GET", "k")
    advance(60_000)
    under("volatile-lru")
    assert client.call("OBJECT", "IDLETIME", "k") == 0
    advance(5_000)
    assert client.call("OBJECT", "IDLETIME", "k") == 5


def test_a_new_key_of_a_client_with_no_touch_is_new(client, advance, under):
    """Or eviction would take it first."""
    under("allkeys-lru")
    advance(60_000)
    client.server_side.no_touch = True
    client.call("SET", "k", "v")
    assert client.call("OBJECT", "IDLETIME", "k") == 0


def test_a_key_is_used_once_by_a_script_that_uses_it_once(client, under):
    under("allkeys-lfu")
    client.call("SET", "k", "v")
    client.call("EVAL", "return redis.call('GET', KEYS[1])", "1", "k")
    assert client.call("OBJECT", "FREQ", "k") == 6


@pytest.mark.parametrize(
    "command",
    [
        "SET k w", "SET k w EX 100", "SET k w KEEPTTL", "SET k 17", "SETRANGE k 20000 x", "MSET k w",
        "APPEND k x", "EXPIRE k 100", "PERSIST k",
    ],
)  # fmt: skip
def test_a_key_keeps_its_frequency_when_it_changes(client, under, command):
    client.call("SET", "k", "v")
    payload = client.call("DUMP", "k")
    under("allkeys-lfu")
    client.node.config.set_many([(b"lfu-log-factor", b"0")], is_loading=False)
    client.call("RESTORE", "k", "100000", payload, "REPLACE", "FREQ", "100")
    client.call(*command.split())
    assert client.call("OBJECT", "FREQ", "k") == 101


def test_restore_makes_a_new_key_where_it_says_nothing_of_its_use(client, under):
    client.call("SET", "k", "v")
    payload = client.call("DUMP", "k")
    under("allkeys-lfu")
    client.call("RESTORE", "k", "0", payload, "REPLACE")
    assert client.call("OBJECT", "FREQ", "k") == 5


def test_restore_brings_idle_time_and_frequency(client, under):
    client.call("SET", "k", "v")
    payload = client.call("DUMP", "k")
    under("allkeys-lru")
    client.call("RESTORE", "a", "0", payload, "IDLETIME", "1000")
    assert client.call("OBJECT", "IDLETIME", "a") == 1000
    under("allkeys-lfu")
    client.call("RESTORE", "b", "0", payload, "FREQ", "200")
    assert client.call("OBJECT", "FREQ", "b") == 200
