"""Compares a running cluster with the production checklist: its configuration, and how it has performed.

`check` asks whether a cluster is intact; the doctor asks whether it is fit for production. So a default that
is right on a laptop is a finding here. The severities are those of `check`. An `error` means that data is
being lost or refused now, or that strangers can read it; a `warning` means that this is about to happen; an
`info` is something to decide. Most settings are the same on all nodes, so one finding names all affected
nodes.

This module checks configuration; `ctl.doctor.plan.load` checks behaviour under load.
Source: the pages of INFO and CONFIG GET, and the administration and security guides.
"""

from collections.abc import Callable, Iterator

from ctl.core.plan.engines import BUS_PROTECTION, is_supported_shoal
from ctl.core.plan.sizes import size
from ctl.doctor.plan import balance, load
from ctl.doctor.plan.facts import Examination, everywhere, ids, info, number
from ctl.health.plan.findings import backups, disks, logins, nodes, replication, streams
from ctl.health.plan.findings.finding import SEVERITIES, Check, Finding
from ctl.roles.plan.durable import CONFIRMED
from ctl.roles.plan.modes import DISK_FACTOR, TO_DURABLE, small_disks
from ctl.snapshot import Member, keys_by_database
from ctl.text import listed, span

__all__ = ["CHECKLIST", "diagnose"]

type ChecklistItem = Callable[[Examination], Iterator[Finding]]

SET_PASSWORD = "ctl cluster set-config --stdin requirepass"
UNLIMITED = ["0", "0", "0"]
LIMITED_CLASSES = {"slave": "replica", "replica": "replica", "pubsub": "pubsub"}
LOOPBACK = ("127.", "::1", "localhost")
EXPIRES_SOON_S = 14 * 86_400  # as in the alert ShoalCertificateExpires
ROTATE = "ctl cluster rotate-certificates"
CERTIFICATES = {
    "server": ("certificate", f"{ROTATE} --new-cert FILE --new-key FILE"),
    "client": (
        "client certificate",
        "ctl cluster set-config tls-client-cert-file FILE tls-client-key-file FILE",
    ),
    "ca": ("CA certificate", f"{ROTATE} --new-cacert FILE --new-cert FILE --new-key FILE"),
}
"""What each certificate of INFO tls is called, and how to renew it."""


def diagnose(examination: Examination) -> list[Finding]:
    """All findings, most serious first."""
    found = [finding for check in CHECKS for finding in check(examination.inspection)]
    found += [finding for look in CHECKLIST for finding in look(examination)]
    return sorted(found, key=lambda finding: SEVERITIES.index(finding.severity))


def memory_limit(examination: Examination) -> Iterator[Finding]:
    unlimited = examination.where(lambda member: number(member, "maxmemory") == 0)
    if unlimited:
        yield Finding(
            "warning",
            "no-maxmemory",
            f"maxmemory is 0 (no limit) on {everywhere(examination, unlimited)}",
            f"{_memory_end(unlimited)} the kernel kills the node, and later its replica too.",
            ids(unlimited),
            "For a Shoal node with 1 GB or more to itself: ctl cluster set-config maxmemory 80%, "
            "and keep client-output-buffer-limit for replicas below a tenth of the memory. "
            "A server that forks to save, like Redis or Valkey, needs a size that leaves up to half free.",
        )
    full_stop = examination.where(
        lambda member: bool(number(member, "maxmemory")) and info(member, "maxmemory_policy") == "noeviction"
    )
    if full_stop:
        yield Finding(
            "info",
            "noeviction",
            f"maxmemory-policy is noeviction on {everywhere(examination, full_stop)}",
            "At maxmemory writes are refused (OOM). That suits data that must be kept, not a cache.",
            ids(full_stop),
            "For a cache: ctl cluster set-config maxmemory-policy allkeys-lru",
        )


def evictable_databases(examination: Examination) -> Iterator[Finding]:
    """Keys outside database 0 are usually job queues."""
    exposed: dict[Member, set[int]] = {}
    protected: set[int] = set()
    for member in examination.answering():
        given = examination.directive(member, "maxmemory-protected-databases")
        evicts = number(member, "maxmemory") and info(member, "maxmemory_policy") != "noeviction"
        if member.view and evicts and given is not None:
            protected |= (own := set(map(int, given.split())))
            if others := set(keys_by_database(member.view.info)) - own - {0}:
                exposed[member] = others
    if databases := set[int]().union(*exposed.values()):
        yield Finding(
            "info" if protected else "warning",
            "evictable-databases",
            f"keys of database {', '.join(map(str, sorted(databases)))} can be evicted "
            f"on {everywhere(examination, list(exposed))}",
            "If these are job queues, a full cache deletes jobs and their locks.",
            ids(list(exposed)),
            "ctl cluster set-config maxmemory-protected-databases "
            f"'{' '.join(map(str, sorted(databases | protected)))}'",
        )


def _memory_end(members: list[Member]) -> str:
    """When the first of these nodes runs out of memory, as the start of a sentence."""
    limits = [limit for member in members if (limit := number(member, "container_memory_limit"))]
    return f"At its container's limit of {size(min(limits))}" if limits else "When memory runs out"


def persistence(examination: Examination) -> Iterator[Finding]:
    unsaved = examination.where(
        lambda member: (
            examination.directive(member, "save") == ""
            and examination.directive(member, "appendonly") == "no"
        )
    )
    if unsaved:
        yield Finding(
            "warning",
            "no-persistence",
            f"neither snapshots nor the append-only file are enabled on {everywhere(examination, unsaved)}",
            "A primary that restarts before a replica takes over comes back empty, and its replicas copy "
            "that.",
            ids(unsaved),
            "ctl cluster set-config appendonly yes",
        )


def durability(examination: Examination) -> Iterator[Finding]:
    """Checks replica-confirmed writes: set on all nodes, synced to disk, and with a spare replica."""
    wanted = {
        member.node_id: int(text)
        for member in examination.answering()
        if (text := examination.directive(member, CONFIRMED)) is not None
    }
    recorded = examination.where(lambda member: bool(member.view and member.view.wants_record))
    if not (recorded or any(wanted.values())):
        return
    # A node that is promoted adopts the minimum of its shard's record.
    without = examination.where(
        lambda member: wanted.get(member.node_id) == 0 and not (_minimum(member) or member in recorded)
    )
    if without:
        yield Finding(
            "warning",
            "partly-durable",
            f"the durable mode is on, but not on {everywhere(examination, without)}",
            "A primary among them acknowledges writes that no replica has.",
            ids(without),
            f"ctl cluster set-config {CONFIRMED} {most}" if (most := max(wanted.values())) else TO_DURABLE,
        )
    unsynced = examination.where(
        lambda member: (
            examination.directive(member, "appendonly") == "no"
            or examination.directive(member, "appendfsync") not in (None, "always")
            or examination.directive(member, "no-appendfsync-on-rewrite") == "yes"
        )
    )
    if unsynced:
        yield Finding(
            "warning",
            "unsynced-writes",
            f"replicas confirm writes that are not yet on the disks of {everywhere(examination, unsynced)}",
            "They are lost when all nodes of a shard lose power at once.",
            ids(unsynced),
            "ctl cluster set-config appendonly yes appendfsync always no-appendfsync-on-rewrite no",
        )
    snapshot = examination.snapshot
    bound = [
        primary
        for primary in snapshot.primaries
        if primary.line.slots
        and wanted.get(primary.node_id)
        and len(snapshot.replicas_of(primary.node_id))
        < (_minimum(primary) or wanted.get(primary.node_id, 0) + 1)
    ]
    if bound:
        yield Finding(
            "info",
            "no-spare-replica",
            f"writes to {everywhere(examination, bound)} must be confirmed by every replica",
            "If a node fails, its shard refuses writes, unless min-replicas-policy is shrink."
            if all(map(_minimum, bound))
            else "If a replica fails, writes are refused, unless min-replicas-policy is degrade.",
            ids(bound),
            "Add another replica to each: ctl cluster add-node HOST:PORT --replica-of NODE",
        )


def disk_space(examination: Examination) -> Iterator[Finding]:
    for disk in small_disks(examination.snapshot, DISK_FACTOR):
        if any(member.view and member.view.is_durable for member in disk.members):
            yield Finding(
                "warning",
                "small-disk",
                f"the disk of {everywhere(examination, disk.members)} has {size(disk.room_bytes)} for the "
                f"append-only files, which may need {size(DISK_FACTOR * disk.data_bytes)}",
                "While a disk is full, its nodes refuse writes.",
                ids(disk.members),
                "Enlarge it, or free some space.",
            )


def _minimum(member: Member) -> int:
    return member.view.minimum_copies if member.view else 0


def access(examination: Examination) -> Iterator[Finding]:
    """Checks who can connect, which depends on the default user, protected mode and bind together."""
    without = examination.where(lambda member: bool(examination.vitals_of(member).open_default_user))
    exposed = [member for member in without if _takes_strangers(examination, member)]
    inside = [member for member in without if member not in exposed]
    if exposed:
        yield Finding(
            "error",
            "open-to-network",
            f"{everywhere(examination, exposed)} accept{'s' if len(exposed) == 1 else ''} anybody "
            "who can reach the port",
            "The default user needs no password and protected mode is off: anybody can read, change and"
            " delete all keys, and change the configuration.",
            ids(exposed),
            SET_PASSWORD,
        )
    if inside:
        yield Finding(
            "warning",
            "no-password",
            f"on {everywhere(examination, inside)} the default user needs no password",
            "Protected mode or bind keeps other machines out, but every local process can connect.",
            ids(inside),
            SET_PASSWORD,
        )
    unprotected = examination.where(
        lambda member: (
            examination.vitals_of(member).open_default_user is False and _takes_strangers(examination, member)
        )
    )
    if unprotected:
        yield Finding(
            "info",
            "protected-mode-off",
            "protected-mode is off, and bind is not limited to loopback, on "
            f"{everywhere(examination, unprotected)}",
            "Only the password keeps strangers out.",
            ids(unprotected),
            "ctl cluster set-config protected-mode yes, and bind to the addresses that clients use",
        )


def bus_protection(examination: Examination) -> Iterator[Finding]:
    """Checks that a password protects the bus too. With tls-cluster, certificates do."""
    others = [member.name for member in examination.answering() if not is_supported_shoal(member.server)]
    upgrade = f"Upgrade or remove {listed(others)}" if others else "Start or remove the nodes that are down"
    for bus, why, action in (
        ("off", f"{BUS_PROTECTION} is no", f"ctl cluster set-config {BUS_PROTECTION} yes"),
        ("pending", "a member has yet to prove that it has the cluster's key", upgrade),
    ):
        exposed = [
            member
            for member in examination.answering()
            if (shared := examination.inspection.facts_of(member).shared) and shared.bus == bus
            if examination.directive(member, "tls-cluster") != "yes"
        ]
        if exposed:
            is_needed = bus == "off" and bool(others)
            yield Finding(
                "info" if is_needed else "warning",
                "unprotected-bus",
                f"no password protects the bus of {everywhere(examination, exposed)}: {why}",
                "Whoever reaches the bus port can pose as a member, read published messages, and take slots.",
                ids(exposed),
                f"{upgrade}, then: {action}" if is_needed else action,
            )


def certificates(examination: Examination) -> Iterator[Finding]:
    for kind, (name, renewal) in CERTIFICATES.items():
        expiring: dict[Member, int] = {}
        for member in examination.answering():
            tls = examination.vitals_of(member).tls
            left_s = int(tls.get(f"tls_{kind}_cert_expires_in_seconds", 0))
            if tls.get(f"tls_{kind}_cert_serial", "none") != "none" and left_s < EXPIRES_SOON_S:
                expiring[member] = left_s
        if expiring:
            first_s = min(expiring.values())
            yield Finding(
                "warning" if first_s > 0 else "error",
                "certificate-expiry",
                f"the {name} of {everywhere(examination, list(expiring))} "
                + (f"expires in {span(first_s)}" if first_s > 0 else "has expired"),
                "With an expired certificate, new TLS connections fail, also between nodes.",
                ids(list(expiring)),
                renewal,
            )


def _takes_strangers(examination: Examination, member: Member) -> bool:
    return examination.directive(member, "protected-mode") == "no" and not _loopback_only(
        examination.directive(member, "bind")
    )


def _loopback_only(bind: str | None) -> bool:
    """Whether a node listens on loopback only.

    Also True if `bind` is unknown, so that nothing is reported. An empty `bind` means all addresses.
    """
    return bind is None or (
        bool(bind.split()) and all(each.lstrip("-").startswith(LOOPBACK) for each in bind.split())
    )


def output_limits(examination: Examination) -> Iterator[Finding]:
    """Normal clients are slowed down by their own unread replies, so they need no limit."""
    endless: dict[str, list[Member]] = {}
    for member in examination.answering():
        parts = (examination.directive(member, "client-output-buffer-limit") or "").split()
        for start in range(0, len(parts) - 3, 4):
            if parts[start] in LIMITED_CLASSES and parts[start + 1 : start + 4] == UNLIMITED:
                endless.setdefault(LIMITED_CLASSES[parts[start]], []).append(member)
    for kind, members in endless.items():
        yield Finding(
            "warning",
            "unlimited-output",
            f"the output buffer of {kind} clients has no limit on {everywhere(examination, members)}",
            "A client that reads too slowly can fill the node's memory.",
            ids(members),
            f"ctl cluster set-config client-output-buffer-limit '{kind} 256mb 64mb 60'",
        )


def full_coverage(examination: Examination) -> Iterator[Finding]:
    strict = examination.where(
        lambda member: examination.directive(member, "cluster-require-full-coverage") == "yes"
    )
    if strict:
        yield Finding(
            "info",
            "full-coverage",
            f"cluster-require-full-coverage is yes on {everywhere(examination, strict)}",
            "If one shard has no primary for the node timeout, the whole cluster refuses commands.",
            ids(strict),
            "To keep the other shards in service: ctl cluster set-config cluster-require-full-coverage no",
        )


def without_effect(examination: Examination) -> Iterator[Finding]:
    """Shoal reports the directives that it accepts but ignores, if they are not at their default."""
    where: dict[str, list[Member]] = {}
    for member in examination.answering():
        if names := info(member, "directives_without_effect"):
            where.setdefault(names, []).append(member)
    for names, members in where.items():
        yield Finding(
            "warning",
            "without-effect",
            f"set, but without effect on {everywhere(examination, members)}: {names.replace(',', ', ')}",
            "Shoal accepts these directives so that it can start from a Redis or Valkey configuration file.",
            ids(members),
            "The log gives the reason for each: ctl cluster logs. Remove them from the configuration.",
        )


def versions(examination: Examination) -> Iterator[Finding]:
    kinds: dict[str, list[Member]] = {}
    for member in examination.answering():
        name = info(member, "server_name") or "redis"
        version = info(member, f"{name}_version")
        if version:
            kinds.setdefault(f"{name} {version}", []).append(member)
    if len(kinds) > 1:
        most = max(kinds.values(), key=len)
        odd = [member for members in kinds.values() if members is not most for member in members]
        yield Finding(
            "warning",
            "version-mix",
            "nodes run " + "; ".join(f"{kind}: {len(members)}" for kind, members in kinds.items()),
            "An older server may be unable to load a newer one's snapshot, and then cannot be its replica.",
            ids(odd),
            "Bring all to one version: ctl cluster upgrade",
        )


CHECKS: tuple[Check, ...] = (
    nodes.failed_nodes,
    disks.failed_appends,
    disks.failed_saves,
    replication.replication_links,
    logins.refused_logins,
    streams.stream_errors,
    replication.replica_lag,
    replication.unconfirmed_writes,
    replication.replica_count,
    replication.barred_failovers,
    backups.old_backup,
    backups.archive_behind,
    backups.no_backup,
)
CHECKLIST: tuple[ChecklistItem, ...] = (
    access,
    bus_protection,
    certificates,
    persistence,
    durability,
    disk_space,
    memory_limit,
    evictable_databases,
    *load.CHECKLIST,
    balance.uneven_load,
    balance.uneven_memory,
    output_limits,
    without_effect,
    versions,
    full_coverage,
)
