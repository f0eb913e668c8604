"""How the nodes' fields of INFO combine into those of one server.

Counters go through the ledger (`node.proxy.shared_counters`). Any other number is added up, unless a rule
below says otherwise. Ratios and the `_human` fields are computed from the results.
"""

import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import lru_cache

from node.observe.info import SHARE
from node.observe.memory import human
from node.observe.proxy_figures import REDIRECTS
from node.proxy.shared_counters import Counts

Section = dict[str, str]
Report = dict[str, Section]
Rule = Callable[[list[float]], float]

OFFSET = "master_repl_offset"
NEVER_RESET = (
    OFFSET, "used_", "slot_migrations_", "proxy_", "acl_", "rdb_", "aof_", "total_forks", "evicted_scripts",
    "total_eviction_", "unconfirmed_", "resolved_",
)  # fmt: skip
"""How the names of the counters begin that CONFIG RESETSTAT leaves alone."""

_FRACTIONAL = re.compile(r"used_cpu_.*|used_active_time_.*|slowlog_commands_time_ms_sum")
_MILLIONTHS = 1_000_000  # the ledger has such counters in this unit
_COUNTER = re.compile(
    r"total_(?!system_|watched_|blocking_|disconnect_).*|(sync|evicted|keyspace|acl_access_denied|io_threaded)_.*"
    r"|(expired?|eventloop|reply_buffer)_.*(?<!_perc)|.*_(hits|misses|disconnections|sum|cnt)"
    r"|rejected_connections|unexpected_error_replies|internal_errors|slowlog_commands_count|lazyfreed_objects"
    r"|slot_migrations_(succeeded|failed)|proxy_forwarded_requests|rdb_saves|aof_rewrites|unconfirmed_writes"
    rf"|one_shard_requests|resolved_transactions|{_FRACTIONAL.pattern}"
)
_HIGHEST = re.compile(
    r".*_(in_progress|scheduled|running|time|time_sec|age|perc|ratio|pause_ms|usec|max|failures|backlog_active|period_active)"
    r"|client_recent_max_.*|paused_timeout_milliseconds|aof_pending_rewrite|loading_eta_seconds"
    r"|number_of_(cached_scripts|functions|libraries)|search_number_of_.*"
)
_LOWEST = re.compile(
    r"(async_)?loading|aof_enabled|rdb_last_save_time|(connected|min_slaves_good)_slaves|confirming_replicas"
)
_LIMITS = ("maxmemory", "container_memory_limit")
_USUAL_TEXTS = ("ok", "none", "no-failover", "noeviction")
_RATIOS = {
    "used_memory_peak_perc": ("used_memory", "used_memory_peak"),
    "used_memory_dataset_perc": ("used_memory_dataset", "used_memory"),
    "allocator_frag_ratio": ("allocator_active", "allocator_allocated"),
    "mem_fragmentation_ratio": ("used_memory_rss", "allocator_allocated"),
    "avg_pipeline_length": ("avg_pipeline_length_sum", "avg_pipeline_length_cnt"),
}
_NOT_SHOWN = {f"errorstat_{code.decode()}" for code in REDIRECTS}
_FIELD = re.compile(r"\n([^:\n]+):([^\r]*)")


def parse(text: bytes) -> Report:
    """Returns the sections by their names, with the fields of a node's share in place of its own."""
    report: Report = {}
    for section in f"\n{text.decode('latin-1')}".split("\n# ")[1:]:
        name = section[: section.index("\r")].lower().removeprefix(SHARE)
        report.setdefault(name, {}).update(_FIELD.findall(section))
    return report


def total_limit(limits: Sequence[float]) -> float:
    """Adds up limits of which 0 means none."""
    return sum(limits) if all(limits) else 0


@lru_cache(4096)
def _scale(name: str) -> int:
    """What the ledger multiplies a counter by; 0 for other fields."""
    return _MILLIONTHS if _FRACTIONAL.fullmatch(name) else int(bool(_COUNTER.fullmatch(name)))


@lru_cache(4096)
def _rule(name: str) -> Rule:
    if _LOWEST.fullmatch(name):
        return min
    if _HIGHEST.fullmatch(name):
        return max
    return total_limit if name in _LIMITS else sum


def _parts(value: str) -> Iterable[tuple[str, str]]:
    """Splits a value such as `keys=3,expires=1` into pairs."""
    return [part.partition("=")[::2] for part in value.split(",")]


def counters_of(report: Report) -> Counts:
    """Returns a node's counters. The parts of a field are named like `cmdstat_get calls`."""
    counts = {
        name: int(value) if value.isdigit() and scale == 1 else round(float(value) * scale)
        for section in ("memory", "persistence", "stats", "replication", "cpu")
        for name, value in report.get(section, {}).items()
        if value != "0" and (scale := _scale(name))
    }
    for section in ("commandstats", "errorstats"):
        for name, value in report.get(section, {}).items():
            counts |= {f"{name} {part}": int(count) for part, count in _parts(value) if count.isdigit()}
    return counts


def combine(name: str, sections: list[Section], names: Iterable[str], totals: Mapping[str, int]) -> Section:
    """Combines the nodes' versions of a section. `names` are its fields, if those are fixed."""
    match name:
        case "commandstats":
            return _commands(totals)
        case "errorstats":
            errors = [each for each in _counted("errorstat_", totals) if each not in _NOT_SHOWN]
            return {each: f"count={totals[each + ' count']}" for each in errors}
        case "keyspace":
            return _keyspace(sections)
        case "keysizes":
            return _by_part(sections, sum)
        case "latencystats":
            return _by_part(sections, max)
    return _fields(sections, names, totals)


def _fields(sections: list[Section], names: Iterable[str], totals: Mapping[str, int]) -> Section:
    fields: Section = {}
    for name in names:
        if scale := _scale(name):
            total = totals.get(name, 0)
            fields[name] = str(total) if scale == 1 else f"{total / scale:.6f}"
        elif name.endswith("_human") and name[:-6] in fields:
            fields[name] = human(int(fields[name[:-6]]))
        elif name in _RATIOS and all(each in fields for each in _RATIOS[name]):
            part, whole = (int(fields[each]) for each in _RATIOS[name])
            fields[name] = format(part / max(whole, 1), ".2%" if name.endswith("_perc") else ".2f")
        else:
            values = [section[name] for section in sections if name in section]
            fields[name] = "0" if values.count("0") == len(values) else _apply(_rule(name), values)
    return fields


def _apply(rule: Rule, values: list[str]) -> str:
    """Combines numbers by the rule. Among texts, it picks one that needs attention."""
    decimals = len(values[0].partition(".")[2])
    try:
        return f"{rule(list(map(float, values))):.{decimals}f}"
    except ValueError, OverflowError:
        return min(values, key=_USUAL_TEXTS.__contains__)


def _counted(prefix: str, totals: Mapping[str, int]) -> list[str]:
    return sorted({name.rpartition(" ")[0] for name in totals if name.startswith(prefix)})


def _commands(totals: Mapping[str, int]) -> Section:
    fields = {}
    for name in _counted("cmdstat_", totals):
        calls, usec, rejected, failed = (
            totals.get(f"{name} {part}", 0) for part in ("calls", "usec", "rejected_calls", "failed_calls")
        )
        if calls or rejected:
            fields[name] = (
                f"calls={calls},usec={usec},usec_per_call={usec / max(calls, 1):.2f},"
                f"rejected_calls={rejected},failed_calls={failed}"
            )
    return fields


def _columns(sections: list[Section]) -> dict[str, dict[str, list[str]]]:
    """The nodes' values, by field and part."""
    columns: dict[str, dict[str, list[str]]] = defaultdict(lambda: defaultdict(list))
    for section in sections:
        for name, value in section.items():
            for part, number in _parts(value):
                columns[name][part].append(number)
    return columns


def _joined(parts: dict[str, list[str]], rule: Rule) -> str:
    return ",".join([f"{part}={_apply(rule, values)}" for part, values in parts.items()])


def _by_part(sections: list[Section], rule: Rule) -> Section:
    return {name: _joined(parts, rule) for name, parts in _columns(sections).items()}


def _keyspace(sections: list[Section]) -> Section:
    databases = sorted(_columns(sections).items(), key=lambda each: int(each[0].removeprefix("db")))
    for _, parts in databases:
        expires = list(map(int, parts["expires"]))
        ttl_ms = sum(int(each) * count for each, count in zip(parts["avg_ttl"], expires, strict=True))
        parts["avg_ttl"] = [str(ttl_ms // max(sum(expires), 1))]
    return {name: _joined(parts, sum) for name, parts in databases}
