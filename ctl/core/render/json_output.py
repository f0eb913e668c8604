"""The --json forms. Keys are stable: one may be added, none changes its meaning."""

from collections.abc import Mapping, Sequence

from ctl.core.plan.proxy import proxy_urls
from ctl.core.render.formatting import health
from ctl.health.plan.findings.finding import Finding
from ctl.snapshot import ClusterSnapshot, Member
from ctl.text import json_text
from gossip.slots import SLOT_COUNT, SlotSet, database_slot

type Json = str | int | float | bool | Sequence[Json] | Mapping[str, Json] | None


def text(document: Json) -> str:
    return json_text(document, indent=2)


def member(node: Member) -> dict[str, Json]:
    view = node.view
    memory = view.info.get("used_memory", "") if view else ""
    pid = view.info.get("process_id", "") if view else ""
    return {
        "id": node.node_id,
        "address": str(node.address) if node.address else None,
        "bus_port": node.line.bus_port,
        "hostname": node.line.hostname or None,
        "role": "primary" if node.is_primary else "replica",
        "primary_id": node.line.primary_id,
        "slots": ranges(node.line.slots),
        "slot_count": len(node.line.slots),
        "migrating": {str(slot): to for slot, to in node.line.migrating.items()},
        "importing": {str(slot): origin for slot, origin in node.line.importing.items()},
        "config_epoch": node.line.config_epoch,
        "flags": sorted(node.line.flags - {"myself"}),
        "health": health(node),
        "reachable": node.reachable,
        "reason": node.reason or None,
        "failed_by": sorted(node.failed_by),
        "suspected_by": sorted(node.suspected_by),
        "link": node.link_state or None,
        "impairment": node.impairment or None,
        "replication_offset": node.replication_offset,
        "state": view.cluster_info.get("cluster_state") if view else None,
        "keys": view.key_count if view else None,
        "memory_bytes": int(memory) if memory.isdecimal() else None,
        "pid": int(pid) if pid.isdecimal() else None,
        "server": node.server or None,
    }


def cluster(snapshot: ClusterSnapshot) -> dict[str, Json]:
    return {
        "state": "ok" if all(view.state_ok for view in snapshot.views) else "fail",
        "slots_covered": SLOT_COUNT - len(snapshot.uncovered),
        "slots_uncovered": ranges(snapshot.uncovered),
        "last_backup": last_backup(snapshot),
        "archive_lag_s": snapshot.archive_lag_s,
        "current_epoch": max((view.current_epoch for view in snapshot.views), default=0),
        "proxy_urls": proxy_urls(snapshot),
        "mode": snapshot.mode,
        "one_shard": snapshot.is_one_shard,
        "unsharded_databases": [{"db": db, "slot": database_slot(db)} for db in snapshot.unsharded],
        "voters": voters(snapshot),
        "nodes": [member(node) for node in snapshot.members],
    }


def voters(snapshot: ClusterSnapshot) -> dict[str, Json]:
    now, *following = snapshot.electorates
    return {
        "named": bool(snapshot.named_voters),
        "version": snapshot.voter_set.version,
        "ids": sorted(now),
        "next_ids": sorted(following[0]) if following else None,
        "witness_ids": [each.node_id for each in snapshot.witnesses],
    }


def last_backup(snapshot: ClusterSnapshot) -> dict[str, Json] | None:
    last = snapshot.last_backup
    if last is None:
        return None
    return {
        "at_s": last.at_s,
        "age_s": round(last.age_s),
        "max_age_s": last.max_age_s or None,
        "too_old": last.too_old,
    }


def finding(found: Finding) -> dict[str, Json]:
    return {
        "severity": found.severity,
        "code": found.code,
        "text": found.text,
        "explanation": found.explanation,
        "action": found.action or None,
        "nodes": found.nodes,
        "slots": ranges(found.slots),
    }


def ranges(slots: SlotSet) -> list[Json]:
    """Inclusive ranges, `[[0, 5460]]`."""
    return [[first, last] for first, last in slots.ranges()]
