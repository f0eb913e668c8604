"""Directives on real processes: every value that the peers offer is accepted, and has its effect."""

import json
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import redis

from node.config.directive import ConfigError
from node.config.kinds import Choice, Secret, Text, YesNo
from node.config.special_kinds import Addresses
from node.config.table import BY_NAME
from programs import program
from waiting import wait_until

HOUR_S = 3600


def info(client: Any) -> dict[str, str]:
    return dict(line.split(":", 1) for line in client.call("INFO").decode().splitlines() if ":" in line)


def _offered(refusal: str) -> list[str]:
    """The values that a peer's error message lists, or an example of the form that it asks for."""
    if listed := re.search(r"one of the following: (.*)", refusal):
        return listed[1].split(", ")
    if letters := re.search(r"Use '(.*)'", refusal):
        return list(letters[1])
    return ["yes", "no"] if "'yes' or 'no'" in refusal else ["1mb"] if "must be a memory" in refusal else []


def _refusals(server: str, port: int, names: set[str]) -> Iterator[tuple[str, str]]:
    """What the peer says to a meaningless value, for each directive that is not free text."""
    with redis.Redis("127.0.0.1", port) as peer:
        for name in sorted(names):
            kind = BY_NAME[name.encode()].kind
            if isinstance(kind, Text | Secret | Addresses):
                continue
            try:
                peer.config_set(name, "?")
            except redis.ResponseError as error:
                refusal = str(error).rpartition(" - ")[2]
                if refusal.startswith("can't set") and isinstance(kind, Choice | YesNo):  # only at start-up
                    command = [program(server), "--port", "0", f"--{name}", "?"]
                    refusal = subprocess.run(command, capture_output=True, text=True, check=False).stderr
                yield name, refusal


@pytest.mark.parametrize("server", ["redis-8/redis-server", "valkey-9/valkey-server"])
def test_every_value_that_a_peer_offers_is_accepted(server, start_peer):
    port = start_peer(server).port
    with redis.Redis("127.0.0.1", port, decode_responses=True) as peer:
        names = set(peer.config_get("*"))
    assert {name.encode() for name in names} <= set(BY_NAME)
    names |= {name.decode() for name, directive in BY_NAME.items() if directive.hidden}
    offered = [(name, value) for name, why in _refusals(server, port, names) for value in _offered(why)]
    assert {("appendfsync", "always"), ("syslog-facility", "local7"), ("maxmemory", "1mb")} <= set(offered)
    refused = []
    for name, value in offered:
        try:
            BY_NAME[name.encode()].parse([value])
        except ConfigError:
            refused.append((name, value))
    assert refused == []


def test_the_policies_are_listed_as_by_redis(ready_node, start_peer):
    [(_, theirs)] = _refusals("", start_peer("redis-8/redis-server").port, {"maxmemory-policy"})
    assert str(ready_node().connect().call("CONFIG", "SET", "maxmemory-policy", "?")).endswith(f" - {theirs}")


# Least recently modified

MODIFYING = [
    "SET {k} v", "APPEND {k} x", "EXPIRE {k} 1000", "GETEX {k} EX 100", "SADD {s} b", "SREM {s} a",
    "SUNIONSTORE {k} {s}", "COPY {k} {new}", "RENAME {k} {new}", "SMOVE {s} {new} a",
    "EVAL redis.call('append',KEYS[1],'x') 2 {k} {s}",
]  # fmt: skip
NOT_MODIFYING = ["GET {k}", "TOUCH {k}", "SET {k} v NX", "PERSIST {k}", "SADD {s} a", "SREM {s} none"]


def _modified(client: redis.Redis, request: str) -> dict[str, bool]:
    """Whether each key that is left counts as modified, if the request finds it an hour old."""
    client.flushall()
    client.set("k", "v")
    client.sadd("s", "a", "c")
    for key in ("k", "s"):
        client.restore(key, 0, client.dump(key), replace=True, idletime=HOUR_S)
    client.execute_command(*request.format(k="k", s="s", new="new").split())
    return {key.decode(): client.object("idletime", key) < HOUR_S / 2 for key in client.scan_iter()}


def test_the_same_commands_count_as_modifications_as_in_redis(ready_node, start_peer):
    policy = ("--maxmemory-policy", "allkeys-lrm")
    ports = ready_node(*policy).port, start_peer("redis-8/redis-server", *policy).port
    with redis.Redis("127.0.0.1", ports[0]) as ours, redis.Redis("127.0.0.1", ports[1]) as theirs:
        for request in MODIFYING + NOT_MODIFYING:
            modified = _modified(ours, request)
            assert modified == _modified(theirs, request), request
            assert any(modified.values()) == (request in MODIFYING), request


@pytest.mark.cache_mode
@pytest.mark.parametrize("policy", ["allkeys-lrm", "volatile-lrm"])
def test_reading_does_not_save_a_key_from_lrm(ready_node, policy):
    node = ready_node("--maxmemory-policy", "allkeys-lru", "--maxmemory-samples", "64")
    client = node.connect()
    assert client.call("CONFIG", "SET", "maxmemory-policy", policy) == b"OK"
    client.call("SET", "model", b"".join(b"%d" % number for number in range(2500)))
    value = client.call("DUMP", "model")
    for number in range(200):
        client.call("RESTORE", f"read:{number}", 1000 * HOUR_S, value, "IDLETIME", HOUR_S)
        client.call("RESTORE", f"written:{number}", 1000 * HOUR_S, value, "IDLETIME", 2 * HOUR_S)
        client.call("SETRANGE", f"written:{number}", 0, "x")
        client.call("GET", f"read:{number}")
    client.call("CONFIG", "SET", "maxmemory", int(info(client)["used_memory"]) - 50 * 9000)
    wait_until(lambda: int(info(client)["evicted_keys"]) > 10, "keys are evicted")
    client.call("CONFIG", "SET", "maxmemory", 0)
    assert len(client.call("KEYS", "read:*")) < len(client.call("KEYS", "written:*")) == 200


def test_lrm_times_follow_a_blocked_move_and_survive_a_reload(ready_node):
    node = ready_node("--maxmemory-policy", "allkeys-lrm", "--enable-debug-command", "yes")
    client, mover = node.connect(), node.connect()
    client.call("RPUSH", "target", "a")
    for key in ("target", "other"):
        client.call("RESTORE", key, 0, client.call("DUMP", "target"), "REPLACE", "IDLETIME", HOUR_S)
    mover.send(b"BLMOVE source target LEFT LEFT 0\r\n")
    wait_until(lambda: info(client)["blocked_clients"] == "1", "the move blocks")
    client.call("RPUSH", "source", "b")
    assert mover.reply() == b"b"
    client.call("DEBUG", "RELOAD")
    assert (
        client.call("OBJECT", "IDLETIME", "target") < HOUR_S / 2 < client.call("OBJECT", "IDLETIME", "other")
    )
    client.call("CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
    client.call("LLEN", "other")
    assert client.call("OBJECT", "IDLETIME", "other") < HOUR_S / 2


# The log


def test_every_line_of_a_json_log_is_an_object_like_valkeys(ready_node, start_peer):
    node = ready_node("--log-format", "json", "--always-show-logo", "yes")
    peer = start_peer("valkey-9/valkey-server", "--log-format", "json")
    client = node.connect()
    client.call("EVAL", "redis.log(redis.LOG_WARNING, ARGV[1])", 0, 'a "b" \\ \n\t\1 é'.encode() + b"\xff")
    debugged = node.connect()  # its script logs from a child process
    debugged.call("SCRIPT", "DEBUG", "YES")
    debugged.call("EVAL", "redis.log(redis.LOG_WARNING, 'debugged')", 0)
    debugged.call("continue")
    node.wait_for_log("debugged")
    client.call("BGSAVE")
    lines = [json.loads(line) for line in node.wait_for_log("terminated with success").splitlines()]
    theirs = json.loads(wait_until(lambda: peer.log, "Valkey logs").splitlines()[0])
    for line in lines:
        assert [(name, type(value)) for name, value in line.items()] == [
            (name, type(value)) for name, value in theirs.items()
        ]
    assert {line["role"] for line in lines} == {"primary", "RDB/AOF"}
    assert any(line["level"] == "warning" and 'a "b" \\ ' in line["message"] for line in lines)


def test_a_directive_without_effect_is_reported_unless_it_has_its_default(ready_node):
    node = ready_node("--activerehashing", "no", "--dynamic-hz", "yes", "--tls-session-cache-size", "0")
    client = node.connect()
    assert info(client)["directives_without_effect"] == "activerehashing,tls-session-cache-size"
    client.call(
        "CONFIG", "SET", "locale-collate", "C", "activerehashing", "yes", "tls-session-cache-size", 20480
    )
    assert info(client)["directives_without_effect"] == "locale-collate"
    client.call("CONFIG", "SET", "locale-collate", "")
    assert info(client)["directives_without_effect"] == ""
    warned = re.findall(r" # Directive (\S+) ", node.logged())
    assert sorted(warned) == ["activerehashing", "locale-collate", "tls-session-cache-size"]


def test_the_doctor_finds_directives_without_effect(new_cluster, ctl):
    [node] = new_cluster(1, {"activerehashing": "no"}).nodes
    found = json.loads(ctl("doctor", "--addr", f"127.0.0.1:{node.port}", "--json", status=1))["findings"]
    [finding] = [each for each in found if each["code"] == "without-effect"]
    assert finding["severity"] == "warning"
    assert "activerehashing" in str(finding)


@pytest.mark.parametrize("preamble", ["yes", "no"])
def test_compressed_lists_are_saved_and_loaded(ready_node, preamble):
    options = ("--list-compress-depth", "1", "--aof-use-rdb-preamble", preamble)
    client = ready_node(*options, "--enable-debug-command", "yes").connect()
    lists = {name: [b"%b %d " % (name, number) * 20 for number in range(3000)] for name in (b"a", b"b")}
    for name, items in lists.items():
        client.call("RPUSH", name, *items)
    client.call("BGREWRITEAOF")
    wait_until(lambda: b"aof_rewrite_in_progress:0" in client.call("INFO", "persistence"))
    client.call("DEBUG", "LOADAOF")
    for name, items in lists.items():
        assert client.call("LRANGE", name, 0, -1) == items
        assert client.call("MEMORY", "USAGE", name) < sum(map(len, items)) // 3


# The kernel


def _score(pid: int | str) -> int:
    return int(Path(f"/proc/{pid}/oom_score_adj").read_text())


@pytest.mark.parametrize(("value", "enabled"), [("yes", "0"), ("no", "1")])
def test_disable_thp(ready_node, value, enabled):
    if "THP_enabled:\t1" not in Path("/proc/self/status").read_text():
        pytest.skip("this process has no transparent huge pages to turn off")
    pid = info(ready_node("--disable-thp", value).connect())["process_id"]
    assert f"THP_enabled:\t{enabled}" in Path(f"/proc/{pid}/status").read_text()


def test_the_oom_score_follows_the_directives_and_the_role(ready_node):
    primary = ready_node()
    client = ready_node("--oom-score-adj", "yes", "--oom-score-adj-values", "1", "2", "3").connect()
    pid, base = info(client)["process_id"], _score("self")
    assert _score(pid) == min(base + 1, 1000)
    client.call("REPLICAOF", "127.0.0.1", primary.port)
    assert _score(pid) == min(base + 2, 1000)
    client.call("CONFIG", "SET", "oom-score-adj", "absolute", "oom-score-adj-values", "1000 2000 2000")
    assert _score(pid) == 1000
    client.call("CONFIG", "SET", "oom-score-adj", "no")
    assert _score(pid) == base


def test_a_child_gets_its_own_oom_score(ready_node):
    node = ready_node("--oom-score-adj", "absolute", "--oom-score-adj-values", "1000 1000 1000")
    client = node.connect()
    client.call("CONFIG", "SET", "oom-score-adj", "relative", "oom-score-adj-values", "0 0 7")
    pid = info(client)["process_id"]
    debugged = node.connect()  # a forked debugging session is a child that waits
    debugged.call("SCRIPT", "DEBUG", "YES")
    debugged.call("EVAL", "return 1", 0)
    [child] = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    assert (_score(pid), _score(child)) == (_score("self"), min(_score("self") + 7, 1000))
