"""Whether two servers' replies to a step agree: the same bytes, unless a rule here allows more."""

import re
from collections.abc import Callable
from itertools import pairwise
from typing import Any

import hiredis

from random_commands.generator import Request, Step
from random_commands.scripts import unwrapped
from random_commands.values import APART_MS, FAR_MS
from wire import replies_in

Rule = Callable[[Request, bytes, bytes], bool]
"""Gets a request and two replies that are not errors and not the same bytes."""

_INTEGER = re.compile(rb"(?<=\r\n:)-?\d+|(?<=^:)-?\d+")
_ARITY_OF_MODULE = re.compile(rb"(?<=arguments for )'V[A-Z]+'")  # Redis names these in upper case
_DOUBLE = re.compile(rb"(?:\$\d+\r\n|,)(-?\d+(?:\.\d+)?(?:e[+-]?\d+)?)(?=\r\n)")


def disagreement(step: Step, ours: bytes, theirs: bytes) -> tuple[Request, bytes, bytes] | None:
    """The first request of the step whose replies do not agree, with these replies."""
    if len(step) == 1:
        return None if _agree(step[0], ours, theirs) else (step[0], ours, theirs)
    queued = []
    for request, our, their in zip(step, replies_in(ours), replies_in(theirs), strict=True):
        if our == their == b"+QUEUED\r\n":
            queued.append(request)
        elif request == [b"EXEC"] and our != their and our.startswith(head := b"*%d\r\n" % len(queued)):
            if not their.startswith(head):
                return request, our, their
            return disagreement(queued, our.removeprefix(head), their.removeprefix(head))
        elif not _agree(request, our, their):
            return request, our, their
    return None


def _agree(request: Request, ours: bytes, theirs: bytes) -> bool:
    if ours == theirs:
        return True
    if ours.startswith(b"-") or theirs.startswith(b"-"):
        return ours == _ARITY_OF_MODULE.sub(lambda found: found[0].lower(), theirs)
    request = unwrapped(request)
    name = request[0] if request[0] in _RULES else b" ".join(request[:2])
    return _RULES.get(name, _same_doubles)(request, ours, theirs)


def _parsed(reply: bytes) -> Any:
    reader = hiredis.Reader()
    reader.feed(reply)
    return reader.gets()


def _head(reply: bytes) -> bytes:
    return reply[: reply.index(b"\r\n")]


def _exact(double: re.Match[bytes]) -> bytes:
    text = double[1]
    return (
        b"double %r" % (float(text) + 0.0)
        if len(text) > 9 or b"e" in text or text in (b"0", b"-0")
        else double[0]
    )


def _same_doubles(request: Request, ours: bytes, theirs: bytes) -> bool:
    """Redis writes some scores with one more digit than they need, or with another last digit. It keeps the
    sign of a zero only in a skiplist, to which SORT converts a sorted set.
    """
    return request[0].startswith((b"Z", b"BZ", b"GEO")) and _DOUBLE.sub(_exact, ours) == _DOUBLE.sub(
        _exact, theirs
    )


def _anything(_: Request, _ours: bytes, _theirs: bytes) -> bool:
    return True


def _is_null(reply: bytes) -> bool:
    return reply in (b"$-1\r\n", b"*-1\r\n", b"_\r\n")


def _same_shape(_: Request, ours: bytes, theirs: bytes) -> bool:
    """The same type, and for a collection the same size."""
    if _is_null(ours) or _is_null(theirs):
        return False
    return _head(ours) == _head(theirs) if ours[0] in b"*%~" else ours[0] == theirs[0]


def _any_order(_: Request, ours: bytes, theirs: bytes) -> bool:
    return _head(ours) == _head(theirs) and sorted(_parsed(ours)) == sorted(_parsed(theirs))


def _sample(request: Request, ours: bytes, theirs: bytes) -> bool:
    """A sample that is smaller than was asked for has all elements."""
    if not _same_shape(request, ours, theirs):
        return False
    if len(request) != 3 or len(_parsed(theirs)) >= int(request[2]):
        return True
    return _any_order(request, ours, theirs)


def _pairs(items: Any) -> dict[bytes, bytes]:
    return items if isinstance(items, dict) else dict(zip(items[::2], items[1::2], strict=True))


def _pairs_in_any_order(_: Request, ours: bytes, theirs: bytes) -> bool:
    return _head(ours) == _head(theirs) and _pairs(_parsed(ours)) == _pairs(_parsed(theirs))


def _scan(request: Request, ours: bytes, theirs: bytes) -> bool:
    """Each server has its own cursors, so only complete iterations are compared."""
    (our_cursor, our_items), (their_cursor, their_items) = _parsed(ours), _parsed(theirs)
    if {request[1 if request[0] == b"SCAN" else 2], our_cursor, their_cursor} != {b"0"}:
        return True
    if request[0] == b"ZSCAN":
        our_items[1::2], their_items[1::2] = map(float, our_items[1::2]), map(float, their_items[1::2])
    if request[0] in (b"SCAN", b"SSCAN") or b"NOVALUES" in map(bytes.upper, request):
        return sorted(our_items) == sorted(their_items)
    return _pairs(our_items) == _pairs(their_items)


def _close_integers(ours: bytes, theirs: bytes, are_close: Callable[[int, int], bool]) -> bool:
    if _INTEGER.sub(b"", ours) != _INTEGER.sub(b"", theirs):
        return False
    pairs = zip(map(int, _INTEGER.findall(ours)), map(int, _INTEGER.findall(theirs)), strict=True)
    return all(our == their or (min(our, their) >= 0 and are_close(our, their)) for our, their in pairs)


def _times(unit_ms: int) -> Rule:
    """Times that were set relative to each server's clock are close; absolute ones are equal."""

    def are_close(our: int, their: int) -> bool:
        return abs(our - their) * unit_ms < APART_MS // 4 and their * unit_ms not in FAR_MS

    return lambda _, ours, theirs: _close_integers(ours, theirs, are_close)


def _but_for(*names: bytes) -> Rule:
    """The values of the fields with these names may differ."""
    field = re.compile(rb"(\b(?:%b)\r\n)(?:\$\d+\r\n)?[^\r]*" % b"|".join(names))
    return lambda _, ours, theirs: field.sub(rb"\1", ours) == field.sub(rb"\1", theirs)


def _consumers(request: Request, ours: bytes, theirs: bytes) -> bool:
    """A payload in the format of Redis 7.0 does not say that a consumer has never been active."""
    never = re.compile(rb"(?:inactive|active-time)\r\n:(-?\d+)")
    were_never = iter([found == b"-1" for found in never.findall(theirs)])
    ours = never.sub(
        lambda found: found[0].replace(found[1], b"-1") if next(were_never, 0) else found[0], ours
    )
    return _times(1)(request, ours, theirs)


def _encoding(_: Request, ours: bytes, theirs: bytes) -> bool:
    """Redis chooses or keeps the larger encoding in more cases."""
    allowed = (
        (b"listpack", b"listpackex"),
        (b"listpack", b"quicklist"),
        (b"embstr", b"raw"),
        (b"int", b"raw"),
    )
    return (_parsed(ours), _parsed(theirs)) in allowed


def _vsim(request: Request, ours: bytes, theirs: bytes) -> bool:
    """A search is approximate without TRUTH, and the last digits of a distance depend on the processor."""
    options = set(map(bytes.upper, request))
    return b"TRUTH" not in options or b"EPSILON" in options or _same_shape(request, ours, theirs)


def _sort(request: Request, ours: bytes, theirs: bytes) -> bool:
    """A set has no order of its own, and Redis compares text only up to a zero byte."""
    is_unsorted = any(token.upper() == b"BY" and b"*" not in pattern for token, pattern in pairwise(request))
    is_undefined = is_unsorted or (b"ALPHA" in map(bytes.upper, request) and b"\0" in ours + theirs)
    return is_undefined and ours[0] == ord("*") and _same_shape(request, ours, theirs)


def _hello(_: Request, ours: bytes, theirs: bytes) -> bool:
    return _head(ours) == _head(theirs)


def _by_names(rules: dict[str, Rule]) -> dict[bytes, Rule]:
    return {name.replace("|", " ").encode(): rule for names, rule in rules.items() for name in names.split()}


_RULES = _by_names(
    {
        "KEYS SMEMBERS SINTER SUNION SDIFF SPOP HKEYS HVALS": _any_order,
        "HGETALL": _pairs_in_any_order,
        "SCAN SSCAN HSCAN ZSCAN": _scan,
        "TTL EXPIRETIME HTTL HEXPIRETIME": _times(1000),
        "PTTL PEXPIRETIME HPTTL HPEXPIRETIME": _times(1),
        "XPENDING XREADGROUP": _times(1),
        "XINFO|CONSUMERS XINFO|STREAM": _consumers,
        "OBJECT|ENCODING": _encoding,
        "SORT SORT_RO": _sort,
        "ARINFO": _but_for(
            b"directory-size", b"super-dir-entries", b"(?:dense|sparse)-slices", b"avg-[a-z-]+"
        ),
        "VINFO": _but_for(b"max-level", b"vset-uid", b"hnsw-max-node-uid"),
        "SRANDMEMBER HRANDFIELD ZRANDMEMBER VRANDMEMBER": _sample,
        "RANDOMKEY DUMP MEMORY|USAGE OBJECT|IDLETIME OBJECT|REFCOUNT": _same_shape,
        "VEMB": _same_shape,
        "VSIM": _vsim,
        "VLINKS": _anything,
        "HELLO": _hello,
    }
)
