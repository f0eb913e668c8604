"""A scan of keys: its progress bar, its tables and its JSON form."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import asdict
from time import monotonic

from rich.console import Console
from rich.text import Text

from ctl.core.render.cluster import print_fitting
from ctl.core.render.console import stderr
from ctl.core.render.formatting import memory, plural
from ctl.core.render.json_output import Json
from ctl.core.render.progress import bar
from ctl.core.render.terminal import verbatim, warn
from ctl.memory.plan import MemoryScan, NodeScan, ScannedKey, Usage, short_name
from ctl.snapshot import Member
from ctl.text import listed, name_of, one_line, span

REDRAW_EVERY_S = 0.1
BESIDE_NAME_COLUMNS = 48
NAME_COLUMNS = 30
"""Long names are truncated to leave room for the other cells, but not below this width."""


@contextmanager
def scan_progress(scan: MemoryScan, *, quiet: bool) -> Iterator[Callable[[], None]]:
    """Yields a function that redraws the bar. Draws only on a terminal; `quiet` is for --json."""
    console = stderr()
    if quiet or not console.is_terminal:
        yield lambda: None
        return
    begun_s = monotonic()
    drawn_s = begun_s - REDRAW_EVERY_S
    with console.status("") as status:

        def redraw() -> None:
            nonlocal drawn_s
            if monotonic() - drawn_s >= REDRAW_EVERY_S:
                drawn_s = monotonic()
                status.update(Text(_progress_line(scan, drawn_s - begun_s), style="default"))

        yield redraw


def _progress_line(scan: MemoryScan, elapsed_s: float) -> str:
    done = scan.total.keys
    total = max(done, scan.total_keys, 1)
    left = f" · {span(elapsed_s * (total - done) / done)} left" if done and elapsed_s > 1 else ""
    return f"{bar(done / total)}  {done:,} of {plural(total, 'key')}{left}"


def coverage(scan: MemoryScan) -> str:
    """Says how much was scanned: `30,001 keys`, or `1,000 of 30,001 keys` after a partial scan."""
    if scan.complete or scan.total.keys >= scan.total_keys:
        return plural(scan.total.keys, "key")
    return f"{scan.total.keys:,} of {plural(scan.total_keys, 'key')}"


def print_scan(console: Console, scan: MemoryScan) -> None:
    total = scan.total
    console.print(
        f"{memory(total.size_bytes)} in {coverage(scan)} on {plural(len(scan.nodes), 'primary')}"
        f" · {memory(total.no_ttl_bytes)} in {plural(total.no_ttl_keys, 'key')} without a TTL"
    )
    if total.keys:
        console.print()
        columns = ("Biggest keys", "Memory", "Type", "TTL", "Slot", "Node")
        rows = [_key_row(member, key) for member, key in scan.biggest()]
        for name, *_ in rows:
            name.truncate(max(NAME_COLUMNS, console.width - BESIDE_NAME_COLUMNS), overflow="ellipsis")
        print_fitting(console, columns, rows, droppable=("Slot", "Node", "TTL"))
        _print_prefixes(console, scan)
        _print_usage(
            console, "Type", [(Text(one_line(name)), usage) for name, usage in scan.largest_types()], total
        )
    _print_overhead(console, scan)
    if (estimate := scan.compression_estimate) is not None:
        console.print()
        console.print(
            f"Shoal's string-compression can save about {memory(estimate.saved_bytes)}, "
            f"judging by {plural(estimate.sampled_strings, 'string')}."
        )
    if not scan.complete:
        console.print()
        warn(console, "The scan is partial: bigger keys may exist, and the totals are too low.")
        problems: dict[str, list[str]] = {}
        for node in scan.nodes.values():
            if node.problem:
                problems.setdefault(node.problem, []).append(node.member.name)
        for problem, names in problems.items():
            warn(console, one_line(f"{listed(names)}: {problem}"))


def _key_row(member: Member, key: ScannedKey) -> list[Text]:
    ttl = "" if key.ttl_ms is None else "none" if key.ttl_ms < 0 else span(key.ttl_ms / 1000)
    cells = (
        key.text,
        memory(key.size_bytes),
        one_line(key.type or ""),
        ttl,
        str(member.slot_of(key.db, key.name)),
        member.name,
    )
    return [verbatim(cell) for cell in cells]


def _print_prefixes(console: Console, scan: MemoryScan) -> None:
    largest = scan.prefixes.largest(scan.most)
    groups: list[tuple[Text, Usage]] = [
        (verbatim(prefix_label(prefix), "" if prefix else "dim"), usage) for prefix, usage in largest
    ]
    rest = scan.total.without([usage for _, usage in largest])
    if rest.keys:
        groups.append((Text("(others)", style="dim"), rest))
    _print_usage(console, "Prefix", groups, scan.total)
    if error_bytes := max(usage.error_bytes for _, usage in largest):
        warn(
            console,
            f"There are too many prefixes to count exactly: each may have {memory(error_bytes)} more.",
        )


def prefix_label(prefix: bytes) -> str:
    return f"{short_name(prefix)}*" if prefix else "(no prefix)"


def _print_usage(console: Console, title: str, groups: Sequence[tuple[Text, Usage]], total: Usage) -> None:
    if not groups:
        return
    rows = [
        [
            name,
            Text(memory(usage.size_bytes)),
            Text(f"{100 * usage.size_bytes / max(1, total.size_bytes):.0f} %"),
            Text(f"{usage.keys:,}"),
            Text(memory(usage.size_bytes // usage.keys)),
            Text(memory(usage.no_ttl_bytes)),
        ]
        for name, usage in groups
    ]
    console.print()
    columns = (title, "Memory", "Share", "Keys", "Mean", "Without TTL")
    print_fitting(console, columns, rows, droppable=("Mean", "Share"))


def _print_overhead(console: Console, scan: MemoryScan) -> None:
    overhead = scan.overhead()
    parts = {
        "keys" if scan.complete else "scanned keys": scan.total.size_bytes,
        "client buffers": overhead.clients_bytes,
        "replication buffers": overhead.replication_bytes,
        "AOF buffers": overhead.aof_bytes or None,
        "other overhead": overhead.other_bytes,
        "used (counts for maxmemory)": overhead.used_bytes,
        "resident (with program and fragmentation)": overhead.resident_bytes,
        "saved by compression": scan.compression_saved_bytes or None,
    }
    rows = [[Text(name), Text(memory(size))] for name, size in parts.items() if size is not None]
    console.print()
    print_fitting(console, ("All primaries", "Memory"), rows)


def document(scan: MemoryScan) -> dict[str, Json]:
    largest = scan.prefixes.largest(scan.most)
    return {
        "complete": scan.complete,
        "total_keys": scan.total_keys,
        **_usage(scan.total),
        "biggest": [_key(member, key) for member, key in scan.biggest()],
        "prefixes": [
            {"prefix": name_of(prefix), **_usage(usage), "error_bytes": usage.error_bytes}
            for prefix, usage in largest
        ],
        "other_prefixes": _usage(scan.total.without([usage for _, usage in largest])),
        "types": [{"type": name, **_usage(usage)} for name, usage in scan.largest_types()],
        "overhead": asdict(scan.overhead()),
        "compression_saved_bytes": scan.compression_saved_bytes,
        "compression_estimate": scan.compression_estimate._asdict() if scan.compression_estimate else None,
        "nodes": [_node(node) for node in scan.nodes.values()],
    }


def _usage(usage: Usage) -> dict[str, Json]:
    return {
        "keys": usage.keys,
        "bytes": usage.size_bytes,
        "no_ttl_keys": usage.no_ttl_keys,
        "no_ttl_bytes": usage.no_ttl_bytes,
    }


def _key(member: Member, key: ScannedKey) -> dict[str, Json]:
    return {
        "key": name_of(key.name),
        "bytes": key.size_bytes,
        "type": key.type,
        "ttl_ms": None if key.ttl_ms == -1 else key.ttl_ms,
        "db": key.db,
        "slot": member.slot_of(key.db, key.name),
        "node": member.node_id,
        "address": str(member.address) if member.address else None,
    }


def _node(node: NodeScan) -> dict[str, Json]:
    member = node.member
    return {
        "id": member.node_id,
        "address": str(member.address) if member.address else None,
        "complete": node.complete,
        "problem": node.problem or None,
        "total_keys": node.total_keys if member.view else None,
        "keys": node.keys,
        "bytes": node.size_bytes,
        "used_bytes": node.info_bytes("used_memory") if member.view else None,
        "resident_bytes": node.info_bytes("used_memory_rss") if member.view else None,
    }


def sample_document(scan: MemoryScan) -> dict[str, Json]:
    return {"sampled_keys": scan.total.keys, "total_keys": scan.total_keys, "all_keys_sampled": scan.complete}
