"""A primary, its replicas and their sentinels as tables and as JSON."""

import shlex
from collections.abc import Sequence
from pathlib import Path

from rich.console import Console
from rich.text import Text

from ctl.core.render import json_output
from ctl.core.render.cluster import CONDITION_STYLES, STYLES, print_fitting
from ctl.core.render.console import say, stdout
from ctl.core.render.formatting import health, memory, plural, state_of
from ctl.health.plan.check import Condition, worst
from ctl.sentinel.plan.check import check
from ctl.sentinel.snapshot import SentinelSnapshot, SentinelView, address_of
from ctl.snapshot import Member

# Fields that apply to a cluster member but not to a standalone server.
OF_CLUSTERS = frozenset(
    (
        "id", "bus_port", "hostname", "primary_id", "slots", "slot_count", "migrating", "importing",
        "config_epoch", "flags", "failed_by", "suspected_by", "state",
    )
)  # fmt: skip


def is_well(snapshot: SentinelSnapshot) -> bool:
    """Whether clients are served now, and still would be after a failure of the primary."""
    return snapshot.primary.healthy and not any(view.quorum_problem for view in snapshot.sentinels)


def condition(snapshot: SentinelSnapshot) -> Condition:
    """The condition according to the most serious finding, as for a cluster."""
    return worst(check(snapshot)) if is_well(snapshot) else "fail"


def summary(snapshot: SentinelSnapshot) -> Text:
    """Builds the headline: `mymaster ok · 1 primary, 2 replicas · 3 sentinels, quorum 2 · epoch 0`."""
    label = condition(snapshot)
    line = Text(f"{snapshot.name} ").append(label, style=f"bold {CONDITION_STYLES[label]}")
    sentinels = f"{plural(snapshot.sentinel_count, 'sentinel')}, quorum {snapshot.quorum}"
    if snapshot.silent:
        sentinels += f", {len(snapshot.silent)} not answering"
    epoch = max(view.config_epoch for view in snapshot.sentinels)
    parts = [f"1 primary, {plural(len(snapshot.replicas), 'replica')}", sentinels, f"epoch {epoch}"]
    return line.append("".join(f" · {part}" for part in parts))


def print_status(console: Console, snapshot: SentinelSnapshot) -> None:
    """A line for each server, the primary first, and one for each sentinel."""
    console.print(summary(snapshot))
    columns = ("Node", "Role", "Replica of", "State", "Keys", "Memory")
    rows = [_server_row(snapshot, member) for member in (snapshot.primary, *snapshot.replicas)]
    rows += [_sentinel_row(Text(str(view.address)), state) for view, state in _states(snapshot)]
    rows += [
        _sentinel_row(Text(str(address)), Text(f"unreachable: {reason}", style="red"))
        for address, reason in sorted(snapshot.silent.items())
    ]
    print_fitting(console, columns, rows, droppable=("Memory", "Keys"))


def _server_row(snapshot: SentinelSnapshot, member: Member) -> list[Text]:
    view = member.view
    is_primary = member is snapshot.primary
    label = health(member)
    style = "yellow" if label == "ok" and member.link_state in ("down", "syncing") else STYLES[label]
    return [
        Text(member.name),
        Text("primary" if is_primary else "replica", style="bold" if is_primary else ""),
        Text(member.line.primary_id or ""),
        Text(state_of(member), style=style),
        Text(f"{view.key_count:,}" if view else ""),
        Text(memory(int(view.info.get("used_memory", "0"))) if view else ""),
    ]


def _sentinel_row(name: Text, state: Text) -> list[Text]:
    return [name, Text("sentinel"), Text(), state, Text(), Text()]


def _states(snapshot: SentinelSnapshot) -> list[tuple[SentinelView, Text]]:
    return [(view, _state(snapshot, view)) for view in snapshot.sentinels]


def _state(snapshot: SentinelSnapshot, view: SentinelView) -> Text:
    if not view.primary:
        return Text(f"does not watch {snapshot.name}", style="red")
    if address_of(view.primary) != snapshot.primary.address:
        return Text(f"reports {address_of(view.primary)} as primary", style="red")
    if view.quorum_problem:
        return Text("sees no quorum", style="red")
    if view.in_tilt:
        return Text("tilt", style="yellow")
    return Text("failing over", style="yellow") if view.fails_over else Text("ok", style="green")


def document(snapshot: SentinelSnapshot) -> dict[str, json_output.Json]:
    """The --json form."""
    return {
        "state": "ok" if is_well(snapshot) else "fail",
        "condition": condition(snapshot),
        "name": snapshot.name,
        "primary": snapshot.primary.name,
        "quorum": snapshot.quorum,
        "servers": [_server(snapshot, each) for each in (snapshot.primary, *snapshot.replicas)],
        "sentinels": [
            *(_sentinel(view, str(state)) for view, state in _states(snapshot)),
            *(
                {"address": str(address), "id": None, "state": "unreachable", "reason": reason}
                for address, reason in sorted(snapshot.silent.items())
            ),
        ],
    }


def _server(snapshot: SentinelSnapshot, member: Member) -> dict[str, json_output.Json]:
    fields = {name: value for name, value in json_output.member(member).items() if name not in OF_CLUSTERS}
    is_primary = member is snapshot.primary
    return fields | {"role": "primary" if is_primary else "replica", "replica_of": member.line.primary_id}


def _sentinel(view: SentinelView, state: str) -> dict[str, json_output.Json]:
    info = view.info
    name = info.get("server_name", "redis")
    return {
        "address": str(view.address),
        "id": view.sentinel_id,
        "state": state,
        "reason": view.quorum_problem or None,
        "primary": str(address_of(view.primary)) if view.primary else None,
        "config_epoch": view.config_epoch if view.primary else None,
        "quorum": int(view.primary["quorum"]) if view.primary else None,
        "down_after_ms": int(view.primary["down-after-milliseconds"]) if view.primary else None,
        "known_replicas": len(view.replicas),
        "known_sentinels": len(view.peers) + 1,
        "tilt": view.in_tilt,
        "server": f"{name} {info.get(f'{name}_version', '')}".strip(),
    }


def show(snapshot: SentinelSnapshot, *, as_json: bool, **more: json_output.Json) -> None:
    if as_json:
        say(json_output.text({**document(snapshot), **more}))
    else:
        print_status(stdout(), snapshot)


def show_created(
    snapshot: SentinelSnapshot,
    directory: Path,
    notes: Sequence[str],
    *,
    has_tls: bool,
    has_password: bool,
    named: bool,
    as_json: bool,
) -> None:
    """Shows new servers and sentinels, and how to use them.

    `named`: --dir was given, and later verbs need it too.
    """
    show(snapshot, as_json=as_json, directory=str(directory), notes=notes)
    if as_json:
        return
    sentinel = snapshot.sentinels[0].address
    given = {"password": "…"} if has_password else {}
    if has_tls:
        given |= {"ssl": "True", "ssl_ca_certs": "…"}
    secret = ""
    if given:
        same = ", ".join(f'"{name}": {value}' for name, value in given.items())
        secret = (
            f", sentinel_kwargs={{{same}}}, {', '.join(f'{name}={value}' for name, value in given.items())}"
        )
    client = f'redis.Sentinel([("{sentinel.host}", {sentinel.port})]{secret})'
    where = f" --dir {shlex.quote(str(directory))}" if named else ""
    stdout().print(
        f"\nFiles and logs: {directory}\n"
        f"Connect:        ctl shell --sentinel{where}\n"
        f'From Python:    {client}.master_for("{snapshot.name}")\n'
        f"Try a failure:  ctl drill kill --sentinel{where}\n"
        f"Remove:         ctl sentinel destroy{where}",
        soft_wrap=True,
    )
