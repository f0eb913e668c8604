"""Values that a module changes directly: no change is lost, and a value that it keeps stays safe."""

from ast import literal_eval
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from waiting import wait_until

MODULE = """
from node.modules.api import *

kept = {}


def run(call, argv):
    names = {**globals(), "call": call, "db": call.db, "L": call.limits, "k": argv[1], "slot": call.slot}
    return bulk(repr(eval(argv[2], {**names, "v": call.read(argv[1])})).encode())


for name, flags in ((b"CHANGE", WRITE), (b"LOOK", READONLY)):
    command(name, arity=3, group="module", since="1.0.0", flags=flags, keys=[key(1, RW)])(run)
"""
FAR_MS = 4_102_444_800_000
# For each type: the command that creates a value, the arguments of one element, and a method that adds one.
TYPES = {
    "hash": ("HSET", lambda n: (n, "v"), "set(b'new', b'v', L)"),
    "list": ("RPUSH", lambda n: (f"{n:020}",), "push_right([b'new'], L)"),
    "set": ("SADD", lambda n: (n,), "add(b'new', L)"),
    "zset": ("ZADD", lambda n: (n, n), "set(b'new', 1.5, L)"),
    "array": ("ARINSERT", lambda n: (f"{n:020}",), "set(9999, b'new', L)"),
}
each_type = pytest.mark.parametrize("kind", TYPES)
each_size = pytest.mark.parametrize("size", [2, 2000])


@pytest.fixture(scope="module")
def nodes(module_starter: Any, tmp_path_factory: pytest.TempPathFactory) -> tuple[Any, Any]:
    """A primary and its replica, both with the module."""
    path: Path = tmp_path_factory.mktemp("module") / "direct.py"
    path.write_text(MODULE)
    options = ["--loadmodule", str(path), "--enable-debug-command", "yes"]
    primary = module_starter.start_ready(*options, "--repl-diskless-sync-delay", "0")
    replica = module_starter.start_ready(*options, "--replicaof", "127.0.0.1", str(primary.port)).connect()
    wait_until(lambda: b"master_link_status:up" in replica.call("INFO", "replication"), "the replica is up")
    return primary, replica


@pytest.fixture
def client(nodes: tuple[Any, Any]) -> Any:
    """A client of the empty primary. After the test the replica must have the same data."""
    primary, replica = nodes
    client = primary.connect()
    client.call("FLUSHALL")
    yield client
    assert client.call("WAIT", 1, 0) == 1
    assert replica.call("DEBUG", "DIGEST") == client.call("DEBUG", "DIGEST")


@pytest.fixture
def change(client: Any) -> Callable[..., Any]:
    def change(expression: str, key: str = "k") -> Any:
        reply = client.call("CHANGE", key, expression)
        assert isinstance(reply, bytes), reply
        return literal_eval(reply.decode())

    return change


def fill(client: Any, kind: str, size: int) -> str:
    """Creates the key `k`; returns the method that adds an element."""
    name, element, adding = TYPES[kind]
    client.call(name, "k", *(arg for n in range(size) for arg in element(n)))
    return adding


@each_type
@each_size
def test_a_change_that_is_not_recorded_is_stored_and_propagated(
    client: Any, change: Callable[..., Any], nodes: tuple[Any, Any], kind: str, size: int
) -> None:
    adding = fill(client, kind, size)
    client.call("PEXPIREAT", "k", FAR_MS)
    watcher = nodes[0].connect()
    watcher.call("WATCH", "k")
    change(f"v.{adding}")
    assert change("len(v)") == size + 1
    assert client.call("PEXPIRETIME", "k") == FAR_MS
    assert [watcher.call(name) for name in ("MULTI", "EXEC")] == [b"OK", None]


@each_type
@each_size
def test_a_kept_value_follows_its_key(client: Any, change: Callable[..., Any], kind: str, size: int) -> None:
    adding = fill(client, kind, size)
    change("kept.update(v=v), call.changed(EventClass.GENERIC, b'kept', k)")
    change(f"kept['v'].{adding}")
    assert change("len(v), len(kept['v'])") == (size + 1, size + 1)


@each_type
@each_size
@pytest.mark.parametrize("ending", ["DEL k", "FLUSHALL ASYNC", "SET k text", "RENAME k other", "SWAPDB 0 1"])
def test_a_kept_value_outlives_its_key_and_changes_no_other(
    client: Any, change: Callable[..., Any], kind: str, size: int, ending: str
) -> None:
    adding = fill(client, kind, size)
    change("kept.update(v=v, walk=iter(v))")
    client.call(*ending.split())
    wait_until(lambda: b"lazyfree_pending_objects:0" in client.call("INFO", "memory"), "values are freed")
    digest = client.call("DEBUG", "DIGEST")
    change(f"kept['v'].{adding}")
    assert change("len(kept['v']), len(list(kept['walk'])), kept['v'].check()") == (size + 1, size, None)
    assert client.call("DEBUG", "DIGEST") == digest


@each_type
@each_size
def test_a_value_stored_under_two_keys_is_copied(
    client: Any, change: Callable[..., Any], kind: str, size: int
) -> None:
    adding = fill(client, kind, size)
    change(f"db.put(b'other', key_slot(b'other'), v), v.{adding}")
    assert (change("len(v)"), change("len(v)", "other")) == (size + 1, size)


def test_an_integer_beyond_64_bits_is_stored_as_digits(client: Any, change: Callable[..., Any]) -> None:
    change("db.update(k, slot, 1 << 64)")
    assert client.call("GET", "k") == b"18446744073709551616"


def test_an_empty_collection_leaves_no_key(client: Any, change: Callable[..., Any]) -> None:
    client.call("SADD", "k", "a")
    change("v.remove(b'a'), db.put(b'other', key_slot(b'other'), Hash())")
    assert client.call("DBSIZE") == 0


def test_a_pushed_element_wakes_a_blocked_client(
    client: Any, change: Callable[..., Any], nodes: tuple[Any, Any]
) -> None:
    waiting = nodes[0].connect()
    waiting.send(b"BLPOP k 0\r\n")
    wait_until(lambda: b"blocked_clients:1" in client.call("INFO", "clients"), "the client is blocked")
    change("db.put(k, slot, List()), call.read(k).push_right([b'a', b'b'], L)")
    assert waiting.reply() == [b"k", b"a"]


def test_a_field_with_an_expiry_time_is_removed_unread(client: Any, change: Callable[..., Any]) -> None:
    client.call("HSET", "k", "f", "v")
    change("v.set_deadline(b'f', 1)")
    wait_until(lambda: client.call("DBSIZE") == 0, "the field expires")


def test_a_change_before_a_failure_is_propagated(client: Any) -> None:
    client.call("SADD", "k", "a")
    assert "ZeroDivisionError" in str(client.call("CHANGE", "k", "v.add(b'b', L) / 0"))
    assert "not an integer" in str(client.call("CHANGE", "k", "v.add(b'c', L), integer(b'x')"))
    assert client.call("SCARD", "k") == 3


@pytest.mark.parametrize(
    ("command", "expression", "error"),
    [
        ("LOOK", "v.set(b'b', 1, L)", "LOOK changes a key, but does not declare WRITE"),
        ("LOOK", "call.remove(k)", "LOOK changes a key, but does not declare WRITE"),
        ("LOOK", "db.set_deadline(k, 1)", "LOOK changes a key, but does not declare WRITE"),
        ("CHANGE", "v.remove('a')", "TypeError: expected bytes or a number, not str"),
        ("CHANGE", "v.set(b'b', float('nan'), L)", "not a valid float"),
        ("CHANGE", "db.put(k, slot, 1.5)", "TypeError: float is not a value"),
        ("CHANGE", "db.put(b'other', slot, b'x')", "ValueError: the key is in slot 11361, not 7629"),
        ("CHANGE", "db.set_deadline(b'other', 1)", "KeyError"),
        ("CHANGE", "Stream().append(1, [], 0, L)", "too few arguments"),
        ("CHANGE", "List().pop_left(L)", "IndexError"),
    ],
)
def test_a_mistake_is_an_error_and_changes_nothing(
    client: Any, command: str, expression: str, error: str
) -> None:
    client.call("ZADD", "k", 1, "a")
    client.call("PEXPIREAT", "k", FAR_MS)
    before = client.call("DEBUG", "DIGEST"), client.call("INFO", "keyspace").partition(b",avg_ttl")[0]
    assert error in str(client.call(command, "k", expression))
    assert (
        client.call("DEBUG", "DIGEST"),
        client.call("INFO", "keyspace").partition(b",avg_ttl")[0],
    ) == before


@pytest.mark.parametrize(
    ("expression", "result"),
    [
        ("db.count, list(db.keys()), db.index, db.key_slot(k) == slot", (1, [b"k"], 0, True)),
        ("setattr(call, 'db', call.databases[1]), call.read(k), setattr(call, 'db', db)", (None,) * 3),
        ("list(Set.from_ints([1, 2], L).ints), Set.from_members([b'a'], L).ints", ([1, 2], None)),
        ("(s := Stream()).lag(s.add_group(b'g', 0, 0)), s.groups_by_name()[0][0]", (0, b"g")),
    ],
)
def test_databases_and_rarely_used_methods(client: Any, expression: str, result: Any) -> None:
    client.call("HSETEX", "k", "PXAT", FAR_MS, "FIELDS", 1, "f", "v")
    client.call("PEXPIREAT", "k", FAR_MS)
    assert client.call("CHANGE", "k", expression) == repr(result).encode()


def test_removing_an_opaque_value_returns_it(client: Any) -> None:
    client.call("JSON.SET", "document", "$", "{}")
    assert client.call("CHANGE", "k", "type(call.remove(b'document')) is Opaque") == b"True"


def test_links_of_a_vector_set(client: Any) -> None:
    for member in (1, 2):
        client.call("VADD", "k", "VALUES", 2, 1, member, member)
    assert client.call("LOOK", "k", "v.links(0, 0)") == b"[1]"
