"""import-mode and CLIENT IMPORT-SOURCE: what Valkey 9.1 does was recorded from it."""

import pytest

OOM = b"-OOM command not allowed when used memory > 'maxmemory'.\r\n"


@pytest.fixture
def source(client, new_client):
    """Who copies data here; `client` is somebody else."""
    client.call("CONFIG", "SET", "import-mode", "yes")
    made = new_client()
    made.call("CLIENT", "IMPORT-SOURCE", "on")
    return made


@pytest.fixture
def expire(source, advance):
    """Makes keys whose time is over."""

    def make(*keys: str) -> None:
        for key in keys:
            source.call("SET", key, 5, "PX", 1)
        advance(10)

    return make


def test_only_in_the_mode_is_a_client_a_source(client):
    assert client.error("CLIENT", "IMPORT-SOURCE", "on") == "ERR Server is not in import mode"
    assert client.call("CLIENT", "IMPORT-SOURCE", "off") == b"OK"
    client.call("CONFIG", "SET", "import-mode", "yes")
    assert client.error("CLIENT", "IMPORT-SOURCE", "x") == "ERR syntax error"
    assert client.call("CLIENT", "IMPORT-SOURCE", "ON") == b"OK"
    assert b" flags=I " in client.call("CLIENT", "INFO")
    assert b"id=%d " % client.server_side.id in client.call("CLIENT", "LIST", "FLAGS", "I")


def test_expired_keys_stay_for_the_source_and_are_hidden_from_others(client, source, expire, node):
    expire("k")
    node.cron.expire(1.0)
    assert (client.call("GET", "k"), client.call("EXISTS", "k"), client.call("TTL", "k")) == (None, 0, -2)
    assert client.call("KEYS", "*") == []
    assert client.call("DBSIZE") == 1
    assert (source.call("GET", "k"), source.call("KEYS", "*")) == (b"5", [b"k"])
    assert source.call("EVAL", "return redis.call('GET', KEYS[1])", 1, "k") == b"5"
    assert client.call("EVAL", "return redis.call('GET', KEYS[1])", 1, "k") is None
    assert source.call("GET", "k") == b"5"


def test_a_client_that_writes_to_such_a_key_finds_it_gone(client, source, expire, propagated):
    expire("a", "b", "c")
    propagated.clear()
    assert client.call("INCR", "a") == 1
    assert source.call("TTL", "a") == -1
    assert client.call("PERSIST", "b") == 0
    assert source.call("GET", "b") is None
    for request in (["MULTI"], ["GET", "c"], ["INCR", "c"]):
        client.call(*request)
    assert client.call("EXEC") == [None, 1]
    assert [args for args in propagated if args[0] in (b"UNLINK", b"INCR")] == [
        [b"UNLINK", b"a"],
        [b"INCR", b"a"],
        [b"UNLINK", b"b"],
        [b"UNLINK", b"c"],
        [b"INCR", b"c"],
    ]


def test_an_expiry_in_the_past_removes_nothing(client, source):
    client.call("SET", "k", "v")
    assert client.call("EXPIRE", "k", -1) == 1
    assert (client.call("GET", "k"), source.call("GET", "k")) == (None, b"v")


def test_fields_of_hashes_stay_as_well(client, source, advance):
    source.call("HSET", "h", "f", 1, "g", 2)
    source.call("HPEXPIRE", "h", 1, "FIELDS", 1, "f")
    advance(10)
    assert (client.call("HGET", "h", "f"), source.call("HGET", "h", "f")) == (None, b"1")


def test_when_the_mode_ends_keys_expire(client, source, expire, node):
    expire("k")
    client.call("CONFIG", "SET", "import-mode", "no")
    assert source.call("GET", "k") is None
    expire("l")
    node.cron.expire(1.0)
    assert client.call("DBSIZE") == 0


@pytest.mark.usefixtures("nothing_waits")  # what is freed meanwhile would make room
def test_nothing_is_evicted(client, source):
    client.call("CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
    for key in range(100):
        source.call("SET", key, "x" * 1000)
    client.call("CONFIG", "SET", "maxmemory", 1)
    assert client.raw("SET", "k", "v") == source.raw("SET", "k", "v") == OOM
    assert client.call("DBSIZE") == 100


@pytest.mark.parametrize("is_announced", [True, False])
def test_the_mode_ends_with_the_announcement_that_preceded_it(client, new_client, node, is_announced):
    def mode_after(seconds: int) -> bytes:
        for work in node.cron.every_second * seconds:
            work()
        return client.call("CONFIG", "GET", "import-mode")[1]

    ctl = new_client()
    ctl.call("SUBSCRIBE", "shoal-ctl-import" if is_announced else "news")
    client.call("CONFIG", "SET", "import-mode", "yes")
    assert mode_after(10) == b"yes"
    ctl.call("UNSUBSCRIBE")
    assert mode_after(2) == b"yes"
    assert mode_after(2) == (b"no" if is_announced else b"yes")
