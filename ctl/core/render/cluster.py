"""A cluster as human-readable tables."""

from collections import Counter
from collections.abc import Sequence
from typing import TYPE_CHECKING, Literal

from rich.console import Console
from rich.table import Table
from rich.text import Text

from ctl.core.plan.proxy import proxy_urls
from ctl.core.render.formatting import health, memory, plural, primary_of, state_of, urgency
from ctl.health.plan.check import Condition, condition, condition_by, lasting
from ctl.health.plan.findings.finding import Finding
from ctl.membership.plan.placement import location_of
from ctl.snapshot import ClusterSnapshot, Member, NodeView, role_of
from ctl.text import listed, one_line, shortened, span
from gossip.slots import SLOT_COUNT, SlotSet

if TYPE_CHECKING:
    from ctl.membership.plan.create import Layout

WIDE_COLUMNS = 120
GAP = 2
UNWELL_SHOWN = 15
ALIKE_SHOWN = 2
NUMBERS = ("Keys", "Memory", "Epoch", "Pid", "Share", "Mean", "Without TTL")
STYLES = {"ok": "green", "suspected": "yellow", "fail": "red", "failed": "red", "unreachable": "red"}
CONDITION_STYLES = {"ok": "green", "warning": "yellow", "error": "red", "fail": "red"}
SEVERITY_STYLES = {"error": "red", "warning": "yellow", "info": "cyan"}
type Headline = Text


def summary(
    snapshot: ClusterSnapshot, known: Sequence[Finding] = (), label: Condition | None = None
) -> Headline:
    """Builds the headline: `cluster error · 3 primaries, 2 replicas, 1 failed · 16384 of 16384 slots · epoch
    6`.

    Unless given, `label` is derived from the most serious finding, including the `known` ones.
    """
    alive = [member for member in snapshot.members if not member.failed_by]
    primaries = sum(1 for member in alive if member.is_primary)
    witnesses = sum(member.healthy for member in snapshot.witnesses)
    roles = [plural(primaries - witnesses, "primary"), plural(len(alive) - primaries, "replica")]
    if witnesses:
        roles.append(f"{witnesses} witness{'es' if witnesses > 1 else ''}")
    if snapshot.failed:
        roles.append(f"{len(snapshot.failed)} failed")
    absent = sum(1 for member in alive if not member.reachable)
    label = label or condition(snapshot, known)
    line = Text("cluster ").append(label, style=f"bold {CONDITION_STYLES[label]}")
    parts = [
        ", ".join(roles),
        f"{SLOT_COUNT - len(snapshot.uncovered)} of {SLOT_COUNT} slots",
        f"epoch {max((view.current_epoch for view in snapshot.views), default=0)}",
    ]
    if snapshot.named_voters:
        parts.append(plural(len(snapshot.named_voters), "voter"))
    if (last := snapshot.last_backup) is not None:
        parts.append(f"last backup {span(last.age_s)} ago")
    if snapshot.archive_lag_s is not None:
        parts.append(f"archive lag {span(snapshot.archive_lag_s)}")
    if absent:
        parts.append(f"{plural(absent, 'node')} not answering")
    return line.append("".join(f" · {part}" for part in parts))


def print_status(
    console: Console,
    snapshot: ClusterSnapshot,
    known: Sequence[Finding] = (),
    label: Condition | None = None,
    *,
    show_all: bool = False,
) -> None:
    """Prints which node serves which slots: one line per node, replicas below their primary. Of a large
    cluster it prints totals and what is wrong, unless `show_all`.
    """
    if show_all or not snapshot.is_large:
        console.print(summary(snapshot, known, label).append(f" · {snapshot.mode}"))
        _print_members(console, snapshot, snapshot.members)
        _print_one_address(console, snapshot)
        return
    findings = [] if label else lasting(snapshot, known)
    console.print(
        summary(snapshot, label=label or condition_by(snapshot, findings)).append(f" · {snapshot.mode}")
    )
    console.print(Text(_totals(snapshot)))
    _print_one_address(console, snapshot)
    if problems := Counter(finding.code for finding in findings if finding.is_problem):
        counts = ", ".join(f"{code} ({number:,})" for code, number in problems.items())
        console.print(Text(f"problems: {counts}").append(" · `ctl cluster check` explains", style="dim"))
    unwell = sorted((member for member in snapshot.members if not member.is_well), key=urgency)
    if unwell:
        _print_members(console, snapshot, unwell[:UNWELL_SHOWN])
    rest = {
        "more unhealthy node": len(unwell) - UNWELL_SHOWN,
        "healthy node": len(snapshot.members) - len(unwell),
    }
    hidden = [plural(number, noun) for noun, number in rest.items() if number > 0]
    console.print(Text(f"{' and '.join(hidden)} · `ctl cluster status --all` lists them", style="dim"))


def _print_one_address(console: Console, snapshot: ClusterSnapshot) -> None:
    """Prints `one address: redis://127.0.0.1:7379 · /0 is sharded, /1 to /15 are unsharded`, as far as it is
    so.
    """
    parts = []
    if urls := proxy_urls(snapshot):
        parts.append(f"one address: {listed(urls, limit=3)}")
    if snapshot.is_one_shard:
        parts.append("one shard, which takes any keys")
    elif numbers := snapshot.unsharded:
        others = f"/1 to /{numbers[-1]} are" if len(numbers) > 1 else "/1 is"
        parts.append(f"/0 is sharded, {others} unsharded")
    if parts:
        console.print(Text(" · ".join(parts)), soft_wrap=True)


def _totals(snapshot: ClusterSnapshot) -> str:
    """Formats totals: `120 nodes on 4 hosts · 273 to 274 slots per primary · 1,000 keys · 1.5G memory`."""
    members = snapshot.members
    hosts = {member.host for member in members if member.host}
    sizes = sorted({len(member.line.slots) for member in snapshot.primaries if member.line.slots} or {0})
    spread = f"{sizes[0]:,} to " * (len(sizes) > 1) + plural(sizes[-1], "slot")
    keys = sum(member.view.key_count for member in snapshot.primaries if member.view)
    used = sum(int(view.info.get("used_memory", "0")) for view in snapshot.views)
    where = f"{plural(len(members), 'node')} on {plural(len(hosts), 'host')}"
    return f"{where} · {spread} per primary · {plural(keys, 'key')} · {memory(used)} memory"


def _print_members(console: Console, snapshot: ClusterSnapshot, members: Sequence[Member]) -> None:
    columns: tuple[str, ...] = ("Node", "Role", "Slots", "Replica of", "State", "Keys", "Memory")
    rows = [_status_row(snapshot, member) for member in members]
    columns = _with_zones(columns, rows, members)
    # "Replica of" can be dropped, since replicas are listed below their primary.
    print_fitting(console, columns, rows, droppable=("Memory", "Keys", "Replica of"))


def _with_zones(
    columns: tuple[str, ...], rows: Sequence[list[Text]], nodes: Sequence[Member | NodeView]
) -> tuple[str, ...]:
    """Appends each node's zone to its row if any has one, and returns the columns."""
    zones = [location_of(node).zone for node in nodes]
    if not any(zones):
        return columns
    for row, zone in zip(rows, zones, strict=True):
        row.append(Text(one_line(zone)))
    return (*columns, "Zone")


def _status_row(snapshot: ClusterSnapshot, member: Member) -> list[Text]:
    view = member.view
    return [
        Text(member.name),
        _role(snapshot, member),
        _slots(member.line.slots),
        Text(primary_of(snapshot, member)),
        Text(state_of(member), style=style_of(member)),
        Text(f"{view.key_count:,}" if view else ""),
        Text(memory(int(view.info.get("used_memory", "0"))) if view else ""),
    ]


def print_nodes(console: Console, snapshot: ClusterSnapshot) -> None:
    """Prints each node's id (in full if the terminal is wide enough), epoch, process and server."""
    columns = ("Id", "Node", "Role", "Slots", "Epoch", "State", "Pid", "Server")
    id_length = 40 if console.width >= WIDE_COLUMNS else 8
    rows = [_node_row(snapshot, member, id_length) for member in snapshot.members]
    print_fitting(console, columns, rows, droppable=("Server", "Pid"))


def _node_row(snapshot: ClusterSnapshot, member: Member, id_length: int) -> list[Text]:
    name = f"{member.name} ({member.line.hostname})" if member.line.hostname else member.name
    return [
        Text(member.node_id[:id_length]),
        Text(name),
        _role(snapshot, member),
        _slots(member.line.slots),
        Text(str(member.line.config_epoch)),
        Text(state_of(member), style=style_of(member)),
        Text(member.view.info.get("process_id", "") if member.view else ""),
        Text(member.server),
    ]


def print_layout(console: Console, layout: Layout) -> None:
    """Prints the planned layout of a new cluster."""
    rows = []
    for shard in layout.shards:
        primary = str(shard.primary.address)
        rows.append(
            [Text(primary), Text("primary", style="bold"), _slots(SlotSet.from_ranges([shard.slots])), Text()]
        )
        rows += [[Text(str(each.address)), Text("replica"), Text(), Text(primary)] for each in shard.replicas]
    nodes = [node for shard in layout.shards for node in shard.nodes]
    print_fitting(console, _with_zones(("Node", "Role", "Slots", "Replica of"), rows, nodes), rows)
    if layout.voters:
        voters = (f"{node.address}{' (witness)' * (node in layout.witnesses)}" for node in layout.voters)
        console.print(Text(f"Voters: {', '.join(voters)}"))
    for note in layout.notes:
        console.print(Text(note, style="yellow"))


def print_findings(console: Console, findings: Sequence[Finding]) -> None:
    """Prints each finding, with its explanation and suggested action on the lines below."""
    for finding in findings:
        line = Text(finding.severity, style=f"bold {SEVERITY_STYLES[finding.severity]}")
        console.print(line.append(f"  {one_line(finding.text)}", style="not bold default"))
        if finding.explanation:
            console.print(Text(f"  {one_line(finding.explanation)}", style="dim"))
        if finding.action:
            console.print(Text("  → ", style="dim").append(one_line(finding.action), style="not dim"))


def print_findings_briefly(console: Console, findings: Sequence[Finding]) -> None:
    """Like `print_findings`, but only counts all but the first few of each kind."""
    kinds: dict[tuple[str, str], list[Finding]] = {}
    for finding in findings:
        kinds.setdefault((finding.severity, finding.code), []).append(finding)
    for (_, code), alike in kinds.items():
        shown = alike if len(alike) <= ALIKE_SHOWN + 1 else alike[:ALIKE_SHOWN]
        print_findings(console, shown)
        if hidden := len(alike) - len(shown):
            console.print(Text(f"… and {hidden:,} more of this kind ({code}); --all lists them", style="dim"))


def print_fitting(
    console: Console, columns: Sequence[str], rows: Sequence[Sequence[Text]], droppable: Sequence[str] = ()
) -> None:
    """Prints a table, dropping the `droppable` columns in order until it fits the terminal."""
    widths = [max(cell.cell_len for cell in cells) for cells in zip(*rows, strict=True)]
    widths = [max(width, len(column)) for width, column in zip(widths, columns, strict=True)]
    shown = list(columns)
    for column in droppable:
        if sum(widths[columns.index(each)] + GAP for each in shown) - GAP > console.width:
            shown.remove(column)
    table = Table(box=None, padding=(0, GAP, 0, 0), pad_edge=False, header_style="dim")
    for column in shown:
        # Users copy and paste names, so names are never wrapped.
        no_wrap = column in ("Node", "Replica of", "Id", "Role")
        justify: Literal["left", "right"] = "right" if column in NUMBERS else "left"
        table.add_column(column, no_wrap=no_wrap, overflow="fold", justify=justify)
    for row in rows:
        table.add_row(*(row[columns.index(column)] for column in shown))
    console.print(table)


def _role(snapshot: ClusterSnapshot, member: Member) -> Text:
    role = role_of(snapshot, member)
    return Text(role, style="bold" if role == "primary" else "")


def _slots(slots: SlotSet) -> Text:
    return Text(shortened(slots, limit=4))


def style_of(member: Member) -> str:
    label = health(member)
    return "yellow" if label == "ok" and member.impairment else STYLES[label]
