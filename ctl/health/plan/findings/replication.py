"""Replication: whether every shard has a replica, and whether that replica is in sync."""

import re
import shlex
from collections.abc import Iterator

from ctl.health.plan.findings.disks import cannot_append
from ctl.health.plan.findings.finding import ADD_NODE, Finding, count, names
from ctl.health.plan.findings.streams import stream_error
from ctl.inspection import Inspection
from ctl.roles.plan.durable import confirmation
from ctl.roles.plan.modes import TO_DURABLE
from ctl.roles.plan.records import lacking_records, support_records
from ctl.roles.plan.voters import AUTO, best_voters
from ctl.snapshot import Member
from gossip.placement import VOTERS_MIN

LAG_LIMIT_S = 10
BACKLOG_SHARE = 0.5
_ONLY_IN_SYNC = "It is elected only if it has every confirmed write."


def replication_links(inspection: Inspection) -> Iterator[Finding]:
    for replica in inspection.snapshot.replicas:
        if replica.link_state == "down" and not stream_error(replica):
            yield Finding(
                "warning",
                "link-down",
                f"{replica.name} has no link to its primary{_since(replica)}",
                _ONLY_IN_SYNC
                if _has_record(replica)
                else "It is missing writes, which are lost if it is promoted.",
                (replica.node_id,),
                f"ctl cluster explain --node {replica.name}",
            )
        elif replica.link_state == "syncing":
            yield Finding(
                "info",
                "syncing",
                f"{replica.name} is receiving the data of its primary",
                "It cannot take over until that is done.",
                (replica.node_id,),
            )


def kept_files(inspection: Inspection) -> Iterator[Finding]:
    for member in inspection.snapshot.members:
        paths = member.view.info.get("kept_files", "") if member.view else ""
        for path in filter(None, re.split(",(?=/)", paths)):
            yield Finding(
                "warning",
                "kept-files",
                f"{member.name} keeps earlier data as {path}",
                "It has since copied a primary that may lack some of those writes. On that node's machine, "
                "the import brings back missing keys. For a key that exists, use --replace --match KEY "
                "instead of --skip-existing; that undoes its later writes. Then delete the copy, which ends "
                f"this warning: rm -r {shlex.quote(path)}",
                (member.node_id,),
                f"ctl cluster import {shlex.quote(path)} --skip-existing",
            )


def _has_record(member: Member) -> bool:
    return member.view is not None and member.view.record_state == "active"


def _since(replica: Member) -> str:
    down = replica.view.info.get("master_link_down_since_seconds", "") if replica.view else ""
    if down.startswith("-"):
        return " and never had one"
    return f" for {down} s" if down.isdecimal() and int(down) else ""


def replica_lag(inspection: Inspection) -> Iterator[Finding]:
    """Uses only the primary's INFO: its own offset against the offset that each replica has acknowledged."""
    for primary in inspection.snapshot.primaries:
        if primary.view is None:
            continue
        info = primary.view.info
        offset = int(info.get("master_repl_offset", "0"))
        backlog = int(info.get("repl_backlog_size", "0"))
        lines = [line for name, line in info.items() if name.startswith("slave") and name[5:].isdecimal()]
        links = [dict(pair.split("=", 1) for pair in line.split(",") if "=" in pair) for line in lines]
        members = {each.name for each in inspection.snapshot.replicas_of(primary.node_id)}
        known = [each for each in links if f"{each.get('ip')}:{each.get('port')}" in members]
        # The link of a dead replica outlasts its removal.
        for fields in known if len(known) == len(members) else links:
            if fields.get("state") != "online" or fields.get("port") == "0":  # a tool, such as the archiver
                continue
            behind, silent_s = offset - int(fields.get("offset", offset)), int(fields.get("lag", "0"))
            if (backlog and behind > backlog * BACKLOG_SHARE) or silent_s >= LAG_LIMIT_S:
                yield _lagging(inspection, primary, fields, behind, silent_s, backlog)


def _lagging(
    inspection: Inspection, primary: Member, fields: dict[str, str], behind: int, silent_s: int, backlog: int
) -> Finding:
    where = f"{fields.get('ip', '')}:{fields.get('port', '')}"
    replica = next((m for m in inspection.snapshot.replicas_of(primary.node_id) if m.name == where), None)
    risk = _ONLY_IN_SYNC if _has_record(primary) else "The missing writes are lost if it takes over now."
    return Finding(
        "warning",
        "replica-lag",
        f"{where} is {count(behind, 'byte')} behind its primary {primary.name}"
        f" and last acknowledged {silent_s} s ago",
        f"{risk} If its link breaks while it is behind by"
        f" more than the backlog ({backlog:,} bytes), it needs a full sync.",
        (replica.node_id,) if replica else (primary.node_id,),
        "Check its disk and network. A larger repl-backlog-size bridges longer gaps.",
    )


def unconfirmed_writes(inspection: Inspection) -> Iterator[Finding]:
    """Primaries whose replies to writes wait for replicas, but too few replicas acknowledge."""
    for primary in inspection.snapshot.primaries:
        state = confirmation(primary)
        if state == "refusing" and primary.line.slots:
            yield Finding(
                "error",
                "writes-refused",
                f"{primary.name} refuses writes because too few replicas acknowledge them",
                "A failover could lose such writes.",
                (primary.node_id,),
                _if_refusing(inspection, primary),
            )
        elif state == "degraded":
            yield Finding(
                "warning",
                "writes-unconfirmed",
                f"{primary.name} acknowledges writes that too few replicas have received",
                "min-replicas-policy is degrade: a failover may lose what is written now.",
                (primary.node_id,),
                f"ctl cluster explain --node {primary.name}",
            )


def _if_refusing(inspection: Inspection, primary: Member) -> str:
    """The remedy for a primary that refuses writes. It is not set-config, which needs every node."""
    shard = (primary, *inspection.snapshot.replicas_of(primary.node_id))
    if full := [member for member in shard if member.view and cannot_append(member.view.info)]:
        return f"Free disk space on {names(full)}, where the append-only file cannot be written."
    command = f"ctl cluster call --node {primary.name} CONFIG SET min-replicas-policy"
    if not _has_record(primary):
        return f"Bring back or add replicas; or accept that risk: {command} degrade"
    if primary.view and primary.view.is_in_sync and primary.view.minimum_copies > 1:
        return f"Bring back or add replicas; or let writes depend on its disk alone: {command} shrink"
    return f"ctl cluster explain --node {primary.name}"


def missing_records(inspection: Inspection) -> Iterator[Finding]:
    snapshot = inspection.snapshot
    lacking = lacking_records(snapshot)
    may_fail_over = snapshot.named_voters or (len(snapshot.members) >= VOTERS_MIN and snapshot.replicas)
    if not (lacking and (may_fail_over or any(map(confirmation, lacking)))):
        return
    if not support_records(snapshot.views):
        action = "Run Shoal on every node: ctl cluster upgrade"
    elif snapshot.named_voters:
        action = "The record appears once the primary has its AOF, and the replicas that a write needs."
    else:
        action = AUTO if best_voters(snapshot) else f"{ADD_NODE} --witness"
    yield Finding(
        "warning",
        "no-record",
        f"{count(len(lacking), 'durable shard', 'has')} no record of the nodes in sync: {names(lacking)}",
        "Without a record, a failover can lose acknowledged writes, as in a cache.",
        tuple(each.node_id for each in lacking),
        action,
    )


def caches_among_durable(inspection: Inspection) -> Iterator[Finding]:
    snapshot = inspection.snapshot
    if snapshot.mode == "partly durable" and not lacking_records(snapshot):
        caches = [each for each in snapshot.members if each.view and not each.view.is_durable]
        yield Finding(
            "warning",
            "cache-node",
            f"{count(len(caches), 'node', 'is')} not durable: {names(caches)}",
            "Acknowledged writes can be lost there. A conversion ends when every node has written its AOF.",
            tuple(each.node_id for each in caches),
            TO_DURABLE,
        )


def replicas_out_of_sync(inspection: Inspection) -> Iterator[Finding]:
    slow = {node for view in inspection.snapshot.views for node in view.slow_replica_ids}
    for replica in inspection.snapshot.replicas:
        if replica.link_state == "up" and replica.view and replica.view.is_in_sync is False:
            is_slow = replica.node_id in slow
            state = "slower than the other replicas, and so" if is_slow else "connected to its primary, but"
            yield Finding(
                "warning",
                "not-in-sync",
                f"{replica.name} is {state} not in sync",
                "It cannot take over. It rejoins once it acknowledges writes about as quickly as the others.",
                (replica.node_id,),
                "If this lasts, check its disk and network.",
            )


def replica_count(inspection: Inspection) -> Iterator[Finding]:
    snapshot = inspection.snapshot
    for primary in snapshot.primaries:
        if not primary.line.slots:
            if not primary.failed_by and primary.node_id not in snapshot.named_voters:
                yield Finding(
                    "info",
                    "empty-primary",
                    f"{primary.name} is a primary without slots",
                    "It serves no keys and has no vote.",
                    (primary.node_id,),
                    "ctl cluster rebalance --use-empty",
                )
        elif not any(replica.healthy for replica in snapshot.replicas_of(primary.node_id)):
            yield Finding(
                "warning",
                "no-replica",
                f"{primary.name} has no live replica",
                "If it fails, its slots are unavailable until it is back.",
                (primary.node_id,),
                f"{ADD_NODE} --replica-of {primary.name}",
            )


def barred_failovers(inspection: Inspection) -> Iterator[Finding]:
    def is_barred(primary: Member) -> bool:
        live = [replica for replica in inspection.snapshot.replicas_of(primary.node_id) if replica.healthy]
        return bool(live) and all("nofailover" in replica.line.flags for replica in live)

    if barred := list(filter(is_barred, inspection.snapshot.slot_owners)):
        yield Finding(
            "warning",
            "no-failover",
            f"no replica may take over from {names(barred)}",
            "With cluster-replica-no-failover, a failed primary's slots are unavailable until you act.",
            tuple(primary.node_id for primary in barred),
            "ctl cluster set-config cluster-replica-no-failover no",
        )
