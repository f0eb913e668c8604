"""The JSON commands: Redis's recorded replies, what goes beyond them, and the limits."""

import json
from collections.abc import Callable
from typing import Any

import pytest

from node.engine.core import lazyfree
from transcripts import replay

DELIBERATE = {
    # RFC 9535 has these, and Redis refuses them
    "JSON.GET d $.parts[::-1].id": b"$7\r\n[3,2,1]",
    "JSON.GET d $.parts[?(!@.g)].k": b'$8\r\n["cord"]',
    "JSON.GET d $.parts[?(@.g==1.2e2)].id": b"$3\r\n[1]",
    "JSON.GET d $.parts[?(length(@.k)==3)].id": b"$3\r\n[1]",
    "JSON.NUMINCRBY n $[10] 1": b"-ERR numeric overflow",  # Redis wraps around
}


def _nested(depth: int, inner: str = "") -> str:
    return "[" * depth + inner + "]" * depth


def _lines(_request: list[bytes], reply: bytes) -> list[bytes]:
    """Redis answers several paths in any order."""
    return sorted(reply.replace(b"{", b",").replace(b"}", b",").replace(b"|", b",").split(b","))


@pytest.mark.parametrize("protocol", [2, 3])
def test_the_transcript(client: Any, protocol: int) -> None:
    assert replay("json", client.raw, protocol, deliberate=DELIBERATE, steady=_lines) == []


@pytest.mark.parametrize(
    ("condition", "found"),
    [
        ('@ =~ "b"', ["ab", "a-b", "a]b"]),
        ('@ =~ "(?i)^(a|x)b$"', ["ab", "AB"]),
        ("match(@, '.')", ["é"]),
        ("match(@, 'é{2}|a')", ["éé"]),
        ("search(@, '^..$')", ["ab", "AB", "éé", "12"]),
        (r"@ =~ '^[\\d]+$'", ["12"]),
        (r"@ =~ 'a[x\\-z]b'", ["a-b"]),
        (r"@ =~ 'a[-\\]]b'", ["a-b", "a]b"]),
        (r"match(@, '[^\\w]+')", ["é", "éé"]),
        ("@ =~ '[[:upper:]]'", ["AB"]),
        ("@ =~ $[0]", ["ab"]),
        ("@ =~ '('", []),
        ("@.x == @.y", []),
    ],
)
def test_patterns(client: Any, condition: str, found: list[str]) -> None:
    client.call("JSON.SET", "d", "$", json.dumps(["ab", "AB", "é", "éé", "12", 12, "a-b", "a]b"]))
    assert json.loads(client.call("JSON.GET", "d", f"$[?{condition}]")) == found


def test_old_paths(client: Any) -> None:
    client.call("JSON.SET", "d", ".", '{"a-b":[[1],[2,3]],"1:x":5}')
    assert client.call("JSON.GET", "d", '["a-b"][1][0]') == b"2"
    assert client.call("JSON.GET", "d", "1:x") == b"5"
    assert client.call("JSON.ARRLEN", "d", "a-b[*]") == 1  # a read answers for the first match
    assert client.call("JSON.ARRAPPEND", "d", "a-b[*]", 0) == 3  # a write for the last
    assert client.call("JSON.GET", "d", "a-b", "a-b") == b'{"a-b":[[1,0],[2,3,0]]}'


def test_debug(client: Any) -> None:
    client.call("JSON.SET", "d", "$", '["abc",1]')
    assert client.call("JSON.DEBUG", "MEMORY", "d", "$[*]") == [4, 2]
    assert client.call("JSON.DEBUG", "HELP")[0].startswith(b"MEMORY")
    assert "wrong number" in client.error("JSON.DEBUG", "MEMORY")


def test_integers(client: Any) -> None:
    client.call("JSON.SET", "d", "$", "[3,-2]")
    assert client.call("JSON.NUMPOWBY", "d", "$[*]", 39) == b"[%d,%d]" % (3**39, (-2) ** 39)
    assert client.call("JSON.NUMPOWBY", "d", "$[1]", -1) == b"[-1.8189894035458565e-12]"
    assert client.error("JSON.NUMPOWBY", "d", "$[0]", 2**62) == "ERR numeric overflow"


def test_mset_sets_in_order_and_skips_what_has_lost_its_place(client: Any, replica: Any) -> None:
    client.call("JSON.SET", "d", "$", '{"a":{"b":1}}')
    client.call(
        "JSON.MSET", "d", "$.a", "[]", "d", "$.a.b", 2, "d", "$.c", "{}", "d", "$.c.x", 3, "e", "$", 4
    )
    for each in (client, replica):
        assert each.call("JSON.MGET", "d", "e", ".") == [b'{"a":[],"c":{"x":3}}', b"4"]


def test_events(client: Any, new_client: Callable[[], Any]) -> None:
    listener = new_client()
    client.call("CONFIG", "SET", "notify-keyspace-events", "Kd")
    listener.call("SUBSCRIBE", "__keyspace@0__:d")
    requests = (
        'SET $ {"n":1,"s":"","b":true,"l":[]}', "MSET $.n 2", "MERGE $.n 3", "NUMINCRBY n 1", "NUMMULTBY n 1",
        "NUMPOWBY n 1", "TOGGLE b", 'STRAPPEND s "x"', "ARRAPPEND l 1", "ARRINSERT l 0 1", "ARRPOP l",
        "ARRTRIM l 0 0", "CLEAR l", "DEL l", "DEL",
    )  # fmt: skip
    for name, *arguments in map(str.split, requests):
        listener.transport.sent = b""
        client.raw(f"JSON.{name}", "d", "$.no.such", *arguments[1:])
        assert listener.transport.sent == b""
        client.call(f"JSON.{name}", "d", *arguments)
        assert listener.transport.sent.endswith(b"\r\njson.%b\r\n" % name.lower().encode())


def test_the_acl_category(client: Any) -> None:
    client.call("ACL", "SETUSER", "u", "on", "nopass", "~d*", "+@json", "-@write")
    assert client.call("ACL", "DRYRUN", "u", "JSON.MGET", "d1", "d2", "$") == b"OK"
    assert client.call("ACL", "DRYRUN", "u", "JSON.MGET", "d1", "e", "$") != b"OK"
    assert client.call("ACL", "DRYRUN", "u", "JSON.SET", "d", "$", 1) != b"OK"


def test_documents_take_no_more_memory_than_about_their_text(client: Any) -> None:
    record = {
        "id": 123456,
        "name": "Ada Lovelace",
        "paid": True,
        "lines": [{"sku": "A-1", "price": 19.5}] * 6,
    }
    for value, share in ((record, 1.2), ([record] * 500, 1), ([n / 777 for n in range(768)], 0.5)):
        text = json.dumps(value, separators=(",", ":"))
        client.call("JSON.SET", "d", "$", text)
        assert client.call("MEMORY", "USAGE", "d") <= share * len(text)


@pytest.mark.usefixtures("nothing_waits")
def test_a_large_document_is_freed_in_slices(client: Any) -> None:
    client.call("JSON.SET", "d", "$", json.dumps({"a": [[["x" * 1100] * 30] * 10] * 10}))
    client.call("UNLINK", "d")
    assert lazyfree.free_for(0)
    while lazyfree.free_for(1):
        pass


@pytest.mark.parametrize(
    ("request_", "error"),
    [
        (("SET", "$", "[" * 10**6), "recursion limit"),
        (("SET", "$.deep..[?length(@) == 0]", "[[]]"), "recursion limit"),
        (("SET", "$.new", _nested(127)), "recursion limit"),
        (("MERGE", "$.deep[0]", _nested(126)), "recursion limit"),
        (("ARRAPPEND", "$.deep..*", "[]"), "recursion limit"),
        (("MSET", "$.n", "1", "d", "$.n.a.b", _nested(125)), "recursion limit"),
        (("SET", "$.n", "1" * 10**6), "out of range"),
        (("SET", "$.n", "1e" + "9" * 10**6), "out of range"),
        (("SET", "$.n", b'"\xed\xa0\x80"'), "invalid unicode"),
        (("SET", b"$.\xff", "1"), "expected one of"),
        (("NUMMULTBY", "$.n[*]", "2"), "overflow"),
        (("ARRINSERT", "$['n','deep']", "2", "0"), "out of bounds"),
        (("DEL", "$" + "..*" * 20), "too many steps"),
        (("DEL", "$" + "..[?$" * 8 + "..x" + "]" * 8), "too many steps"),
        (("DEL", "$.deep" + "[0,0]" * 60), "too many steps"),
        (("DEL", "$[?@ =~ '(a|b)*a(a|b){250}(a|b){250}c']"), "too many steps"),
        (("DEL", "$[?" + "(" * 30000), "less nesting"),
        (("DEL", "$" + "[?@" * 9 + "]" * 9), "less nesting"),
        (("DEL", "$[?" + "length(" * 9000), "less nesting"),
        (("DEL", "$[?" + "@=~'a'||" * 17 + "@]"), "at most 16"),
        (("DEL", "$" + ".a" * 40000), "at most 65536"),
        (("GET", "$[" + "'s'," * 9000 + "'s']"), "reply is too long"),
        (("RESP", "$[" + "'s'," * 9000 + "'s']"), "reply is too long"),
        (("GET", "INDENT", " " * 10**6), "reply is too long"),
    ],
    ids=lambda value: f"{value!s:.40}",
)
def test_bad_input_gets_an_error_and_changes_nothing(
    client: Any, request_: tuple[Any, ...], error: str
) -> None:
    text = f'{{"n":[1,{2**62}],"deep":{_nested(126)},"s":"{"ab" * 50_000}"}}'
    client.call("JSON.SET", "d", "$", text)
    assert error in client.error(f"JSON.{request_[0]}", "d", *request_[1:])
    assert client.call("JSON.GET", "d") == text.encode()


def test_a_write_that_would_exhaust_the_memory_is_refused(client: Any) -> None:
    client.call("JSON.SET", "d", "$", json.dumps([[]] * 300_000))
    for name in ("JSON.SET", "JSON.MSET", "JSON.MERGE", "JSON.ARRAPPEND"):
        assert client.error(name, "d", "$[*]", json.dumps("x" * 10**7)).startswith("OOM")
    assert client.call("JSON.GET", "d", "$[0,-1]") == b"[[],[]]"
