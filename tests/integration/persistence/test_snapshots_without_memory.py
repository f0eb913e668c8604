"""A snapshot gives way if there is no memory for what one request makes it preserve."""

import pytest

from address_space import room_of
from held_snapshots import HELD_US
from waiting import wait_until

pytestmark = pytest.mark.cache_mode  # an AOF would need memory too

ROOM_BYTES = 50 << 20
OPTIONS = ("--save", "", "--rdbcompression", "no", "--enable-debug-command", "yes")


def _each(count: int, call: str) -> tuple[str | int, ...]:
    """A script that propagates nothing, since that would need memory too."""
    start = "redis.set_repl(redis.REPL_NONE) local kb = ('v'):rep(1000)"
    return "EVAL", f"{start} for i = 1, {count} do redis.call({call}) end", 0


CASES = {  # each fills 80 MB, and then changes it
    "encoded keys": (_each(4000, "'SET', i, kb:rep(20)"), _each(4000, "'SETRANGE', i, 0, 'x'")),
    "copied keys": (_each(16_000, "'SET', i, kb:rep(5)"), _each(16_000, "'SETRANGE', i, 0, 'x'")),
    "one string": (("SETRANGE", "k", 80_000_000, "v"), _each(1, "'SETRANGE', 'k', 0, 'x'")),
    "one list": (_each(20_000, "'RPUSH', 'k', kb, kb, kb, kb, 'x'"), ("LREM", "k", 0, "x")),
    "one hash": (_each(80_000, "'HSET', 'k', i, kb"), _each(80_000, "'HSET', 'k', i, kb:upper()")),
    "one sorted set": (_each(80_000, "'ZADD', 'k', i, i .. kb"), _each(80_000, "'ZADD', 'k', -i, i .. kb")),
    "one stream": (_each(80_000, "'XADD', 'k', i, 'f', kb"), _each(26_000, "'XDEL', 'k', 3 * i")),
    "many lists": (_each(80_000, "'RPUSH', i % 800 + 1, kb"), _each(800, "'LTRIM', i, 0, 0")),
}


@pytest.mark.parametrize(
    ("case", "workers"),
    [
        ("encoded keys", 1),
        ("one list", 2),
        *(pytest.param(case, 1, marks=pytest.mark.slow) for case in CASES if case != "encoded keys"),
    ],
)
def test_the_request_runs_and_the_save_starts_again(starter, case, workers):
    fill, change = CASES[case]
    node = starter.start_ready(*OPTIONS, "--worker-threads", str(workers), "--rdb-key-save-delay", HELD_US)
    client = node.connect()
    assert not isinstance(client.call(*fill), Exception)
    client.call("BGSAVE")
    with room_of(node.process.pid, ROOM_BYTES):
        assert not isinstance(client.call(*change), Exception)

    client.call("CONFIG", "SET", "rdb-key-save-delay", 0)
    wait_until(lambda: b"rdb_bgsave_in_progress:0" in client.call("INFO", "persistence"))
    assert b"rdb_last_bgsave_status:ok" in client.call("INFO", "persistence")
    digest = client.call("DEBUG", "DIGEST")
    assert not isinstance(client.call("DEBUG", "RELOAD", "NOSAVE"), Exception)
    assert client.call("DEBUG", "DIGEST") == digest


@pytest.mark.parametrize(
    ("command", "status"),
    [("BGSAVE", b"rdb_last_bgsave_status"), ("BGREWRITEAOF", b"aof_last_bgrewrite_status")],
)
def test_the_third_attempt_in_a_row_fails_and_writes_go_on(starter, command, status):
    fill, change = CASES["one string"]
    node = starter.start_ready(*OPTIONS, "--save", "9999 1", "--rdb-key-save-delay", HELD_US)
    client = node.connect()
    client.call(*fill)
    client.call("SET", "other", 1)
    client.call(command)
    for attempt in (1, 2, 3):
        wait_until(lambda count=attempt: node.logged().count("ing started") == count)
        assert status + b":ok" in client.call("INFO", "persistence")
        with room_of(node.process.pid, ROOM_BYTES):
            assert not isinstance(client.call(*change), Exception)
    node.wait_for_log("error: there is no memory")
    assert status + b":err" in client.call("INFO", "persistence")
    assert b"in_progress:1" not in client.call("INFO", "persistence")
    assert client.call("DEL", "k") == 1

    client.call("CONFIG", "SET", "rdb-key-save-delay", 0)
    client.call(command)
    wait_until(lambda: status + b":ok" in client.call("INFO", "persistence"))
