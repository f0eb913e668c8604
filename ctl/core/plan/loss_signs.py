"""What the counters in a server's INFO say about flushes and full syncs."""

from collections.abc import Iterable, Mapping

FLUSHES = frozenset({"flushall", "flushdb", "sflush", "cluster|flushslot"})
OF_SOME_DATABASES = frozenset({"flushdb", "swapdb"})
_RESETSTAT = "cmdstat_config|resetstat"
_OF_STREAM = "master_repl_offset", "repl_backlog_histlen", "repl_backlog_size"
_OF_LINK = _RECEIVED, _READ_OFFSET = "total_net_repl_input_bytes", "slave_read_repl_offset"
_RESENT_BYTES = 256 << 10  # allows for partial resyncs, which repeat an incomplete command


def calls_in(info: Mapping[str, str], commands: Iterable[str]) -> int:
    """Counts the calls of `commands` in INFO commandstats."""
    lines = (info.get(f"cmdstat_{name}", "calls=0") for name in commands)
    return sum(int(line.partition(",")[0].removeprefix("calls=")) for line in lines)


def counters_in(info: Mapping[str, str]) -> dict[str, str]:
    """The fields of INFO that `calls_in` and the functions below read."""
    prefixes, others = (
        ("cmdstat_", "db"),
        (*_OF_STREAM, *_OF_LINK, "server_name", "redis_version"),
    )
    wanted = (name for name in info if name.startswith(prefixes) or name in others)
    return {name.lower(): info[name] for name in wanted}  # modules may name their commands in capitals


def has_reset_statistics(before: Mapping[str, str], now: Mapping[str, str]) -> bool:
    """Whether CONFIG RESETSTAT has run between two INFOs.

    Its own line may look the same after each call, and Redis before 7.0 has none.
    """
    names = (name.removeprefix("cmdstat_") for name in before if name.startswith("cmdstat_"))
    has_fallen = any(calls_in(now, [name]) < calls_in(before, [name]) for name in names)
    return has_fallen or now.get(_RESETSTAT) != before.get(_RESETSTAT)


def has_skipped_writes(before: Mapping[str, str], now: Mapping[str, str]) -> bool:
    """Whether a replica has had a full sync between two INFOs, in place of a part of the stream.

    Its replication ID may stay the same, but its backlog starts anew. Once that is full again, only the
    bytes that it has received still differ from the stream's. Redis before 7.0 does not count those.
    """
    offset, kept_bytes, backlog_bytes = (int(now.get(name, 0)) for name in _OF_STREAM)
    stream_bytes = offset - int(before.get("master_repl_offset", 0))
    if stream_bytes <= kept_bytes:
        return False
    if kept_bytes < backlog_bytes:
        return True
    if has_reset_statistics(before, now) or not all(
        name in info for info in (before, now) for name in _OF_LINK
    ):
        return False
    then_bytes, now_bytes = (int(info[_RECEIVED]) - int(info[_READ_OFFSET]) for info in (before, now))
    return abs(now_bytes - then_bytes) > _RESENT_BYTES


def is_stale(info: Mapping[str, str]) -> bool:
    return info.get("master_link_status") == "down"
