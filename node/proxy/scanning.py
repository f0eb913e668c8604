"""SCAN over all shards, by way of CLUSTERSCAN, whose cursor names a slot and so follows it when it moves.

Clients expect a number of 64 bits as the cursor, and may continue at any node. From its lowest digits on, the
number has the slot, the mark of the node that began it (node.engine.keys.walk; 0: none), and a bucket of the
slot's table (node.engine.scan). There is no room for a position inside a bucket, so a step ends between two.
"""

from __future__ import annotations

import re
from string import ascii_lowercase

from gossip.slots import SLOT_COUNT
from node.engine.core.crc16 import key_slot
from node.proxy.courier import Parcel
from node.proxy.frames import elements, text
from node.proxy.gathering import Cluster
from node.proxy.routing import slot_tag
from node.resp.encode import array, bulk, command

_LETTERS, _MARK_LETTERS = ascii_lowercase.encode(), 6
_MARKS: int = len(_LETTERS) ** _MARK_LETTERS + 1
_ORDER_BITS, _INSIDE_BITS = 24, 21  # of a table's cursor: which bucket, and where in it
_CURSOR = re.compile(rb"(0|[a-z]{6})-\{\w+\}-(\d+)")
_FIRST_COUNT, _COUNT_FACTOR = 100, 4  # for finishing a bucket
_NEEDS_SHOAL = b"-ERR SCAN on a proxy port needs Shoal on every primary\r\n"


async def scan(cluster: Cluster, argv: list[bytes]) -> bytes:
    if not argv[1].isdigit() or len(argv[1]) > 20 or int(argv[1]) >= 1 << 64:
        return b"-ERR invalid cursor\r\n"
    cursor, options, count = _as_text(int(argv[1])), argv[2:], _FIRST_COUNT
    keys: list[bytes] = []
    while True:
        # While a slot moves key by key, neither node has all its keys.
        parcel = Parcel(
            key_slot(cursor), command([b"CLUSTERSCAN", b"!" + cursor, *options]), follows_ask=False
        )
        reply = (await cluster.courier.deliver(cluster.pool, parcel)).reply
        if reply.startswith(b"-"):
            return _NEEDS_SHOAL if reply.startswith(b"-ERR unknown command") else reply
        following, more = elements(reply)
        cursor = text(following)
        keys += elements(more)
        if cursor == b"0":
            return array([following, array(keys)])
        if (found := _CURSOR.fullmatch(cursor)) is None:
            return _NEEDS_SHOAL
        order, inside = divmod(int(found[2]) // SLOT_COUNT, 1 << _INSIDE_BITS)
        if not inside:
            return array([bulk(b"%d" % _as_number(key_slot(cursor), found[1], order)), array(keys)])
        options, count = [*argv[2:], b"COUNT", b"%d" % count], count * _COUNT_FACTOR


def _reversed(order: int) -> int:
    """A small table uses only the highest bits of the order."""
    return int(f"{order % (1 << _ORDER_BITS):0{_ORDER_BITS}b}"[::-1], 2)


def _as_number(slot: int, mark: bytes, order: int) -> int:
    code = 0
    for letter in reversed(mark if order else b""):
        code = code * len(_LETTERS) + _LETTERS.index(letter)
    return (_reversed(order) * _MARKS + code + bool(order)) * SLOT_COUNT + slot


def _as_text(number: int) -> bytes:
    rest, slot = divmod(number, SLOT_COUNT)
    bucket, code = divmod(rest, _MARKS)
    mark = bytes(_LETTERS[(code - 1) // len(_LETTERS) ** at % len(_LETTERS)] for at in range(_MARK_LETTERS))
    position = _reversed(bucket) << _INSIDE_BITS
    return b"%b-{%b}-%d" % (mark if code else b"0", slot_tag(slot), position * SLOT_COUNT + slot)
