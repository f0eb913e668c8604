"""Rules between a command's arguments that the table does not describe. Without them most requests of these
commands would be refused; the generator applies them to all but a few.
"""

from collections.abc import Callable

from random_commands import indexes
from random_commands.values import Values


def _position(request: list[bytes], token: bytes) -> int:
    """0 if the token is missing."""
    return next((at for at, argument in enumerate(request[:12]) if at > 1 and argument.upper() == token), 0)


def _trimming(values: Values, request: list[bytes]) -> None:
    """MAXLEN takes a number and MINID an ID. LIMIT needs `~`."""
    by_length = _position(request, b"MAXLEN")
    if not (at := by_length or _position(request, b"MINID")):
        return
    at += 1 + (request[at + 1] in (b"=", b"~"))
    request[at] = values.pick((b"2", b"20", b"150", b"1000")) if by_length else values.id()
    if request[at - 1] != b"~" and (limit := _position(request, b"LIMIT")):
        del request[limit : limit + 2]


def _xadd(values: Values, request: list[bytes]) -> None:
    """A producer's ID needs a generated entry ID."""
    if b"*" not in request or (values.deterministic and not values.ids_in_future):
        for token, size in ((b"IDMP", 3), (b"IDMPAUTO", 2)):
            if at := _position(request, token):
                del request[at : at + size]
    _trimming(values, request)


def _zrange(values: Values, request: list[bytes]) -> None:
    """The options decide what the bounds are."""
    first = 2 if request[0] == b"ZRANGE" else 3
    if _position(request, b"BYLEX"):
        bound = values.lex_bound
    else:
        bound = values.score_bound if _position(request, b"BYSCORE") else values.index
    request[first : first + 2] = bound(), bound()


def _vadd(values: Values, request: list[bytes]) -> None:
    """All members of a set have the same projection, quantization and number of links."""
    if at := _position(request, b"REDUCE"):
        del request[at : at + 2]
    request += values.vector_options
    request[2:2] = values.projection


REPAIRS: dict[str, Callable[[Values, list[bytes]], None]] = {
    "ft.aggregate": indexes.repair_aggregation,
    "ft.alter": indexes.repair_alteration,
    "ft.create": indexes.repair_definition,
    "ft.hybrid": indexes.repair_hybrid,
    "ft.search": indexes.repair_search,
    "vadd": _vadd,
    "xadd": _xadd,
    "xtrim": _trimming,
    "zrange": _zrange,
    "zrangestore": _zrange,
}
