"""A user who may only write a key learns none of its contents, and one who may only read it changes nothing.

As in Redis, the first may learn counts and types, and whether an element that it names exists.
"""

from collections.abc import Iterator
from contextlib import ExitStack
from itertools import islice
from typing import Any

import pytest
from redis import Connection, Redis, ResponseError
from redis.exceptions import NoPermissionError

from node.commands import load_all
from node.registry.command import Command
from node.registry.keyspec import KeyFlag
from node.registry.spec import DECLARED, Flag
from random_commands.generator import Generator
from random_commands.table import FAMILIES
from shoal.testing import Node

load_all()
WITH_KEYS = {
    spec.name: Command(spec, None)
    for spec in DECLARED
    if spec.keys
    and not spec.flags & (Flag.NO_MANDATORY_KEYS | Flag.ADMIN)
    and not spec.keys[0].flags & KeyFlag.NOT_KEY
}
CHANGES = KeyFlag.UPDATE | KeyFlag.INSERT | KeyFlag.DELETE
WITHOUT_CONTENTS = {b"TYPE", b"OBJECT|ENCODING", b"XADD", b"JSON.DEBUG"}
"""They reply with a text: a type, the ID of the entry that was added, or help."""


def contents(reply: Any) -> list[Any]:
    """Its texts at any depth. RESP2 sends a fraction as a text."""
    if isinstance(reply, list):
        return [each for item in reply for each in contents(item)]
    return [reply] if isinstance(reply, bytes) and reply != b"OK" else []


@pytest.fixture(scope="module")
def node() -> Iterator[Node]:
    with Node() as node:
        yield node


def ask(connection: Connection, *request: bytes | str) -> Any:
    connection.send_command(*request)
    try:
        return connection.read_response()
    except NoPermissionError:
        raise
    except ResponseError:
        return None


@pytest.mark.quick
@pytest.mark.parametrize("name", sorted(name for name, each in WITH_KEYS.items() if each.is_write))
def test_each_key_of_a_write_needs_a_permission(name: bytes) -> None:
    """A key that the command does not change is a source of what it stores."""
    for key in WITH_KEYS[name].spec.keys:
        assert key.flags & (KeyFlag.ACCESS if key.flags & KeyFlag.RO else CHANGES)


@pytest.mark.parametrize("seed", range(len(FAMILIES)))
def test_no_reply_shows_contents_to_a_writer(node: Node, seed: int) -> None:
    with ExitStack() as stack:
        admin = Connection(port=node.port, protocol=2)
        writer = Connection(port=node.port, username="writer", password="secret", protocol=2)
        stack.callback(admin.disconnect)
        stack.callback(writer.disconnect)
        ask(admin, "FLUSHALL")
        ask(admin, "ACL", "SETUSER", "writer", "on", ">secret", "%W~*", "+@all")
        allowed, leaks = 0, {}
        for request in islice(Generator(seed, for_redis=True, with_modules=True), 1_500):
            names = request[0].upper(), b"|".join(request[:2]).upper()
            if not (name := next((each for each in names if each in WITH_KEYS), None)):
                continue
            try:
                reply = ask(writer, *request)
            except NoPermissionError:
                ask(admin, *request)
                continue
            allowed += reply is not None
            if name not in WITHOUT_CONTENTS and set(contents(reply)) - set(request):
                leaks[name] = request, reply
    assert allowed
    assert not leaks


@pytest.mark.parametrize(
    ("rule", "allowed", "refused"),
    [
        ("%W~*", "ZADD z inf incr", "ZADD z ch incr 0 m"),
        ("%W~*", "TS.ADD t * 1", "TS.GET t"),
        ("%W~*", "TS.INCRBY t 1", "TS.REVRANGE t - +"),
        ("%W~*", "TS.CREATE u", "TS.CREATERULE t u AGGREGATION max 1"),
        ("%W~*", "XGROUP CREATE s g 0 MKSTREAM", "XCLAIM s g c 0 1-1 FORCE"),
        ("%R~*", "TS.RANGE t - +", "TS.DEL t - +"),
    ],
)
def test_a_permission_allows_only_its_own_kind(node: Node, rule: str, allowed: str, refused: str) -> None:
    with Redis(port=node.port) as client:
        client.flushall()
        client.execute_command("TS.CREATE", "t")
        client.execute_command("ACL", "SETUSER", "limited", "reset", "on", "nopass", rule, "+@all")
    with Redis(port=node.port, username="limited", password="any") as limited:
        limited.execute_command(*allowed.split())
        with pytest.raises(NoPermissionError):
            limited.execute_command(*refused.split())
