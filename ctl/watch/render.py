"""The live view of a cluster: a screen on a terminal, otherwise a line per event or a document per sample.

The screen never scrolls. From the top it shows the state, totals, the slot map as one line with a letter for
each primary's share, moves in progress, the nodes, and the latest events in the remaining rows.
"""

import string
import time
from collections import deque
from collections.abc import Sequence
from typing import Literal

from rich.console import Console, Group, RenderableType
from rich.live import Live
from rich.table import Table
from rich.text import Text

from ctl.core.render import json_output
from ctl.core.render.cluster import style_of, summary
from ctl.core.render.formatting import health, memory, plural, primary_of, state_of, urgency
from ctl.core.render.json_output import Json
from ctl.health.plan.check import condition
from ctl.snapshot import ClusterSnapshot, Member, lag_bytes, role_of
from ctl.watch.plan.events import ClusterEvent, OpenMove, Sample, ops_per_s
from ctl.watch.plan.metrics import info_number
from gossip.slots import SLOT_COUNT

LETTERS = string.ascii_uppercase + string.ascii_lowercase + string.digits
COLOURS = ("cyan", "magenta", "green", "yellow", "blue", "bright_cyan", "bright_magenta", "bright_green")
TONES = {"grave": "red", "good": "green", "plain": ""}
EVENTS_KEPT = 500
EVENTS_SHARE = 6
WIDE_COLUMNS = 110
NOBODY = "·"
OPEN = "↔"


class Screen:
    """Redraws the screen for each sample. Use it as a context manager, which restores the terminal."""

    def __init__(self, console: Console, *, interval_s: float) -> None:
        self._console = console
        self._interval_s = interval_s
        self._events: deque[tuple[float, ClusterEvent]] = deque(maxlen=EVENTS_KEPT)
        self._live = Live(console=console, screen=True, auto_refresh=False, vertical_overflow="crop")

    def __enter__(self) -> Screen:
        self._live.__enter__()
        return self

    def __exit__(self, *error: object) -> None:
        self._live.stop()

    def show(self, before: Sample | None, now: Sample, happened: Sequence[ClusterEvent]) -> None:
        self._events.extend((now.at_s, each) for each in happened)
        width, height = self._console.size
        page = draw(before, now, list(self._events), width, height, self._interval_s)
        self._live.update(page, refresh=True)


def draw(
    before: Sample | None,
    now: Sample,
    happened: Sequence[tuple[float, ClusterEvent]],
    width: int,
    height: int,
    interval_s: float,
) -> RenderableType:
    """One page of at most `height` lines."""
    letters = _letters(now.snapshot)
    head = [_headline(now, width), _totals(before, now, interval_s), slot_bar(now.snapshot, letters, width)]
    head += [_moving(now, each) for each in now.moving]
    head += [
        Text(f"migration {job.slots}  {now.name(job.source_id)} → {now.name(job.target_id)}  {job.state}")
        for job in now.migrations
        if not job.ended
    ]
    head = head[: max(3, height // 3)]
    max_rows = height - len(head) - 1 - max(1, height // EVENTS_SHARE)
    members, hidden = _chosen(now.snapshot, max_rows)
    table = _table(before, now, members, letters, width)
    used = len(head) + 1 + len(members)
    rest: list[Text] = []
    if hidden:
        well = sum(member.is_well for member in hidden)
        counts = (("more unhealthy node", len(hidden) - well), ("more healthy node", well))
        rest.append(Text(f"… and {', '.join(plural(n, noun) for noun, n in counts if n)}", style="dim"))
    shown = max(0, height - used - len(rest) - 1)
    latest = list(happened)[-shown:] if shown else []
    rest.append(Text("events" if latest else "no events yet", style="dim"))
    rest += [_event(at_s, each) for at_s, each in reversed(latest)]
    for line in (*head, *rest):
        line.truncate(width, overflow="ellipsis")
        line.no_wrap = True
    return Group(*head, table, *rest)


def _headline(now: Sample, width: int) -> Text:
    line = (
        Text(f"no node answers: {now.silent}", style="bold red")
        if now.silent
        else summary(now.snapshot, now.known)
    )
    clock = time.strftime("%H:%M:%S", time.localtime(now.at_s))
    line.truncate(max(0, width - len(clock) - 1), overflow="ellipsis", pad=True)
    return line.append(f" {clock}", style="dim")


def _totals(before: Sample | None, now: Sample, interval_s: float) -> Text:
    members = [] if now.silent else [member for member in now.snapshot.members if member.view]
    rates = [rate for member in members if (rate := ops_per_s(before, now, member)) is not None]
    parts = [
        f"{sum(rates):,.0f} ops/s" if rates else "… ops/s",
        f"{memory(sum(info_number(member, 'used_memory') or 0 for member in members))} memory",
        plural(sum(info_number(member, "connected_clients") or 0 for member in members), "client"),
        plural(sum(m.view.key_count for m in members if m.view and m.is_primary), "key"),
    ]
    return Text(" · ".join(parts)).append(
        f" · every {max(interval_s, round(now.period_s, 1)):g} s, Ctrl-C quits", style="dim"
    )


def slot_bar(snapshot: ClusterSnapshot, letters: dict[str, str], width: int) -> Text:
    """The 16384 slots in `width` cells. A cell shows the letter of the node that owns most of its slots, `↔`
    if any of them is open, or `·` if any has no owner.
    """
    owner: list[Member | None] = [None] * SLOT_COUNT
    opened = set()
    for member in snapshot.primaries:
        for slot in member.line.slots:
            owner[slot] = member
        opened |= {*member.line.migrating, *member.line.importing}
    bar = Text(no_wrap=True)
    for cell in range(width):
        first, last = cell * SLOT_COUNT // width, max((cell + 1) * SLOT_COUNT // width, 1)
        owners = owner[first:last] or [owner[first]]
        if None in owners:
            bar.append(NOBODY, style="bold red")
        elif any(first <= slot < last for slot in opened):
            bar.append(OPEN, style="bold reverse")
        else:
            most = max(set(owners), key=owners.count)
            assert most is not None
            style = "red" if health(most) in ("failed", "unreachable") else _colour(letters, most)
            bar.append(letters[most.node_id], style=style)
    return bar


def _letters(snapshot: ClusterSnapshot) -> dict[str, str]:
    owners = [member for member in snapshot.primaries if member.line.slots]
    return {member.node_id: LETTERS[n % len(LETTERS)] for n, member in enumerate(owners)}


def _colour(letters: dict[str, str], member: Member) -> str:
    return COLOURS[list(letters).index(member.node_id) % len(COLOURS)]


def _moving(now: Sample, each: OpenMove) -> Text:
    line = Text(f"{OPEN} {len(each.slots)} open  {now.name(each.source_id)} → {now.name(each.target_id)}")
    if each.keys_left is not None and each.keys_moved is not None:
        total = each.keys_left + each.keys_moved
        share = f"{each.keys_moved * 100 // total}%" if total else "no keys"
        moved = f"{each.keys_moved:,} of {plural(total, 'key')} there, {share}"
        line.append(f"  {moved if total else 'no keys'}")
    return line


def _chosen(snapshot: ClusterSnapshot, max_rows: int) -> tuple[Sequence[Member], Sequence[Member]]:
    """The members that fit into `max_rows`, and the others. Unhealthy ones have priority, then primaries. In
    a large cluster they also come first; otherwise the order is the usual one.
    """
    members = snapshot.members
    if len(members) <= max_rows:
        return members, ()
    ranked = sorted(members, key=urgency)
    chosen, hidden = ranked[: max(1, max_rows - 1)], ranked[max(1, max_rows - 1) :]
    return chosen if snapshot.is_large else [member for member in members if member in chosen], hidden


def _table(
    before: Sample | None, now: Sample, members: Sequence[Member], letters: dict[str, str], width: int
) -> Table:
    table = Table(box=None, padding=(0, 1, 0, 0), pad_edge=False, header_style="dim")
    numbers = ("Slots", "Ops/s", "Memory", "Clients", "Lag")
    columns = ["", "Node", "Role", *numbers, "State"]
    if width >= WIDE_COLUMNS:
        columns[3:3] = ["Replica of"]
        columns += ["Epoch", "Server"]
    rows = [_cells(before, now, member, letters) for member in members]
    widths = {column: max([len(column), *(row[column].cell_len for row in rows)]) for column in columns}
    # The state is longest when something is wrong; truncate it rather than the numbers.
    others = sum(widths.values()) - widths["State"] + len(columns) - 1
    widths["State"] = max(len("State"), min(widths["State"], width - others))
    for column in columns:
        justify: Literal["left", "right"] = "right" if column in (*numbers, "Epoch") else "left"
        table.add_column(column, no_wrap=True, overflow="ellipsis", width=widths[column], justify=justify)
    for row in rows:
        table.add_row(*(row[column] for column in columns))
    return table


def _cells(before: Sample | None, now: Sample, member: Member, letters: dict[str, str]) -> dict[str, Text]:
    rate = ops_per_s(before, now, member)
    lag = None if member.is_primary else lag_bytes(now.snapshot, member)
    asked = member.view is not None and not now.silent
    clients = info_number(member, "connected_clients")
    letter = letters.get(member.node_id, "")
    return {
        "": Text(letter, style=f"bold {_colour(letters, member)}" if letter else ""),
        "Node": Text(member.name),
        "Role": Text(role_of(now.snapshot, member), style="bold" if member.is_primary else ""),
        "Replica of": Text(primary_of(now.snapshot, member)),
        "Slots": Text(f"{len(member.line.slots):,}" if member.line.slots else ""),
        "Ops/s": Text(f"{rate:,.0f}" if rate is not None else ""),
        "Memory": Text(memory(info_number(member, "used_memory")) if asked else ""),
        "Clients": Text(f"{clients:,}" if asked and clients is not None else ""),
        "Lag": Text(memory(lag) if lag else "0" if lag == 0 else ""),
        "State": Text("?", style="red") if now.silent else Text(_state(member), style=style_of(member)),
        "Epoch": Text(str(member.line.config_epoch)),
        "Server": Text(member.server),
    }


def _state(member: Member) -> str:
    return "ok" if member.is_well else state_of(member)


def _event(at_s: float, each: ClusterEvent) -> Text:
    line = Text(time.strftime("%H:%M:%S  ", time.localtime(at_s)), style="dim")
    return line.append(each.text, style=TONES[each.tone] or "not dim")


def print_event(console: Console, at_s: float, each: ClusterEvent) -> None:
    """Prints an event as one line, for logs and pipes."""
    stamp = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(at_s))
    console.print(Text(f"{stamp}  {each.kind:<11}  {each.text}"), soft_wrap=True)


def print_start(console: Console, now: Sample) -> None:
    stamp = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(now.at_s))
    console.print(
        Text(f"{stamp}  {'watching':<11}  ").append_text(summary(now.snapshot, now.known)), soft_wrap=True
    )


def document(before: Sample | None, now: Sample, happened: Sequence[ClusterEvent]) -> dict[str, Json]:
    """One sample as a JSON document."""
    nodes: list[Json] = []
    for member in now.snapshot.members:
        rate = ops_per_s(before, now, member)
        nodes.append(
            {
                **json_output.member(member),
                "ops_per_s": round(rate, 1) if rate is not None else None,
                "clients": info_number(member, "connected_clients"),
                "lag_bytes": None if member.is_primary else lag_bytes(now.snapshot, member),
            }
        )
    return {
        "time": time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(now.at_s))
        + f".{int(now.at_s % 1 * 1000):03}Z",
        "unreachable": now.silent or None,
        "condition": condition(now.snapshot, now.known),
        **json_output.cluster(now.snapshot),
        "nodes": nodes,
        "moving": [
            {
                "source": each.source_id,
                "target": each.target_id,
                "slots": json_output.ranges(each.slots),
                "keys_left": each.keys_left,
                "keys_moved": each.keys_moved,
            }
            for each in now.moving
        ],
        "migrations": [
            {
                "name": job.name,
                "slots": job.slots,
                "source": job.source_id,
                "target": job.target_id,
                "state": job.state,
                "remaining_bytes": job.remaining_bytes,
            }
            for job in now.migrations
        ],
        "events": [{"kind": each.kind, "text": each.text, "nodes": each.nodes} for each in happened],
    }
