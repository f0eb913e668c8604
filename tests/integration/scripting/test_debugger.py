"""SCRIPT DEBUG, as redis-cli --ldb uses it."""

import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

import hiredis
import pytest
import redis

from connections import raw_client
from programs import find
from seeded import slow_after
from shoal.testing import Cluster
from waiting import wait_until

Start = Callable[..., Any]

SCRIPT = """local a = redis.call('SET', KEYS[1], ARGV[1])
local t = {1, 'a\\n', {2.5, true}, x = 'y'}
redis.debug('hi', t)
local function double(n)
  return n * 2
end
if ARGV[1] == 'v' then redis.breakpoint() end
local b = double(21)
return {a, b}
"""
TYPED = (
    "s|s|p t|p|p nothing|p KEYS|l|l 2 1|b|b 5 9|b 99|b x|b -9|b -2|c|c|t|p|p a|e 1+1|e x=|e error('x')|"
    "r get k|r mget k no|m|m 5|m 0|nonsense|b|w|b 0|c|quit"
)
WRITES = "redis.call('SADD', KEYS[1], 'a', 'b', 'c')\nlocal gone = redis.call('SPOP', KEYS[1])\nreturn gone"


def send(client: Any, *args: str | int) -> None:
    client.send(hiredis.pack_command(args))


def debugging(node: Any, mode: str, script: str) -> Any:
    """A client whose script has stopped before its first line."""
    client = raw_client(node)
    assert client.call("SCRIPT", "DEBUG", mode) == b"OK"
    assert client.call("EVAL", script, 1, "k")[0].startswith(b"* Stopped at 1")
    return client


def children(node: Any) -> list[str]:
    return Path(f"/proc/{node.process.pid}/task/{node.process.pid}/children").read_text().split()


@pytest.mark.needs("redis-8/redis-cli")
@pytest.mark.parametrize(("option", "kept"), [("--ldb", None), ("--ldb-sync-mode", b"v")])
def test_a_session_of_redis_cli_is_that_with_redis(
    ready_node: Start, start_peer: Start, tmp_path: Path, option: str, kept: bytes | None
) -> None:
    script = tmp_path / "script.lua"
    script.write_text(SCRIPT)
    shown = []
    for server in (ready_node(), start_peer("redis-8/redis-server")):
        args = [str(find("redis-8/redis-cli")), "-p", str(server.port), option, "--eval", str(script)]
        typed = TYPED.replace("|", "\n").replace("error('x')", "\"error('x')\"") + "\n"
        done = subprocess.run(
            [*args, "k", ",", "v"], input=typed, capture_output=True, text=True, check=True, timeout=60
        )
        shown.append(done.stdout)
        with redis.Redis(port=server.port) as client:
            assert client.get("k") == kept
    assert "(integer) 42" in shown[0]
    assert shown[0] == shown[1]


@pytest.mark.parametrize("threads", slow_after(1, [1, 2]))
def test_others_are_served_and_see_nothing_of_it(ready_node: Start, threads: int) -> None:
    node = ready_node("--worker-threads", str(threads))
    client, other = debugging(node, "YES", WRITES), node.connect()
    assert client.call("step")[:2] == [b"<redis> SADD k a b c", b"<reply> 3"]
    assert other.call("SET", "k", "mine") == b"OK"
    assert other.call("EVAL", "return redis.breakpoint()", 0) is None
    assert client.call("continue") == [b"<endsession>"]
    assert client.reply() in (b"a", b"b", b"c")
    assert client.is_closed()
    assert other.call("GET", "k") == b"mine"
    wait_until(lambda: not children(node), "the child is gone")


@pytest.mark.parametrize("in_cluster", slow_after(1, ["no", "yes"]))
def test_with_sync_writers_wait_and_the_changes_stay(
    ready_node: Start, new_cluster: Callable[..., Cluster], in_cluster: str
) -> None:
    node = new_cluster(1).nodes[0] if in_cluster == "yes" else ready_node()
    reader, writer = raw_client(node), raw_client(node)
    client = debugging(node, "SYNC", "redis.call('PUBLISH', 'c', 'm') " + WRITES)
    client.call("step")
    send(writer, "SADD", "k", "a", "b", "c")
    wait_until(lambda: b"blocked_clients:1" in reader.call("INFO", "clients"), "the writer waits")
    assert reader.call("EXISTS", "k") == 0
    client.call("continue")
    assert client.reply() in (b"a", b"b", b"c")
    assert writer.reply() == 1


def test_a_disconnected_client_delays_no_others(ready_node: Start) -> None:
    node = ready_node()
    client, other = debugging(node, "SYNC", WRITES), node.connect()
    client.call("step")
    send(client, "eval", "(function() while true do end end)()")
    client.close()
    assert other.call("SADD", "k", "a") == 1
    wait_until(lambda: not children(node), "the child is gone")


def test_changes_are_not_kept_while_writes_are_paused(ready_node: Start) -> None:
    node = ready_node()
    client, other = debugging(node, "SYNC", WRITES), node.connect()
    other.call("CLIENT", "PAUSE", 60_000, "WRITE")
    client.call("continue")
    assert "were not kept" in str(client.reply())
    assert other.call("EXISTS", "k") == 0


def test_an_aborted_script_cannot_continue(ready_node: Start) -> None:
    script = "while true do pcall(function()\ncoroutine.wrap(function()\nlocal x = 1\nend)() end) end"
    client = debugging(ready_node(), "YES", script)
    client.call("break", 3)
    while not client.call("continue")[0].startswith(b"* Stopped at 3"):
        pass
    assert client.call("abort") == [b"<endsession>"]
    assert "script aborted for user request" in str(client.reply())


@pytest.mark.guarantee
def test_it_gives_no_more_than_a_script_has(ready_node: Start) -> None:
    node = ready_node()
    admin, client = node.connect(), node.connect()
    admin.call("ACL", "SETUSER", "few", "on", "nopass", "~k", "+@all")
    client.call("AUTH", "few", "any")
    client.call("SCRIPT", "DEBUG", "YES")
    client.call("EVAL", "local t = {}\nt[1], t[2], t[3] = t, t, t\nreturn 1", 0)
    assert b"No permissions" in client.call("redis", "GET", "other")[1]
    assert b"not allowed from script" in client.call("redis", "SHUTDOWN")[1]
    assert b"nonexistent global variable 'debug'" in client.call("eval", "debug")[0]
    client.call("step")
    client.call("step")
    assert client.call("print", "t")[0].endswith(b" ...")


def test_a_script_that_does_not_compile_ends_the_session(ready_node: Start) -> None:
    client = ready_node().connect()
    client.call("SCRIPT", "DEBUG", "YES")
    assert client.call("EVAL", "retu", 0) == [b"<endsession>"]
    assert "Error compiling script" in str(client.reply())
    assert client.is_closed()
