"""What is wrong with a primary, its replicas and their sentinels; and whether the servers are fit for
production.

Severities and findings are those of `ctl.health.plan.check`. Replication and the individual servers are
checked by the functions for clusters, whose suggested commands are reworded for standalone servers.
"""

import re
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from itertools import chain

from ctl.doctor.plan.checklist import CHECKLIST, SET_PASSWORD, full_coverage
from ctl.doctor.plan.facts import Examination
from ctl.health.plan.findings import clocks, disks, logins, replication, streams
from ctl.health.plan.findings.finding import SEVERITIES, Finding, count
from ctl.inspection import Inspection
from ctl.sentinel.snapshot import SentinelSnapshot, address_of
from ctl.snapshot import Address

type SentinelCheck = Callable[[SentinelSnapshot], Iterator[Finding]]

# The settings that affect a sentinel's decisions, named as in SENTINEL MASTER and SENTINEL SET.
SETTINGS = ("quorum", "down-after-milliseconds", "failover-timeout", "parallel-syncs")
SENTINELS_WANTED = 3
_SET = re.compile(r"ctl cluster set-config (.+)")
_FROM_STDIN = re.compile(r"--stdin (\S+)")
_CALL = re.compile(r"ctl cluster call (?:--node \S+ )?")


def check(snapshot: SentinelSnapshot, inspection: Inspection | None = None) -> list[Finding]:
    """All findings, most serious first. Those about logins need an `inspection` of the servers."""
    of_replication = _of_replication(snapshot, inspection or Inspection(snapshot.servers))
    return _sorted(chain(*(look(snapshot) for look in CHECKS), of_replication))


def diagnose(
    snapshot: SentinelSnapshot, examination: Examination, exposed: Sequence[Address]
) -> list[Finding]:
    """The production checklist: the servers' settings and load, and whether they would survive a failure."""
    looks = (look for look in CHECKLIST if look is not full_coverage)
    of_servers = (for_standalone(each) for look in looks for each in look(examination))
    return _sorted([*check(snapshot, examination.inspection), *of_servers, *map(_exposed, exposed)])


def _exposed(sentinel: Address) -> Finding:
    return Finding(
        "error",
        "open-sentinel",
        f"the sentinel {sentinel} accepts anybody who can reach the port",
        "It has no password, and protected mode is off: anybody can send clients to another server.",
        action="Put the same requirepass into the file of every sentinel, delete any `user default` line "
        "there, and restart them. Clients need that password too.",
    )


def _sorted(findings: Iterator[Finding] | Sequence[Finding]) -> list[Finding]:
    return sorted(findings, key=lambda finding: SEVERITIES.index(finding.severity))


def for_standalone(finding: Finding) -> Finding:
    """Replaces cluster commands in the finding's action with their equivalents for standalone servers."""
    action = finding.action
    if " or more shards" in action:
        action = (
            "More memory (CONFIG SET maxmemory SIZE), or a cluster, which spreads keys over many servers."
        )
    if action == SET_PASSWORD:
        action = (
            "CONFIG SET masterauth PASSWORD requirepass PASSWORD, on each server; then "
            "SENTINEL SET NAME auth-pass PASSWORD, on each sentinel"
        )
    action = _FROM_STDIN.sub(r"\1 PASSWORD", action)
    action = _SET.sub(r"CONFIG SET \1, on each server", action)
    action = _CALL.sub("redis-cli ", action).replace("ctl cluster logs", "ctl sentinel logs")
    return replace(finding, action=action)


def _of_replication(snapshot: SentinelSnapshot, inspection: Inspection) -> Iterator[Finding]:
    for look in (disks.failed_appends, disks.failed_saves, logins.refused_logins):
        yield from map(for_standalone, look(inspection))
    looks = (replication.replication_links, streams.stream_errors, replication.replica_lag, clocks.clock_skew)
    for found in chain.from_iterable(look(inspection) for look in looks):
        if found.code == "link-down" and not snapshot.primary.reachable:
            continue  # no replica can have a link to a primary that is down
        if found.code == "link-down":
            found = replace(found, action="Its log says why. After a password change it is often masterauth.")
        yield found
    for found in replication.kept_files(inspection):
        why = "It has since copied a primary that may lack some of those writes."
        action = "Start a spare server on that copy, and take what is missing. Then delete the copy."
        yield replace(found, explanation=why, action=action)


def primary_down(snapshot: SentinelSnapshot) -> Iterator[Finding]:
    primary = snapshot.primary
    if primary.reachable and not primary.failed_by:
        return
    able = [replica for replica in snapshot.replicas if replica.healthy]
    if primary.reachable:
        why = "It answers ctl, but not the sentinels."
        action = f"If its password has changed: SENTINEL SET {snapshot.name} auth-pass PASSWORD, sent to each"
    elif not able:
        why, action = "No replica is left.", f"Start {primary.name} again."
    elif snapshot.unsynced and snapshot.unsynced == snapshot.candidates:
        why = "No replica has synced with it, so their data may be of any age."
        action = f"Start {primary.name} again. If it is lost: ctl sentinel failover"
    elif not snapshot.can_agree:
        why, action = "Too few sentinels answer to agree on a replica.", "ctl sentinel failover"
    else:
        why = "Sentinels promote a replica as soon as a quorum agrees."
        action = "ctl sentinel check, in a few seconds"
    yield Finding(
        "error",
        "no-primary",
        f"the primary {primary.name} is down" + (f": {primary.reason}" if primary.reason else ""),
        f"Clients cannot write. {why}",
        (primary.node_id,),
        action,
    )


def replicas_down(snapshot: SentinelSnapshot) -> Iterator[Finding]:
    for replica in snapshot.replicas:
        if not replica.reachable:
            yield Finding(
                "warning",
                "unreachable",
                f"the replica {replica.name} does not answer: {replica.reason}",
                "It cannot take over.",
                (replica.node_id,),
                f"Start it, or make the sentinels forget it: ctl sentinel remove {replica.name}",
            )


def wrong_roles(snapshot: SentinelSnapshot) -> Iterator[Finding]:
    """Two primaries under one name, or a primary that is really a replica."""
    for member in snapshot.servers.members:
        if member.view is None:
            continue
        role, is_primary = member.view.info.get("role"), member is snapshot.primary
        if role == "master" and not is_primary:
            yield Finding(
                "error",
                "second-primary",
                f"{member.name} is a second primary, besides {snapshot.primary.name}",
                "Sentinels make it a replica within seconds. Writes that it accepts until then are lost.",
                (member.node_id,),
                f"If it persists: REPLICAOF {' '.join(snapshot.primary.name.rsplit(':', 1))}, sent to it",
            )
        elif role == "slave" and is_primary:
            yield Finding(
                "error",
                "no-primary",
                f"{member.name}, the primary according to the sentinels, is a replica",
                "Clients are sent there, and their writes are refused.",
                (member.node_id,),
                "ctl sentinel failover",
            )


def no_replica(snapshot: SentinelSnapshot) -> Iterator[Finding]:
    able = [replica for replica in snapshot.replicas if replica.healthy]
    if not able:
        of_writes = replication.unconfirmed_writes(Inspection(snapshot.servers))
        yield from (for_standalone(each) for each in of_writes if each.code == "writes-refused")
        yield Finding(
            "warning",
            "no-replica",
            f"{snapshot.primary.name} has no live replica",
            "If it fails, no replica can take over.",
            (snapshot.primary.node_id,),
            "ctl sentinel add",
        )
    elif not any(replica in snapshot.candidates or streams.stream_error(replica) for replica in able):
        yield Finding(
            "warning",
            "no-candidate",
            "replica-priority is 0 on every live replica",
            "Sentinels never promote these, so no replica can take over.",
            tuple(replica.node_id for replica in able),
            "On one of them: CONFIG SET replica-priority 100",
        )


def quorum(snapshot: SentinelSnapshot) -> Iterator[Finding]:
    blind = [view for view in snapshot.sentinels if view.quorum_problem and view.primary]
    if blind:
        yield Finding(
            "error",
            "no-quorum",
            f"too few sentinels for a quorum of {blind[0].primary['quorum']} are seen by "
            + _names([view.address for view in blind]),
            "If the primary fails, no replica is promoted.",
            action="Start the sentinels that do not answer, or lower the quorum: SENTINEL SET "
            f"{snapshot.name} quorum N, sent to each.",
        )
    wanted, have = snapshot.quorum, snapshot.sentinel_count
    if have < SENTINELS_WANTED:
        yield Finding(
            "warning",
            "few-sentinels",
            f"{'only one sentinel watches' if have == 1 else 'only two sentinels watch'} {snapshot.name}",
            "A majority has to agree on a leader. With fewer than three, the loss of one prevents that.",
            action="ctl sentinel add --sentinel",
        )
    elif wanted == 1:
        yield Finding(
            "info",
            "quorum-of-one",
            "a single sentinel that cannot reach the primary starts a failover",
            "A fault in its own network is enough.",
            action=f"SENTINEL SET {snapshot.name} quorum {have // 2 + 1}, sent to each",
        )


def sentinels_down(snapshot: SentinelSnapshot) -> Iterator[Finding]:
    for address, reason in sorted(snapshot.silent.items()):
        yield Finding(
            "warning",
            "sentinel-down",
            f"the sentinel {address} does not answer: {reason}",
            f"Sentinels left to detect a failure: {len(snapshot.sentinels)} of {snapshot.sentinel_count}.",
            action=f"Start it, or make the others forget it: ctl sentinel remove {address}",
        )


def strangers(snapshot: SentinelSnapshot) -> Iterator[Finding]:
    """Sentinels that do not know each other, the primary, or its replicas."""
    ids = {view.sentinel_id for view in snapshot.sentinels}
    replicas = {replica.address for replica in snapshot.replicas}
    for view in snapshot.sentinels:
        if not view.primary:
            yield Finding(
                "warning",
                "does-not-watch",
                f"the sentinel {view.address} does not watch {snapshot.name}",
                "The others count on its vote, and clients that ask it get no address.",
                action=f"ctl sentinel add {view.address} --sentinel",
            )
            continue
        if missing := ids - {view.sentinel_id} - {peer["runid"] for peer in view.peers}:
            yield Finding(
                "warning",
                "stranger",
                f"the sentinel {view.address} does not know {count(len(missing), 'other')}",
                "They meet through the primary's channel __sentinel__:hello, every two seconds.",
                action="If it persists, look for a password or an ACL that stops a sentinel from publishing.",
            )
        known = {address_of(each) for each in view.replicas}
        if unknown := [str(each) for each in replicas - known if each and each != address_of(view.primary)]:
            yield Finding(
                "warning",
                "unknown-replica",
                f"the sentinel {view.address} does not know the replica{'s' if len(unknown) > 1 else ''} "
                f"{', '.join(sorted(unknown))}",
                "It cannot promote an unknown replica. Sentinels ask the primary "
                "for its replicas every ten seconds.",
            )


def disagreement(snapshot: SentinelSnapshot) -> Iterator[Finding]:
    watching = [view for view in snapshot.sentinels if view.primary]
    for view in watching:
        if (other := address_of(view.primary)) != snapshot.primary.address:
            yield Finding(
                "error",
                "primary-disagreement",
                f"the sentinel {view.address} reports {other} as primary, others {snapshot.primary.name}",
                "Clients that ask it are sent to another server.",
                action="This settles within seconds. If it persists, the sentinel cannot reach the primary.",
            )
    for name in SETTINGS:
        reported = {str(view.address): view.primary.get(name, "") for view in watching}
        if len(set(reported.values())) > 1:
            listed = ", ".join(f"{value} at {address}" for address, value in reported.items())
            yield Finding(
                "warning",
                "settings-drift",
                f"sentinels differ in {name}: {listed}",
                "Each sentinel has its own settings. The one that leads a failover uses its own.",
                action=f"SENTINEL SET {snapshot.name} {name} VALUE, sent to each",
            )


def states(snapshot: SentinelSnapshot) -> Iterator[Finding]:
    for view in snapshot.sentinels:
        if view.in_tilt:
            yield Finding(
                "warning",
                "tilt",
                f"the sentinel {view.address} is in TILT mode",
                "Its clock jumped or it was blocked. It takes no decisions until its clock has been steady "
                "for a while.",
            )
    if leading := [view for view in snapshot.sentinels if view.fails_over]:
        yield Finding(
            "info",
            "failover-under-way",
            f"the sentinel {leading[0].address} leads a failover",
            f"Its state is {leading[0].primary.get('failover-state', 'starting')}.",
        )


def one_host(snapshot: SentinelSnapshot) -> Iterator[Finding]:
    servers = {member.host for member in snapshot.servers.members}
    sentinels = {view.address.host for view in snapshot.sentinels} | {each.host for each in snapshot.silent}
    if len(servers) == 1 and snapshot.replicas:
        yield Finding(
            "info",
            "one-host",
            f"all servers are on one host, {servers.pop()}",
            "Fine for trying things out. If the machine fails, the replicas fail with it.",
        )
    elif len(sentinels) < SENTINELS_WANTED <= snapshot.sentinel_count:
        yield Finding(
            "warning",
            "sentinels-share-hosts",
            f"the sentinels are on {count(len(sentinels), 'host')} only",
            "If one fails, most sentinels fail with it, and no replica is promoted.",
            action="Run them on three machines, for example the clients' machines.",
        )


def _names(addresses: Sequence[object]) -> str:
    return ", ".join(map(str, addresses))


CHECKS: tuple[SentinelCheck, ...] = (
    primary_down,
    wrong_roles,
    quorum,
    disagreement,
    replicas_down,
    no_replica,
    sentinels_down,
    strangers,
    states,
    one_host,
)
