"""SCAN over all shards, by way of CLUSTERSCAN, whose cursor names a slot and so follows it when it moves.

Clients expect a number below 10 ** 14 as the cursor, and may continue at any node. From its lowest digits on,
the number has the slot, the bit length of a bucket's index in the slot's table (node.engine.scan), that
index, and a checksum of the owner's mark (node.engine.keys.scan) in the room that is left. An owner with
another mark restarts the slot. There is no room for a position inside a bucket, so a step ends between two.

One CLUSTERSCAN stays in one shard's range of slots. If it ends with that range, the same SCAN goes on with
what is left of COUNT. Nodes do not tell how many keys a filter has dropped, so the ranges are limited too.
"""

import re
from zlib import crc32

from gossip.slots import SLOT_COUNT
from node.engine.core.crc16 import key_slot
from node.proxy.forwarding.frames import elements, text
from node.proxy.forwarding.routing import slot_tag
from node.proxy.peers.requests import DISABLED
from node.proxy.peers.retries import SlotRequest
from node.proxy.sessions.gathering import ClusterClient, PartFailedError, check_room
from node.proxy.sessions.handlers import gathers
from node.resp.encode import array, bulk

_ORDER_BITS, _INSIDE_BITS = 24, 21  # of a table's cursor: which bucket, and where in it
_ROOM = 10**14 // SLOT_COUNT // (_ORDER_BITS + 1)  # for the index and the checksum
_CURSOR = re.compile(rb"(0|[a-z]{6})-\{\w+\}-(\d+)")
_FIRST_COUNT, _COUNT_FACTOR = 100, 4  # for finishing a bucket
_DEFAULT_COUNT, _RECENT_MAX = 10, 256
_RANGES_MAX = 32  # for one SCAN
_NEEDS_SHOAL = b"-ERR SCAN on a proxy port needs Shoal on every primary\r\n"
_recent: dict[bytes, bytes] = {}  # the cursors that were given out, which spare asking for the mark


@gathers(b"SCAN")
async def scan(cluster: ClusterClient, argv: list[bytes]) -> bytes:
    if not argv[1].isdigit() or len(argv[1]) > 20 or int(argv[1]) >= 1 << 64:
        return b"-ERR invalid cursor\r\n"
    options, count = argv[2:], _FIRST_COUNT
    start = _recent.pop(argv[1], None) or await _as_text(cluster, int(argv[1]))
    cursor, keys = await _step(cluster, start, options)
    wanted = _count_in(options)
    for _ in range(_RANGES_MAX - 1):
        if not cursor.startswith(b"0-") or len(keys) >= wanted:  # a mark means that COUNT has ended the step
            break
        cursor, more = await _step(cluster, cursor, [*options, b"COUNT", b"%d" % (wanted - len(keys))])
        keys += more
    while True:
        if cursor == b"0":
            return array([bulk(cursor), array(keys)])
        if (found := _CURSOR.fullmatch(cursor)) is None:
            return _NEEDS_SHOAL
        order, inside = divmod(int(found[2]) // SLOT_COUNT, 1 << _INSIDE_BITS)
        if not inside:
            if len(_recent) >= _RECENT_MAX:
                _recent.clear()
            _recent[number := b"%d" % _as_number(key_slot(cursor), found[1], order)] = cursor
            return array([bulk(number), array(keys)])
        cursor, more = await _step(cluster, cursor, [*options, b"COUNT", b"%d" % count])
        keys += more
        count *= _COUNT_FACTOR


def _count_in(options: list[bytes]) -> int:
    """The last COUNT among options that a node has accepted."""
    given = {name.upper(): value for name, value in zip(options[::2], options[1::2], strict=True)}
    return int(given.get(b"COUNT", _DEFAULT_COUNT))


async def _step(cluster: ClusterClient, cursor: bytes, options: list[bytes]) -> tuple[bytes, list[bytes]]:
    """The next cursor and the encoded keys. Raises PartFailedError."""
    request = cluster.pool.requests.encode(b"CLUSTERSCAN", b"!" + cursor, *options)
    # While a slot moves key by key, neither node has all its keys.
    slot_request = SlotRequest(key_slot(cursor), request, follows_ask=False)
    reply = (await cluster.sender.deliver(cluster.pool, slot_request)).reply
    if reply.startswith(b"-"):
        is_unknown = reply.startswith(b"-ERR unknown command") and DISABLED not in reply
        raise PartFailedError(_NEEDS_SHOAL if is_unknown else reply)
    following, keys = elements(reply)
    check_room([keys])
    return text(following), elements(keys)


def _reversed(order: int) -> int:
    """Reverses the bits of a position. A small table uses only the highest bits of the order."""
    return int(f"{order % (1 << _ORDER_BITS):0{_ORDER_BITS}b}"[::-1], 2)


def _as_number(slot: int, mark: bytes, order: int) -> int:
    if not order:
        return slot
    index = _reversed(order)
    length = index.bit_length()
    checksum = crc32(mark) % (_ROOM >> length)
    return ((checksum << length | index) * (_ORDER_BITS + 1) + length) * SLOT_COUNT + slot


async def _as_text(cluster: ClusterClient, number: int) -> bytes:
    """Inside a slot, a short step from its start reveals the owner's mark."""
    rest, slot = divmod(number, SLOT_COUNT)
    rest, length = divmod(rest, _ORDER_BITS + 1)
    start = b"0-{%b}-%d" % (slot_tag(slot), slot)
    if order := _reversed(rest % (1 << length)):
        found = _CURSOR.fullmatch((await _step(cluster, start, [b"COUNT", b"1"]))[0])
        if found is not None and _as_number(slot, found[1], order) == number:
            return b"%b-{%b}-%d" % (found[1], slot_tag(slot), (order << _INSIDE_BITS) * SLOT_COUNT + slot)
    return start
