"""A blocking command in a transaction or script finds its key expired: it answers at once, and propagates the
expiry in order with the writes around it.
"""

from typing import Any

import hiredis
import pytest

from waiting import wait_until

LIST, ZSET, STREAM = "RPUSH q a", "ZADD q 1 a", "XADD q 1-1 f v"
BLOCKING = [
    (LIST, "BLPOP q 0"),
    (LIST, "BRPOP other q 0"),
    (LIST, "BLMPOP 0 1 q LEFT"),
    (LIST, "BLMOVE q other LEFT RIGHT 0"),
    (LIST, "BRPOPLPUSH q other 0"),
    (LIST, "BLMOVEM q other LEFT RIGHT 0"),
    (ZSET, "BZMOVE q other MIN 0"),
    (ZSET, "BZPOPMIN q 0"),
    (ZSET, "BZPOPMAX q 0"),
    (ZSET, "BZMPOP 0 1 q MIN"),
    (STREAM, "XREAD BLOCK 0 STREAMS q 0"),
    (STREAM, "XREAD BLOCK 0 STREAMS q $"),
    (STREAM, "XREADGROUP GROUP g c BLOCK 0 STREAMS live q > >"),
]


@pytest.fixture(scope="module", params=["", "KEA"], ids=["unwatched", "with keyspace events"])
def client(module_starter: Any, request: pytest.FixtureRequest) -> Any:
    options = ("--enable-debug-command", "yes")
    client = module_starter.start_ready(*options, "--notify-keyspace-events", request.param).connect()
    assert client.call("DEBUG", "SET-ACTIVE-EXPIRE", 0) == b"OK"
    return client


def _now_ms(client: Any) -> int:
    seconds, microseconds = map(int, client.call("TIME"))
    return seconds * 1000 + microseconds // 1000


def _run_as_unit(client: Any, form: str, requests: list[tuple[str, ...]]) -> list[Any]:
    if form == "script":
        calls = ", ".join(f"redis.pcall({', '.join(map(repr, request))})" for request in requests)
        assert client.call("EVAL", f"if #ARGV > 0 then return {{{calls}}} end", 0) is None  # caches it
        return client.call("EVAL", f"if #ARGV > 0 then return {{{calls}}} end", 0, "run")
    requests = [("MULTI",), *requests, ("EXEC",)]
    if form == "one by one":
        return [client.call(*request) for request in requests][-1]
    client.send(b"".join(map(hiredis.pack_command, requests)))
    return [client.reply() for _ in requests][-1]


@pytest.mark.parametrize("form", ["pipelined", "one by one", "script"])
@pytest.mark.parametrize(("create", "blocking"), BLOCKING)
def test_an_expired_key_is_missing(client: Any, create: str, blocking: str, form: str) -> None:
    client.call("FLUSHALL")
    client.call("XGROUP", "CREATE", "live", "g", "$", "MKSTREAM")
    client.call(*create.split())
    client.call("PEXPIRE", "q", 1)
    expired_ms = _now_ms(client) + 2
    wait_until(lambda: _now_ms(client) > expired_ms, "the key has expired")

    requests = ["INCR before", blocking, "RPUSH q new"]
    before, reply, after = _run_as_unit(client, form, [tuple(request.split()) for request in requests])

    assert (before, after) == (1, 1)
    if blocking.startswith("XREADGROUP"):
        assert isinstance(reply, hiredis.ReplyError)
    else:
        assert reply is None
    digest = client.call("DEBUG", "DIGEST")
    assert client.call("DEBUG", "LOADAOF") == b"OK"
    assert client.call("DEBUG", "DIGEST") == digest
