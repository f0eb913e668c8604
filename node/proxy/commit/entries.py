"""What a shard logs about transactions across shards. Each entry is a mark (`node.formats.stream_marks`).

    prepared NAME SHARDS TIME DATABASE SLOTS    a newline follows, then the part's context and its requests
    done NAME SHARDS                            in one unit with the part's effects
    ended NAME...                               the part was dropped, or the done mark forgotten

Shards and slots are separated by commas. The context is encoded like a request: the user's name, its rules,
and the texts of the scripts that the requests name by their hashes.
"""

from collections.abc import Collection, Iterable
from typing import NamedTuple

from gossip.member import Member
from node.formats.stream_marks import COMMIT
from node.resp.request import RequestParser

PREPARED, DONE, ENDED = (COMMIT + kind for kind in (b"prepared ", b"done ", b"ended "))
_SHARD_DIGITS = 16


def shard_of(member: Member) -> bytes:
    """The beginning of its shard's ID."""
    return member.shard_id[:_SHARD_DIGITS].encode()


def transaction_name(client_id: int, number: int) -> bytes:
    return b"%x-%x" % (client_id, number)


def client_of(name: bytes) -> int:
    """The ID of the client that sent the transaction."""
    return int(name.partition(b"-")[0], 16)


class Header(NamedTuple):
    """The first line of a prepared entry. The part runs as of `since_ms`, a Unix time."""

    name: bytes
    shards: bytes
    since_ms: int
    database: int
    slots: Collection[int]


class Context(NamedTuple):
    """`rules` is empty unless the user is restricted, and a request may do more than its checks foresaw."""

    user: bytes
    rules: bytes
    scripts: list[bytes]


def prepared(header: Header, context: bytes, requests: bytes) -> bytes:
    slots = (b"%d," * len(header.slots))[:-1] % tuple(header.slots)
    return b"".join([PREPARED, b"%b %b %d %d %b\n" % (*header[:4], slots), context, requests])


def done(name: bytes, shards: bytes) -> bytes:
    return b"%b%b %b" % (DONE, name, shards)


def ended(names: Iterable[bytes]) -> bytes:
    return ENDED + b" ".join(names)


def header_of(entry: bytes) -> Header:
    name, shards, since_ms, database, slots = entry[len(PREPARED) : entry.index(b"\n")].split()
    return Header(name, shards, int(since_ms), int(database), [int(slot) for slot in slots.split(b",")])


def body_of(entry: bytes) -> tuple[Context, list[list[bytes]]]:
    (user, rules, *scripts), *requests = RequestParser().feed(entry[entry.index(b"\n") + 1 :])
    return Context(user, rules, scripts), requests
