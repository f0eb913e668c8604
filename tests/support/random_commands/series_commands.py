"""The values of the arguments of time series commands: see sources.py."""

from random_commands.values import MAX, Source, Values, either, one_of

_EDGE_TIME = one_of(-1, "x", "", MAX, MAX - 1, 2**40)
_LABEL = one_of("room", "kind", "count", edges=("", "a=b"))
_FILTER = one_of(
    *("room=1", "room=(1,2)", "kind=(1,2,x)", "kind=2", "count=1", "room!=2", "kind=", "count!="),
    edges=("", "=", "room", "room=(", "room=()", "!="),
)
_AGGREGATORS = one_of("avg", "twa", "last", "count", "std.s", "min,twa,countnan", edges=("", "x", "min,"))


def _time(values: Values) -> bytes:
    return _EDGE_TIME(values) if values.random() < 0.003 else b"%d" % values.below(300)


def _mostly_series(number: int) -> Source:
    """So that TS.DELETERULE often names the keys of a rule."""
    return lambda values: (
        values.key() if values.random() < 0.3 else b"%b%b:%d" % (values.prefix, values.family, number)
    )


def _new_time(values: Values) -> bytes:
    return b"*" if not values.deterministic and values.random() < 0.003 else _time(values)


SOURCES: list[tuple[str, str, Source]] = [
    ("ts.*", "timestamp", _new_time),
    ("ts.read", "start-timestamp", either(one_of("-", "+", "$"), _time)),
    ("ts.read", "milliseconds", Values.timeout_ms),
    ("ts.read", "min-count", one_of(1, 1, 2, 3, edges=(0, -1, MAX, "x"))),
    ("ts.read", "max-count", one_of(3, 5, 100, edges=(0, -1, 1, MAX, "x"))),
    ("ts.*", "from-timestamp", either(one_of("-"), _time)),
    ("ts.*", "to-timestamp", either(one_of("+"), _time)),
    (
        "ts.*",
        "sample addend subtrahend",
        one_of(0, 1, 1, -2, 0.1, 20.5, 1e300, "nan", edges=("inf", "x", "")),
    ),
    ("ts.*", "retention-period", one_of(0, 0, 100, 1000, edges=(-1, 1, MAX, "x"))),
    ("ts.*", "chunk-size", one_of(48, 48, 64, 4096, edges=(0, 50, 2**20, 2**20 + 8, MAX))),
    ("ts.*", "max-time-diff max-value-diff alignment", one_of(0, 1, 7, edges=(-1, MAX, "x"))),
    ("ts.*", "align", one_of(0, 7, "start", "+", edges=(-1, MAX, "x"))),
    ("ts.*", "bucket-duration", one_of(10, 25, 100, edges=(0, -1, 1, MAX))),
    ("ts.*", "aggregators", _AGGREGATORS),
    ("ts.*", "reducer", one_of("sum", "max", "count", "var.p", edges=("twa", ""))),
    ("ts.*", "label", _LABEL),
    ("ts.*", "label-value", one_of(1, 2, edges=("", "a,b"))),
    ("ts.*", "label-filter", _FILTER),
    ("ts.*", "source", _mostly_series(0)),
    ("ts.*", "destination", _mostly_series(1)),
]
