"""Requests that are not sent when Redis is the judge, because their effect differs on purpose (see
docs/differences.md), is undefined, or is a bug of Redis 8.8. comparing.py allows for other replies.
"""

from collections.abc import Callable

from random_commands.values import MAX, MIN, Values

Test = Callable[[list[bytes]], bool]
"""Gets the request in upper case."""

_COMPARISONS = (b"IFEQ", b"IFNE", b"IFDEQ", b"IFDNE")
_ENCODE_OTHERWISE = (
    "sort",
    "sort_ro",
    "restore",
    "restore-asking",
    "sdiffstore",
    "sinterstore",
    "sunionstore",
)
"""In Redis SORT turns a sorted set into a skiplist. The other results are encoded like their sources."""


def _following(request: list[bytes], *tokens: bytes) -> list[bytes]:
    return [request[at + 1] for at in range(2, len(request) - 1) if request[at] in tokens]


def _set(request: list[bytes]) -> bool:
    """Redis accepts some further conditions after a comparison. It replies twice to GET with a bad digest."""
    compared = _following(request, *_COMPARISONS)
    if compared and len(compared) + request.count(b"NX") + request.count(b"XX") > 1:
        return True
    return b"GET" in request and any(len(each) != 16 for each in _following(request, b"IFDEQ", b"IFDNE"))


def _getkeys(request: list[bytes]) -> bool:
    """Of several targets of GEORADIUS, Redis reports only one."""
    return len(_following(request, b"STORE", b"STOREDIST")) > 1


def _config_set(request: list[bytes]) -> bool:
    """In Redis every existing array, list and stream keeps the limits with which it was built."""
    return request[2] in (b"ARRAY-SLICE-SIZE", b"LIST-MAX-LISTPACK-SIZE", b"STREAM-IDMP-MAXSIZE")


def _is_huge(argument: bytes) -> bool:
    return argument.removeprefix(b"-").isdigit() and len(argument) > 6


def _lset(request: list[bytes]) -> bool:
    """Redis uses only the low 32 bits of the index."""
    return any(map(_is_huge, request[2:3]))


def _xautoclaim(request: list[bytes]) -> bool:
    """Redis allocates memory for COUNT entries in advance, which may fail."""
    return any(map(_is_huge, _following(request, b"COUNT")))


def _argrep(request: list[bytes]) -> bool:
    """In Redis `$` also matches before a zero byte."""
    return any(pattern.endswith(b"$") for pattern in _following(request, b"RE"))


def _restore(request: list[bytes]) -> bool:
    """Redis adds the time to its clock without a check for overflow."""
    return request[2:3] == [b"%d" % MAX] and b"ABSTTL" not in request


def _msetex(request: list[bytes]) -> bool:
    """A time in the past stores keys that each server removes when it likes."""
    return any(len(time) < 5 for time in _following(request, b"EXAT", b"PXAT"))


def _sismember(request: list[bytes]) -> bool:
    """It takes Valkey's XX, so a further argument is refused only when it runs."""
    return len(request) > 3


def _sort(request: list[bytes]) -> bool:
    """The order of elements with equal weights is undefined if the weights are compared as text."""
    return b"ALPHA" in request and any(b"*" in pattern for pattern in _following(request, b"BY"))


def _xreadgroup(request: list[bytes]) -> bool:
    """Once Redis has read a stream's history, it ignores CLAIM for the streams that follow. It takes released
    entries for idle only since 1970.
    """
    if b"%d" % MAX in _following(request, b"CLAIM"):
        return True
    if b"CLAIM" not in request or b"STREAMS" not in request:
        return False
    ids = request[(request.index(b"STREAMS") + len(request) + 1) // 2 :]
    return any(id != b">" for id in ids[:-1])


def _vadd(request: list[bytes]) -> bool:
    """Redis stores empty attributes, though they mean no attributes to VSETATTR."""
    return b"" in _following(request, b"SETATTR")


def _xsetid(request: list[bytes]) -> bool:
    """Redis's count of added entries overflows."""
    return any(map(_is_huge, _following(request, b"ENTRIESADDED")))


def _vrandmember(request: list[bytes]) -> bool:
    """The lowest count crashes Redis."""
    return b"%d" % MIN in request[2:3]


_TESTS: dict[str, Test] = {
    "argrep": _argrep,
    "command|getkeys": _getkeys,
    "config|set": _config_set,
    "lset": _lset,
    "msetex": _msetex,
    "restore": _restore,
    "restore-asking": _restore,
    "set": _set,
    "sismember": _sismember,
    "sort": _sort,
    "sort_ro": _sort,
    "vadd": _vadd,
    "vrandmember": _vrandmember,
    "xautoclaim": _xautoclaim,
    "xreadgroup": _xreadgroup,
    "xsetid": _xsetid,
}


def is_known_difference(title: str, request: list[bytes]) -> bool:
    return title in _TESTS and _TESTS[title]([argument.upper() for argument in request])


def commands_left_out(values: Values) -> set[str]:
    """Those that a seed does without."""
    titles = set(_ENCODE_OTHERWISE) if values.random() < 0.4 else {"object|encoding"}
    if b"hyperloglog" in values.families:
        titles.add("watch")  # in Redis PFCOUNT aborts transactions when it caches its result
        titles.update(("append", "bitfield", "bitop", "setbit", "setrange"))  # they would corrupt one
    if b"module" in values.families:
        # Redis cannot copy a vector set, and a VADD that is refused still aborts transactions.
        titles |= {"copy", "watch"}
    return titles
