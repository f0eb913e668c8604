"""The options of CLIENT LIST and CLIENT KILL. Which clients fit was recorded from Valkey 9.1."""

import re
from types import SimpleNamespace

import pytest


@pytest.fixture
def four(client, new_client, advance):
    """a asks; b has declared all about itself; s subscribes; m has done nothing."""
    made = SimpleNamespace(a=client, b=new_client(), s=new_client(), m=new_client())
    client.call("CLIENT", "SETNAME", "alpha")
    client.call("CLIENT", "NO-EVICT", "on")
    for request in ("SETNAME beta", "SETINFO lib-name redis-py", "SETINFO lib-ver 5.1", "CAPA redirect"):
        made.b.call("CLIENT", *request.split())
    made.b.server_side.db = client.node.databases[3]
    made.b.server_side.address = b"[::1]:5"
    made.s.call("SUBSCRIBE", "x")
    made.m.server_side.created_ms -= 100_000
    made.m.server_side.last_seen_ms -= 50_000
    return made


def shown(four, args: str) -> str:
    """Who is listed, a letter each."""
    letters = {each.server_side.id: letter for letter, each in vars(four).items()}
    listed = four.a.call("CLIENT", "LIST", *("" if arg == "''" else arg for arg in args.split()))
    return "".join(letters[int(number)] for number in re.findall(rb"^id=(\d+)", listed, re.M))


@pytest.mark.parametrize(
    ("args", "expected"),
    [
        ("NAME alpha", "a"),
        ("NAME alpha NAME beta", "b"),
        ("NAME ''", ""),
        ("NOT-NAME alpha", "bsm"),
        ("NOT-NAME beta NAME beta", ""),
        ("ID 1 2", "ab"),
        ("ID 2 ID 1", "ba"),
        ("ID 1 2 2 99 NAME beta", "b"),
        ("NAME beta ID 1 2", "b"),
        ("NOT-ID 1 NOT-ID 3", "bm"),
        ("ID 1 NOT-ID 1", ""),
        ("TYPE pubsub", "s"),
        ("NOT-TYPE pubsub", "abm"),
        ("TYPE primary", ""),
        ("USER default", "absm"),
        ("NOT-USER default", ""),
        ("IP 127.0.0.1", "asm"),
        ("IP ::1", "b"),
        ("NOT-IP ::1", "asm"),
        ("ADDR [::1]:5", "b"),
        ("NOT-LADDR 127.0.0.1:2", ""),
        ("SKIPME yes", "bsm"),
        ("SKIPME yes SKIPME no", "absm"),
        ("MAXAGE 100", "m"),
        ("MAXAGE 101", ""),
        ("IDLE 50", "m"),
        ("FLAGS P", "s"),
        ("FLAGS e", "a"),
        ("FLAGS Pe", ""),
        ("FLAGS ''", "absm"),
        ("NOT-FLAGS N", "as"),
        ("NOT-FLAGS PN", "absm"),
        ("LIB-NAME redis-py LIB-VER 5.1", "b"),
        ("NOT-LIB-NAME redis-py", "asm"),
        ("NOT-LIB-VER 5.1", "asm"),
        ("DB 3", "b"),
        ("NOT-DB 3", "asm"),
        ("CAPA r", "b"),
        ("NOT-CAPA r", "asm"),
    ],
)
def test_which_clients_are_listed(four, args, expected):
    assert shown(four, args) == expected


def test_kill_closes_clients_that_fit_every_option(four):
    assert four.a.call("CLIENT", "KILL", "NAME", "alpha") == 0  # the caller is spared
    assert four.a.call("CLIENT", "KILL", "NOT-TYPE", "pubsub", "IDLE", 50) == 1
    assert four.a.call("CLIENT", "KILL", "ID", 2, 3, "DB", 3, "LIB-NAME", "redis-py") == 1
    assert [each.transport.closed for each in vars(four).values()] == [False, True, False, True]
