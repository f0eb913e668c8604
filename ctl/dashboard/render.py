"""The documents sent to the page as server-sent events. The page shows names as text, never as markup.

`start` has the history that a newly opened page has missed. `look` is sent for each sample, `closer` after
each inspection, and `failovers` when a new failover is known. Wall-clock times are in seconds.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Any

from ctl.audit.plan import AuditedChange
from ctl.audit.render import document as audit_document
from ctl.core.plan.proxy import proxy_urls
from ctl.core.render import json_output
from ctl.core.render.json_output import Json
from ctl.core.render.program_name import REMEDY, for_this_cluster, option_for
from ctl.dashboard.plan.change_progress import ChangeProgress
from ctl.dashboard.plan.failovers import FailoverTimeline
from ctl.dashboard.plan.hot_spots import BusySlot, slow_log
from ctl.dashboard.plan.notation import NAME_BYTES, escape, prefix_pattern
from ctl.doctor.plan.checklist import diagnose
from ctl.doctor.plan.facts import Examination
from ctl.health.plan.check import PASSING, check, lasting
from ctl.health.plan.findings.finding import Finding
from ctl.health.plan.findings.stopped import NOT_RUNNING
from ctl.hot_keys.plan import CostlyKey
from ctl.hot_keys.render import key_document
from ctl.memory.plan import MemoryScan, ScannedKey
from ctl.memory.render import prefix_label, sample_document
from ctl.snapshot import ClusterSnapshot, Member
from ctl.text import json_text, one_line, quoted, without_urls
from ctl.watch.plan.events import ClusterEvent, Sample
from ctl.watch.plan.metrics import NodeMetrics
from ctl.watch.render import document

CHARTED = ("ops_per_s", "p50_us", "p99_us", "memory_bytes", "hit_percent", "evicted_per_s")

SLOT_LOAD = "cluster-slot-stats-enabled"
AUDIT_SHOWN = 100


def event(name: str, document: Json) -> bytes:
    """One event of a text/event-stream."""
    return f"event: {name}\ndata: {json_text(document)}\n\n".encode()


def start(
    allow_changes: bool,
    happened: Iterable[tuple[float, ClusterEvent]],
    history: Sequence[tuple[float, Mapping[str, NodeMetrics]]],
) -> dict[str, Json]:
    """Builds the first document for a new viewer.

    `history` is sent by node and figure, in columns of the same length as `at_s`.
    """
    nodes = dict.fromkeys(node_id for _, figures in history for node_id in figures)
    columns: dict[str, Json] = {
        node_id: {
            name: [_rounded(getattr(figures.get(node_id), name, None)) for _, figures in history]
            for name in CHARTED
        }
        for node_id in nodes
    }
    return {
        "selection": option_for("status"),
        "allow_changes": allow_changes,
        "events": [_happening(at_s, each) for at_s, each in happened],
        "at_s": [at_s for at_s, _ in history],
        "history": columns,
    }


def look(
    before: Sample | None,
    now: Sample,
    happened: Sequence[ClusterEvent],
    figures: Mapping[str, NodeMetrics],
    under_way: Sequence[ChangeProgress],
    trouble: str,
    findings: Sequence[Finding],
) -> dict[str, Json]:
    """The document of `ctl cluster watch --json`, extended. `trouble` is a problem with the journals."""
    return {
        **document(before, now, happened),
        "findings": [_finding(each) for each in findings],
        "in_sync": {member.node_id: _is_in_sync(now.snapshot, member) for member in now.snapshot.members},
        "at_s": now.at_s,
        "happened": [_happening(now.at_s, each) for each in happened],
        "figures": {
            node_id: {name: _rounded(getattr(each, name)) for name in NodeMetrics.__slots__}
            for node_id, each in figures.items()
        },
        "changes": [_under_way(each) for each in under_way],
        "lacks_info": _lacks_info(now.snapshot),
        "trouble": trouble or None,
    }


def poll_findings(now: Sample, *, can_start: bool) -> list[Finding]:
    """`can_start`: ctl has started the cluster's nodes."""
    if not now.silent:  # without INFO, voters and replication are unknown, so findings could be wrong
        return [] if _lacks_info(now.snapshot) else lasting(now.snapshot, now.known)
    action = "ctl cluster start" if can_start and NOT_RUNNING in now.silent else ""
    if "NOAUTH" in now.silent or "WRONGPASS" in now.silent:
        action = "The password has changed. Start the dashboard again with the new one."
    return [Finding("error", "unreachable", f"no node answers: {now.silent}", "", action=action)]


def plan(args: Sequence[str], document: Mapping[str, Any]) -> dict[str, Json]:
    """What a dry run printed, and the command that makes the same change."""
    verb, *rest = (quoted(without_urls(arg)) for arg in args)
    return {**printed(document), "command": " ".join([f"ctl cluster {verb}{option_for(verb)}", *rest])}


def printed(document: Mapping[str, Any]) -> dict[str, Json]:
    """What another ctl printed. Its environment selected the cluster, so the commands in it select none."""
    lists = {name: [*map(for_this_cluster, document.get(name, ()))] for name in ("risks", "notes")}
    return {**document, **lists, "hint": for_this_cluster(document.get("hint") or "")}


def connect(snapshot: ClusterSnapshot, *, tls: bool) -> dict[str, Json]:
    """The address for clients: a proxy port, or else a node that answers."""
    urls = proxy_urls(snapshot)
    node = f"{'rediss' if tls else 'redis'}://{min(view.address for view in snapshot.views)}"
    return {"url": urls[0] if urls else node, "proxy": bool(urls)}


def closer(
    examination: Examination,
    busiest: Sequence[BusySlot],
    costliest: Sequence[CostlyKey],
    audit: tuple[Sequence[AuditedChange], Mapping[str, str]],
    *,
    moving: bool,
    links: bool = False,
) -> dict[str, Json]:
    """The findings that only `check` and `doctor` can make, and where load and memory are. Those that a
    snapshot shows are left to `look`, so they are never out of date.

    While slots are `moving`, the transient findings that this causes are left out. Warnings that only
    `doctor` gives are `advice`: the cluster is healthy, but could be configured better.

    `links` adds where the key browser finds each key and prefix. That reveals long names in full.
    """

    def link(db: int | None, name: bytes) -> dict[str, Json]:
        return {"link": {"db": db or 0, "key": escape(name)}} if links and len(name) <= NAME_BYTES else {}

    found = {(each.code, each.text): each for each in check(examination.inspection)}
    checked = frozenset(found)
    found |= {(each.code, each.text): each for each in diagnose(examination)}
    polled = {(each.code, each.nodes) for each in check(examination.snapshot)}
    listed = [
        (finding, finding.severity == "warning" and name not in checked)
        for name, finding in found.items()
        if (finding.code, finding.nodes) not in polled and not (moving and finding.code in PASSING)
    ]
    inspection, primaries, scan = examination.inspection, examination.snapshot.primaries, examination.scan
    return {
        "findings": [{**_finding(finding), "advice": is_advice} for finding, is_advice in listed],
        "audit": audit_document(audit[0][-AUDIT_SHOWN:], audit[1]),
        "zones": {member.node_id: inspection.zone_of(member) for member in examination.snapshot.members},
        **sample_document(scan),
        "slot_load": next(filter(None, (examination.directive(m, SLOT_LOAD) for m in primaries)), None),
        "slots": [
            {
                "slot": each.slot,
                "node": each.node_id,
                "keys": each.keys,
                "cpu_percent": _rounded(each.cpu_percent),
            }
            for each in busiest
        ],
        "big_keys": [_key(member, key) | link(key.db, key.name) for member, key in scan.biggest()],
        "hot_keys": [_key(member, key) | link(key.db, key.name) for member, key in scan.hottest()],
        "prefixes": [
            {
                "prefix": prefix_label(prefix),
                "bytes": usage.size_bytes,
                **(_prefix_link(scan, prefix) if links and prefix else {}),
            }
            for prefix, usage in scan.prefixes.largest(scan.most)
        ],
        "slow_log": [
            {
                "address": member.name,
                "command": one_line(each.name),
                "took_us": each.took_us,
                "age_s": each.age_s,
            }
            for member, each in slow_log(examination)
        ],
        "costly_keys": [
            key_document(examination.snapshot, each) | link(each.db, each.name) for each in costliest
        ],
    }


def failovers(takeovers: Iterable[FailoverTimeline]) -> list[Json]:
    return [
        {
            "node": each.node,
            "at_s": each.began_at_s,
            "took_ms": round(each.took_ms),
            "phases": [
                {"name": phase.name, "ms": round(phase.at_ms), "node": phase.node, "text": phase.text}
                for phase in each.phases
            ],
        }
        for each in takeovers
    ]


def _lacks_info(snapshot: ClusterSnapshot) -> bool:
    return not all(view.info for view in snapshot.views)


def _is_in_sync(snapshot: ClusterSnapshot, member: Member) -> bool | None:
    """The primary knows best: a replica that is cut off has an old record. None without a record."""
    primary = snapshot.member(member.line.primary_id or member.node_id)
    if primary and primary.view and primary.view.in_sync_ids:
        return member.node_id in primary.view.in_sync_ids
    return member.view.is_in_sync if member.view else None


def _finding(found: Finding) -> dict[str, Json]:
    """Its commands select the cluster as the dashboard's command line does."""
    action = for_this_cluster(REMEDY + found.action).removeprefix(REMEDY)
    return json_output.finding(replace(found, action=action, explanation=for_this_cluster(found.explanation)))


def _happening(at_s: float, each: ClusterEvent) -> dict[str, Json]:
    return {"at_s": at_s, "kind": each.kind, "tone": each.tone, "text": each.text, "nodes": each.nodes}


def _under_way(each: ChangeProgress) -> dict[str, Json]:
    return {
        "journal": each.journal,
        "verb": each.change.verb,
        "title": each.change.title,
        "working": each.working,
        "rolling_back": each.rolling_back,
        "slots_done": each.slots_done,
        "slots": each.slots,
        "left_s": _rounded(each.left_s),
    }


def _key(member: Member, key: ScannedKey) -> dict[str, Json]:
    return {
        "key": key.text,
        "node": member.node_id,
        "slot": member.slot_of(key.db, key.name),
        "bytes": key.size_bytes,
        "frequency": key.frequency,
    }


def _prefix_link(scan: MemoryScan, prefix: bytes) -> dict[str, Json]:
    """Prefixes are counted across databases. The link leads to one that is known to have such a key."""
    known = (key.db for node in scan.nodes.values() for key in node.biggest if key.name.startswith(prefix))
    return {"link": {"db": min(known, default=0), "pattern": prefix_pattern(prefix)}}


def _rounded(value: float | None) -> float | None:
    """Three digits are as much as a chart can show."""
    return None if value is None else float(f"{value:.3g}") if abs(value) < 1000 else round(value)
