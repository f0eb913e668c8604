"""Writes that Redis 8.8 or Valkey 9.1 cannot run, with such a server as a replica or a migration's target.

These servers skip a command that they do not know. So each such write is either propagated in a form that
they know, or fails the migration.
"""

import json
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import redis

from every_type import contents
from recorded import module_commands
from slot_moves import REDIS, SLOT, VALKEY, Node, attach, form, moving, outcome, start_move
from waiting import wait_until

pytestmark = pytest.mark.costly

Start = Callable[..., Node]

SETUP = """
SET {b}s1 abcd
SET {b}s2 xy
ZADD {b}z1 1 a 2 b 3 c
ZADD {b}z2 1 b 2 c 3 d
GEOADD {b}geo 1 1 a 2.5 2 b 3 1.25 c 40 40 d
"""
STREAM = (
    "XADD @ 1-1 f v; XADD @ 2-1 f v; XADD @ 3-1 f v; XGROUP CREATE @ g 0; XREADGROUP GROUP g c STREAMS @ >"
)
ACKED = f"{STREAM}; XACK @ g 1-1"
POLYGON = "BYPOLYGON 4 0 0 5 0 5 5 0 5"
DIGEST = "2d06800538d394c2"  # of the empty string

CONVERTED = {
    "bitop ANDOR": "BITOP ANDOR @ {b}s1 {b}s2",
    "bitop DIFF": "SET @ old EX 1000; BITOP DIFF @ {b}s1 {b}s2",
    "bitop DIFF1": "SET @ old; BITOP DIFF1 @ {b}none {b}none",
    "bitop ONE": "SETRANGE @ 100000 x; BITOP ONE @ @ {b}s2",
    "blmovem": "RPUSH @ a b c; BLMOVEM @ @to RIGHT LEFT 0 EXACTLY 2 BULK",
    "bzmove": "ZADD @ 1 a 2 b 0.1 c; BZMOVE @ @to MAX 0 COUNT 2",
    "delex": "SET @ v; DELEX @ IFEQ v",
    "delifeq": "SET @ v; DELIFEQ @ v",
    "geosearchstore BYPOLYGON": (
        f"SET @ old EX 1000; GEOSEARCHSTORE @ {{b}}geo {POLYGON}; "
        f"GEOSEARCHSTORE @far {{b}}geo {POLYGON} STOREDIST; "
        f"SET @empty old; GEOSEARCHSTORE @empty {{b}}none {POLYGON}"
    ),
    "himport|set": (
        "HIMPORT PREPARE s f g; HSET @ old v; EXPIRE @ 1000; HIMPORT SET @ s 1 2; HIMPORT SET @new s 3 4"
    ),
    "hsetex NX": "HSETEX @ NX FIELDS 1 f v",
    "hsetex XX": "HSET @ f v; HSETEX @ XX FIELDS 1 f w",
    "increx": "INCREX @ BYINT 5 EX 1000",
    "lmovem": (
        "RPUSH @ a b c d e; LMOVEM @ @to LEFT LEFT COUNT 2 OBO; EXPIRE @ 1000; "
        "LMOVEM @ @ LEFT LEFT EXACTLY 3 OBO; LMOVEM @to @ RIGHT LEFT COUNT 9 BULK"
    ),
    "set IFDEQ": f"SET @ ''; SET @ w IFDEQ {DIGEST}",
    "set IFDNE": f"SET @ v; SET @ w IFDNE {DIGEST} EX 1000",
    "set IFNE": "SET @ v; SET @ w IFNE x",
    "xackdel": f"{STREAM}; XACKDEL @ g IDS 1 2-1",
    "xadd ACKED": f"{ACKED}; XADD @ ACKED MAXLEN 1 4-1 f v",
    "xadd DELREF": f"{STREAM}; XADD @ DELREF MAXLEN 1 4-1 f v",
    "xadd IDMP": "XADD @ IDMP p 1 * f v",
    "xadd IDMPAUTO": "XADD @ IDMPAUTO p * f v",
    "xadd KEEPREF": f"{STREAM}; XADD @ KEEPREF MAXLEN 1 4-1 f v; XADD @ KEEPREF 5-1 f v",
    "xcfgset": f"{STREAM}; XCFGSET @ IDMP-MAXSIZE 5",
    "xdelex": f"{STREAM}; XDELEX @ DELREF IDS 1 2-1",
    "xidmprecord": f"{STREAM}; XIDMPRECORD @ p 1 2-1",
    "xnack": f"{STREAM}; XNACK @ g FAIL IDS 1 2-1",
    "xreadgroup CLAIM": f"{STREAM}; XREADGROUP GROUP g other CLAIM 0 STREAMS @ >",
    "xreadgroup MAXCOUNT": f"{STREAM}; XGROUP SETID @ g 0; XREADGROUP GROUP g d MAXCOUNT 2 STREAMS @ >",
    "xreadgroup MAXSIZE": f"{STREAM}; XGROUP SETID @ g 0; XREADGROUP GROUP g d MAXSIZE 1 STREAMS @ >",
    "xtrim ACKED": f"{ACKED}; XTRIM @ MAXLEN 1 ACKED",
    "xtrim DELREF": f"{STREAM}; XTRIM @ MAXLEN 1 DELREF",
    "xtrim KEEPREF": f"{STREAM}; XTRIM @ MAXLEN 1 KEEPREF",
    "zinterstore COUNT": (
        "ZINTERSTORE @ 2 {b}z1 {b}z2 AGGREGATE COUNT AGGREGATE MAX; "
        "ZINTERSTORE @ 3 @ {b}z1 {b}z2 WEIGHTS 1 0.1 inf AGGREGATE COUNT"
    ),
    "zmove": "ZADD @ 1 a 2 b 3 c inf d; ZADD @to 9 b; ZMOVE @ @to BYSCORE (1 inf; ZMOVE @ @last MIN",
    "zmovemember": "ZADD @ 1 a 2 b 3 c; ZADD @to 9 b; ZMOVEMEMBER @ @to NX MEMBERS 3 c b none",
    "zunionstore COUNT": (
        "ZADD @ " + " ".join(f"{n} m{n}" for n in range(3000)) + "; ZUNIONSTORE @ 2 @ {b}z2 AGGREGATE COUNT"
    ),
}
"""Commands that use what a peer lacks, on a key of their own (@)."""

ON_WHOLE_SLOTS = {"cluster|flushslot", "trimslots"}
OF_TYPES_THAT_VALKEY_LACKS = {
    "ardel", "ardelrange", "arinsert", "armset", "arring", "arseek", "arset", "vadd", "vrem", "vsetattr",
}  # fmt: skip


def _tokens(arguments: list[dict[bytes, Any]]) -> Iterator[str]:
    for argument in arguments:
        if argument.get(b"token", b"").strip(b'"'):  # MIGRATE's empty key is no option
            yield argument[b"token"].decode().upper()
        yield from _tokens(argument.get(b"arguments", []))


def writes_of(port: int) -> dict[str, set[str]]:
    """The options of each write command, by the server's own documentation."""
    client = redis.Redis(port=port, protocol=3, socket_timeout=60)
    client.response_callbacks.clear()
    found = {}
    for entry in client.execute_command("COMMAND"):
        for name, _, flags, *_ in (entry, *entry[9]):
            if b"write" in flags:
                [docs] = client.execute_command("COMMAND", "DOCS", name).values()
                found[name.decode().lower()] = set(_tokens(docs.get(b"arguments", [])))
    return found


def test_every_write_that_a_peer_lacks_is_listed(
    ready_node: Callable[..., Any], start_peer: Callable[..., Any]
) -> None:
    """A new command or option fails this test until it has an example above."""
    ours = writes_of(ready_node().port)
    lacking = set()
    for peer in (REDIS, VALKEY):
        theirs = writes_of(start_peer(peer).port)
        lacking |= ours.keys() - theirs.keys()
        lacking |= {f"{name} {token}" for name in ours.keys() & theirs for token in ours[name] - theirs[name]}
    lacking -= module_commands().keys()  # Redis with its modules has them
    lacking.remove("_hint")  # a replica gets a PING
    lacking.remove("ft._merge")  # it is never sent to a replica
    assert lacking == CONVERTED.keys() | ON_WHOLE_SLOTS | OF_TYPES_THAT_VALKEY_LACKS


def run(client: redis.Redis, lines: list[str]) -> None:
    for line in lines:
        client.execute_command(*(arg.strip("'") for arg in line.split()))


def write_examples(client: redis.Redis) -> None:
    """Runs each example alone and in a transaction, since those are propagated by different code."""
    run(client, SETUP.strip().splitlines())
    for name, text in CONVERTED.items():
        key = "{b}" + name.replace(" ", "-")
        run(client, text.replace("@", key).split("; "))
        with client.pipeline() as transaction:
            run(transaction, text.replace("@", key + "-multi").split("; "))
            transaction.execute()


def plain(port: int) -> redis.Redis:
    return redis.Redis(port=port, protocol=2, socket_timeout=60)


def differences(expected: dict[bytes, Any], peer: redis.Redis) -> list[bytes]:
    """The keys that the peer lacks, or has differently."""
    found = contents(peer)
    return sorted(key for key in expected.keys() | found.keys() if expected.get(key) != found.get(key))


@pytest.mark.parametrize("peer", [REDIS, VALKEY, "redis-server"])
def test_a_replica_gets_the_effect(
    ready_node: Callable[..., Any], start_peer: Callable[..., Any], peer: str
) -> None:
    port = ready_node("--repl-diskless-sync-delay", "0").port
    primary, replica = plain(port), plain(start_peer(peer, "--replicaof", f"127.0.0.1 {port}").port)
    wait_until(lambda: replica.info("replication")["master_link_status"] == "up", "the replica follows")
    write_examples(primary)
    assert primary.wait(1, 60_000) == 1
    assert differences(contents(primary), replica) == []
    assert replica.info("stats")["unexpected_error_replies"] == 0


@pytest.mark.slow
@pytest.mark.cache_mode
@pytest.mark.parametrize("peer", [REDIS, VALKEY])
def test_the_target_of_a_migration_gets_the_effect(cluster_node: Start, peer: str) -> None:
    source, target = cluster_node(), cluster_node(server=peer)
    form(source, target)
    with moving(source, target, pulled=peer == REDIS):
        write_examples(plain(source.server.port))
        expected = contents(plain(source.server.port))
    assert outcome(source)["message"] == ""
    assert differences(expected, plain(target.server.port)) == []


@pytest.mark.cache_mode
def test_a_redis_replica_flushes_a_slot(cluster_node: Start) -> None:
    primary, replica = cluster_node(), cluster_node(server=REDIS)
    form(primary)
    attach(replica, primary)
    wait_until(lambda: primary.client.set("{b}k", "v"), "the cluster is up", not_yet=redis.ResponseError)
    primary.client.set("{a}k", "v")
    primary.order("CLUSTER FLUSHSLOT", SLOT)
    primary.client.set("{a}last", "v")
    assert primary.client.wait(1, 60_000) == 1
    assert (replica.keys(), replica.client.dbsize()) == (0, 2)


@pytest.mark.cache_mode
def test_a_redis_target_does_not_keep_a_flushed_slot(cluster_node: Start) -> None:
    source, target = cluster_node(), cluster_node(server=REDIS)
    form(source, target)
    source.client.set("{b}k", "v")
    with moving(source, target, pulled=True):
        source.order("CLUSTER FLUSHSLOT", SLOT)
    wait_until(lambda: source.job()["state"] == "success", "the slot has moved, perhaps on a retry")
    assert target.keys() == 0


MODULE = '''
from node.engine.events import EventClass
from node.modules.api import *

NAME = "touching"


@command(b"TOUCHING.DROP", arity=2, group="module", since="1.0.0", flags=WRITE, keys=[key(1, RW | DELETE)])
def drop(call, argv):
    """Deletes a key, and is propagated as it was sent."""
    call.remove(argv[1])
    call.changed(EventClass.GENERIC, b"del", argv[1])
    return OK
'''


@pytest.mark.cache_mode
@pytest.mark.parametrize("write", ["ARSET {b}k 5 v", "TOUCHING.DROP {b}old"])
def test_a_command_that_a_redis_target_lacks_fails_the_migration(
    cluster_node: Start, tmp_path: Path, write: str
) -> None:
    """The target stands for a Redis before 8.8, which has no arrays."""
    (tmp_path / "touching.py").write_text(MODULE)
    source = cluster_node({"loadmodule": tmp_path / "touching.py"})
    target = cluster_node({"rename-command": 'ARSET ""'}, server=REDIS)
    form(source, target)
    source.client.set("{b}old", "v")
    with moving(source, target, pulled=True):
        source.order(*write.split())
        assert source.job()["message"] == f"The target does not have the command {write.split()[0]}"


@pytest.mark.cache_mode
def test_a_snapshot_that_a_redis_target_cannot_load_fails_the_migration(cluster_node: Start) -> None:
    source, target = cluster_node(), cluster_node({"rename-command": 'ARMSET ""'}, server=REDIS)
    form(source, target)
    source.order("ARSET", "{b}k", 5, "v")
    start_move(source, target, pulled=True)
    assert "The target could not run 1 of the commands" in outcome(source)["message"]
    assert source.order("ARGET", "{b}k", 5) == "v"


@pytest.mark.cache_mode
def test_check_reports_a_valkey_replica_that_skipped_a_type_it_lacks(
    cluster_node: Start, ctl: Callable[..., str]
) -> None:
    primary, replica = cluster_node(), cluster_node(server=VALKEY)
    form(primary)
    attach(replica, primary)
    wait_until(lambda: primary.order("ARSET", "k", 5, "v"), "the cluster is up", not_yet=redis.ResponseError)
    assert primary.client.wait(1, 60_000) == 1
    report = json.loads(ctl("check", "--addr", primary.address, "--json", status=1))
    assert "stream-error" in [finding["code"] for finding in report["findings"]]
