"""The directives of Redis's modules that Shoal lacks, and `loadmodule` lines for modules that are built in.

The directives that take effect are in `node.config.table`. Those here follow the rules of
`node.config.ignored`: one that would change answers or data accepts only its default.

Source: redis-full.conf of Redis 8, and the settings of its modules up to 8.10.
"""

import os
from collections.abc import Iterator, Sequence
from typing import Any

from node.config.checks import only
from node.config.declare import integer, text, yes_no
from node.config.directive import ConfigError, Directive
from node.config.kinds import LONG_MAX

_Default = bool | int | str

_IGNORED: dict[str, dict[str, _Default]] = {
    "queries and indexing run on the main thread, in slices": {
        "search-workers": 0, "search-min-operation-workers": 4, "search-workers-priority-bias-threshold": 1,
        "search-threads": 20, "search-io-threads": 1, "search-bg-index-sleep-gap": 100,
        "search-bg-index-sleep-duration-us": 1, "search-indexer-yield-every-ops": 1000,
        "search-tiered-hnsw-buffer-limit": 1024, "search-_free-resource-on-thread": True,
        "search-_fallback-to-main-thread-when-block-client-unavailable": True, "ts-num-threads": 3,
    },
    "Shoal's indexes have no such setting": {
        "search-fork-gc-clean-threshold": 100, "search-fork-gc-retry-interval": 5,
        "search-fork-gc-run-interval": 30, "search-fork-gc-sleep-before-exit": 0, "search-gc-scan-size": 100,
        "search-no-gc": False, "search-no-mem-pools": False, "search-max-doctablesize": 1_000_000,
        "search-union-iterator-heap": 20, "search-vss-max-resize": 0, "search-partial-indexed-docs": False,
        "search-raw-docid-encoding": False, "search-_numeric-compress": False,
        "search-_numeric-ranges-parents": 0, "search-_prioritize-intersect-union-children": False,
        "search-_print-profile-clock": True, "search-_info-on-zero-indexes": False,
        "search-_bg-index-mem-pct-thr": 100, "search-_bg-index-oom-pause-time": 0,
        "search-enable-unstable-features": False,
    },
    "indexes are always in memory": {
        "search-disk-buffer-percentage": 20, "search-disk-max-open-files": 1024,
        "search-disk-drop-read-cache": False, "search-disk-use-direct-reads": False,
        "search-_simulate-in-flex": False,
    },
    "queries across shards use Shoal's own links": {
        "search-topology-validation-timeout": 30_000, "search-cursor-reply-threshold": 1,
        "search-conn-per-shard": 0, "search-connect-timeout": 10_000, "search-_min-trim-delay-ms": 2000,
        "search-_max-trim-delay-ms": 5000, "search-_trimming-state-check-delay-ms": 100,
        "ts-libmr-protocol": "", "ts-topology-events": True,
    },
    "a query has Shoal's own limits, and gets an error beyond them": {
        "search-max-aggregate-groups": 1_000_000,
        "search-on-oom": "fail", "search-_max-foreground-timeout-limit": 60_000,
    },
    "a series is compressed unless the command that creates it says otherwise": {"ts-encoding": "compressed"},
}  # fmt: skip
"""By reason, the directives and their defaults."""

_FIXED: dict[str, tuple[_Default, str]] = {
    "search-ext-load": ("", "extensions cannot be loaded"),
    "search-friso-ini": ("", "Chinese text is not supported"),
    "search-min-stem-len": (4, "words of any length are stemmed"),
    "search-min-phonetic-term-len": (3, "phonetic matching cannot be tuned"),
    "search-multi-text-slop": (100, "the texts of an array are always 100 positions apart"),
    "search-bm25std-tanh-factor": (4, "the factor is always 4"),
    "search-monitor-expiration": (True, "queries never return expired documents"),
    "ts-compaction-policy": ("", "only TS.CREATERULE creates compaction rules"),
}


def _declared(name: str, default: _Default, reason: str, *, is_fixed: bool) -> Directive[Any]:
    check = only(default, f"{reason}: remove this setting") if is_fixed else None
    doc = "A setting of Redis's modules."
    if isinstance(default, bool):
        return yes_no(name, default, doc, check, hidden=True, ignored=reason)
    if isinstance(default, int):
        return integer(name, default, doc, low=-1, high=LONG_MAX, check=check, hidden=True, ignored=reason)
    return text(name, default, doc, check, hidden=True, ignored=reason)


TABLE = (
    *(_declared(*each, reason, is_fixed=False) for reason, some in _IGNORED.items() for each in some.items()),
    *(_declared(name, *each, is_fixed=True) for name, each in _FIXED.items()),
)

_PREFIXES = {
    b"redisearch.so": b"search-", b"redistimeseries.so": b"ts-", b"redisbloom.so": b"bf-",
    b"rejson.so": b"json-", b"librejson.so": b"json-", b"rediscompat.so": b"compat-",
    b"libjson.so": b"json-", b"libsearch.so": b"search-", b"libvalkey_bloom.so": b"bf-",
}  # fmt: skip
"""The files of the modules that are built in, and the prefixes of their directives."""
_RENAMED = {
    b"worker_threads": b"search-workers", b"maxexpansions": b"search-max-prefix-expansions",
    b"chunk_type": b"ts-encoding", b"search_threads": b"search-threads",
}  # fmt: skip
_FLAGS = (b"search-no-gc", b"search-no-mem-pools")
_SWITCHES = {b"true": b"yes", b"1": b"yes", b"false": b"no", b"0": b"no"}


def is_built_in(path: bytes) -> bool:
    return os.path.basename(path) in _PREFIXES


def settings_of(
    path: bytes, arguments: Sequence[bytes], table: Sequence[Directive[Any]]
) -> Iterator[tuple[Directive[Any], bytes]]:
    """Converts the arguments of a built-in module, such as MAXSEARCHRESULTS 10000. Raises ConfigError."""
    prefix, rest = _PREFIXES[os.path.basename(path)], iter(arguments)
    by_letters = {each.name.encode().translate(None, b"-_"): each for each in table}
    for argument in rest:
        old = argument.lower()
        name = old if old.startswith(b"cf_") else _RENAMED.get(old, prefix + old)
        directive = by_letters.get(name.translate(None, b"-_"))
        shown = argument.decode(errors="backslashreplace")
        if directive is None:
            raise ConfigError(f"this module is built in, but has no setting '{shown}': remove it")
        value = b"yes" if directive.name.encode() in _FLAGS else next(rest, None)
        if value is None:
            raise ConfigError(f"'{shown}' needs a value")
        if isinstance(directive.default, bool):
            value = _SWITCHES.get(value.lower(), value)
        yield directive, from_older_form(directive.name.encode(), value)


def from_older_form(name: bytes, value: bytes) -> bytes:
    """Converts a module setting's value to that of its directive.

    In a module's arguments and in FT.CONFIG, -1 results means no limit.
    """
    return b"%d" % (1 << 31) if value == b"-1" and name.endswith(b"-results") else value
