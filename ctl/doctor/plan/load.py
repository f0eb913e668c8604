"""Findings about load: memory, clients, forks, the backlog, slow and large commands, big and hot keys.

INFO's counters run since the node started (or CONFIG RESETSTAT). One above zero shows that something has
happened, not that it still does, and the texts say so. Keys are sampled, so some may be missed.
"""

from collections import Counter
from collections.abc import Iterator
from typing import Literal

from ctl.core.plan.sizes import MIB, size
from ctl.doctor.plan.facts import (
    Examination,
    LargeCommand,
    SlowCommand,
    everywhere,
    ids,
    info,
    number,
    per_node,
)
from ctl.health.plan.findings.finding import Finding, count
from ctl.memory.plan import BIG_KEY_BYTES, HOT_FREQUENCY
from ctl.snapshot import Member

MEMORY_SHARE = 0.8
MEMORY_SHARE_GRAVE = 0.95
CLIENTS_SHARE = 0.8
FRAGMENTATION_RATIO = 1.5
SWAPPED_RATIO = 0.9
FRAGMENTATION_FLOOR_BYTES = 100 * MIB
FORK_US = 1_000_000
FORK_NOTABLE_US = 100_000
BACKLOG_S = 60
RECENT_S = 3600
SLOW_US = 100_000
ADMINISTRATIVE = frozenset({"ACL", "CLUSTER", "CONFIG", "MIGRATE", "PSYNC", "REPLCONF", "RESTORE-ASKING"})
"""What ctl and the nodes send to change a cluster. These write files or move keys, so they are often slow."""
HUGE_KEY_BYTES = 10 * MIB
LISTED_KEYS = 5
SERIAL_SHARE = 0.1
OBSERVED_MIN_US = 10_000_000  # a node that has just started has mostly been loading
OF_COMMAND = "exclusive_cmd_"
SERIAL = {
    "exclusive_usec_command": ("commands that stop all workers ({})", "Send fewer of them, or add shards."),
    "exclusive_usec_eviction": ("eviction", "Raise maxmemory, or add shards."),
    "exclusive_usec_replication": ("its primary's stream", "Add shards."),
    "exclusive_usec_slow_replica": (
        "writes that were slowed down for a replica",
        "Check the replica's CPU and network, or add shards.",
    ),
    "exclusive_usec_mode": (
        "loading, pauses, MONITOR, migrations, transactions across shards or a module that watches changes",
        "Look for a client in MONITOR: ctl cluster call CLIENT LIST",
    ),
    "exclusive_usec_snapshot": ("writes that waited for a snapshot", "Save less often, or add shards."),
    "exclusive_usec_script": (
        "new scripts, or scripts that call commands on the whole node",
        "Pass values as arguments, not in a script's text.",
    ),
    "exclusive_usec_background": ("expiry, defragmentation and the cluster bus", "Add shards."),
    "one_at_a_time_script_usec": (
        "functions, or scripts that may touch keys that they do not declare",
        "Name each key as KEYS[…] where the script calls a command, or add shards.",
    ),
}
"""By field of INFO threads: what it counts, and what to do."""
SINCE = "since start-up or CONFIG RESETSTAT"


def internal_errors(examination: Examination) -> Iterator[Finding]:
    affected = examination.where(lambda member: bool(number(member, "internal_errors")))
    if affected:
        yield Finding(
            "warning",
            "internal-errors",
            f"clients were disconnected after internal errors on {everywhere(examination, affected)}",
            f"These are bugs in the server, counted {SINCE}. The data is not affected.",
            ids(affected),
            'Search the log for "Internal error", and report the traceback.',
        )


def memory_use(examination: Examination) -> Iterator[Finding]:
    """A cache that may evict any key is meant to be full; any other full node refuses writes."""
    shares: dict[str, dict[Member, float]] = {}
    for member in examination.answering():
        used = (number(member, "used_memory") or 0) - (number(member, "mem_not_counted_for_evict") or 0)
        limit = number(member, "maxmemory")
        if not limit or used <= limit * MEMORY_SHARE:
            continue
        cache = (info(member, "maxmemory_policy") or "").startswith("allkeys")
        grave = used >= limit * MEMORY_SHARE_GRAVE
        severity = "info" if cache else "error" if grave else "warning"
        shares.setdefault(severity, {})[member] = used / limit
    for severity, members in shares.items():
        yield Finding(
            _severity(severity),
            "memory-high",
            f"more than {MEMORY_SHARE:.0%} of maxmemory is used on "
            + per_node({member: f"{share:.0%}" for member, share in members.items()}),
            "It evicts keys to make room for new ones, as a cache does."
            if severity == "info"
            else "At maxmemory writes are refused if nothing can be evicted.",
            ids(list(members)),
            "More memory (ctl cluster set-config maxmemory SIZE) or more shards (ctl cluster add-node, "
            "ctl cluster rebalance --use-empty --by memory)",
        )


def _severity(name: str) -> Literal["error", "warning", "info"]:
    return "error" if name == "error" else "warning" if name == "warning" else "info"


def fragmentation(examination: Examination) -> Iterator[Finding]:
    """Skips small processes, where the program itself is most of the memory."""
    wasted: dict[Member, str] = {}
    swapped: dict[Member, str] = {}
    for member in examination.answering():
        ratio, used = number(member, "mem_fragmentation_ratio"), number(member, "used_memory")
        if ratio is None or used is None:
            continue
        if ratio > FRAGMENTATION_RATIO and used * (ratio - 1) > FRAGMENTATION_FLOOR_BYTES:
            wasted[member] = f"{ratio:.2f}, {size(used * (ratio - 1))} of overhead"
        elif 0 < ratio < SWAPPED_RATIO and used > FRAGMENTATION_FLOOR_BYTES:
            swapped[member] = f"{ratio:.2f}"
    if wasted:
        yield Finding(
            "warning",
            "fragmentation",
            f"the process uses much more memory than its data on {per_node(wasted)}",
            "The kernel counts the whole process, so it may kill the node below maxmemory.",
            ids(list(wasted)),
            "ctl cluster call MEMORY PURGE; activedefrag yes if supported; else fail over and restart",
        )
    if swapped:
        yield Finding(
            "warning",
            "swapped",
            f"part of the data is swapped out on {per_node(swapped)}",
            "Commands that touch it wait for the disk.",
            ids(list(swapped)),
            "Give the machine more memory, or the node a smaller maxmemory.",
        )


def evictions(examination: Examination) -> Iterator[Finding]:
    for cache in (False, True):
        evicting = _counted(
            [
                member
                for member in examination.answering()
                if (info(member, "maxmemory_policy") or "").startswith("allkeys") is cache
            ],
            "evicted_keys",
        )
        if evicting:
            yield Finding(
                "info" if cache else "warning",
                "evictions",
                f"keys were evicted ({SINCE}) on {per_node(evicting)}",
                "That is normal for a cache. Compare keyspace_misses to see whether it is too small."
                if cache
                else "Keys with a TTL are evicted early. When none are left, writes are refused.",
                ids(list(evicting)),
                "If those keys were needed: more memory or more shards.",
            )


def connections(examination: Examination) -> Iterator[Finding]:
    rejected = _counted(list(examination.answering()), "rejected_connections")
    if rejected:
        yield Finding(
            "warning",
            "rejected-connections",
            f"connections were rejected ({SINCE}) on {per_node(rejected)}",
            "maxclients was reached. Clients that cannot connect often retry and make it worse.",
            ids(list(rejected)),
            "Limit the clients' connection pools, then: ctl cluster set-config maxclients NUMBER",
        )
    near: dict[Member, str] = {}
    for member in examination.answering():
        clients, limit = number(member, "connected_clients"), number(member, "maxclients")
        if clients is not None and limit and clients > limit * CLIENTS_SHARE:
            near[member] = f"{clients:.0f} of {limit:.0f}"
    if near:
        yield Finding(
            "warning",
            "clients-near-limit",
            f"the number of clients is close to maxclients on {per_node(near)}",
            "At maxclients, new connections are rejected.",
            ids(list(near)),
            "Limit the clients' connection pools, then: ctl cluster set-config maxclients NUMBER",
        )


def _counted(members: list[Member], field_name: str) -> dict[Member, str]:
    """The nodes whose counter is not zero."""
    return {member: f"{found:,.0f}" for member in members if (found := number(member, field_name))}


def forks(examination: Examination) -> Iterator[Finding]:
    took = {member: number(member, "latest_fork_usec") or 0 for member in examination.answering()}
    for severity, least, limit in (("warning", FORK_US, None), ("info", FORK_NOTABLE_US, FORK_US)):
        slow = {
            m: f"{us / 1000:.0f} ms" for m, us in took.items() if us >= least and (not limit or us < limit)
        }
        if slow:
            yield Finding(
                _severity(severity),
                "slow-fork",
                f"the last fork was slow on {per_node(slow)}",
                "No command runs during a fork. Redis and Valkey fork for every snapshot, rewrite and full "
                "synchronisation; the current Shoal forks only for SCRIPT DEBUG.",
                ids(list(slow)),
                "Turn off transparent huge pages, use more and smaller shards, save on replicas only.",
            )


def backlog(examination: Examination) -> Iterator[Finding]:
    short: dict[Member, str] = {}
    for primary in examination.snapshot.primaries:
        rate = examination.vitals_of(primary).written_bytes_per_s
        backlog_bytes = number(primary, "repl_backlog_size")
        if rate and backlog_bytes and backlog_bytes / rate < BACKLOG_S:
            short[primary] = f"{size(backlog_bytes)} at {size(rate)}/s: {backlog_bytes / rate:.0f} s"
    if short:
        yield Finding(
            "warning",
            "small-backlog",
            f"at the current rate the backlog holds less than {BACKLOG_S} s of writes on {per_node(short)}",
            "A replica that loses its link for longer needs a full synchronisation.",
            ids(list(short)),
            "ctl cluster set-config repl-backlog-size SIZE",
        )


def _is_reported(command: SlowCommand | LargeCommand) -> bool:
    return command.age_s <= RECENT_S and command.name not in ADMINISTRATIVE


def slow_commands(examination: Examination) -> Iterator[Finding]:
    """Applications' slow commands of the last hour: one finding per node, since each has its own slow log."""
    for member in examination.answering():
        recent = [*filter(_is_reported, examination.vitals_of(member).slow or ())]
        if not recent:
            continue
        worst = max(recent, key=lambda each: each.took_us)
        often = ", ".join(name for name, _ in Counter(each.name for each in recent).most_common(3))
        yield Finding(
            "warning" if worst.took_us >= SLOW_US else "info",
            "slow-commands",
            f"{member.name} logged {count(len(recent), 'slow command')} in the last hour ({often}); the"
            f" slowest, {worst.name}, took {worst.took_us / 1000:.0f} ms",
            "The other clients of the thread that ran it waited.",
            (member.node_id,),
            f"ctl cluster call --node {member.name} SLOWLOG GET 10",
        )


def large_commands(examination: Examination) -> Iterator[Finding]:
    """Applications' large commands of the last hour, on nodes that log them."""
    for member in examination.answering():
        recent = [*filter(_is_reported, examination.vitals_of(member).large)]
        if not recent:
            continue
        worst = max(recent, key=lambda each: each.size_bytes)
        often = ", ".join(name for name, _ in Counter(each.name for each in recent).most_common(3))
        kind = "large-reply" if worst.is_reply else "large-request"
        yield Finding(
            "info",
            "large-commands",
            f"{member.name} logged {count(len(recent), 'command')} with a large request or reply in the last"
            f" hour ({often}); the largest was {'a reply to' if worst.is_reply else 'a'} {worst.name} of"
            f" {size(worst.size_bytes)}",
            "All of it is in the node's memory at once, and that client gets no other reply meanwhile.",
            (member.node_id,),
            f"ctl cluster call --node {member.name} COMMANDLOG GET 10 {kind}",
        )


def big_keys(examination: Examination) -> Iterator[Finding]:
    for node in examination.scan.nodes.values():
        if not node.big_count:
            continue
        member = node.member
        big = [(key, taken) for key in node.biggest if (taken := key.size_bytes or 0) >= BIG_KEY_BYTES]
        listed = ", ".join(f"{key.text} ({size(taken)})" for key, taken in big[:LISTED_KEYS])
        yield Finding(
            "warning" if any(taken >= HUGE_KEY_BYTES for _, taken in big) else "info",
            "big-keys",
            f"{node.big_count:,} of {count(node.keys, 'sampled key')} on {member.name}"
            f" {'takes' if node.big_count == 1 else 'take'} 1 MiB or more: {listed}",
            "Reading, deleting or moving a big key blocks the node, and a slot cannot be split.",
            (member.node_id,),
            "Spread the value over several keys; delete with UNLINK.",
        )


def hot_keys(examination: Examination) -> Iterator[Finding]:
    for node in examination.scan.nodes.values():
        if node.hot_count:
            member = node.member
            hot = [key for key in node.hottest if (key.frequency or 0) >= HOT_FREQUENCY]
            listed = ", ".join(f"{key.text} ({key.frequency})" for key in hot[:LISTED_KEYS])
            yield Finding(
                "info",
                "hot-keys",
                f"{node.hot_count:,} of {count(node.frequency_count, 'sampled key')} on {member.name}"
                f" {'is' if node.hot_count == 1 else 'are'} hot (LFU counter, out of 255): {listed}",
                "A key is served by one shard, so more shards do not help.",
                (member.node_id,),
                "Cache it in clients (CLIENT TRACKING), read it from replicas, or keep copies of it.",
            )


def held_up_workers(examination: Examination) -> Iterator[Finding]:
    """What a node with worker threads runs in only one of them."""
    for member in examination.answering():
        fields = examination.vitals_of(member).threads
        times_us = {name: int(fields.get(name, 0)) for name in SERIAL}
        cause = max(times_us, key=times_us.__getitem__)
        share = times_us[cause] / max(int(fields.get("observed_usec", 0)), OBSERVED_MIN_US)
        if share < SERIAL_SHARE:
            continue
        what, action = SERIAL[cause]
        commands = Counter(
            {
                name.removeprefix(OF_COMMAND).upper().replace("|", " "): int(value.removeprefix("usec="))
                for name, value in fields.items()
                if name.startswith(OF_COMMAND)
            }
        )
        yield Finding(
            "info",
            "workers-held-up",
            f"{member.name} spent {share:.0%} of its time on "
            + what.format(", ".join(name for name, _ in commands.most_common(3))),
            f"That runs in one thread at a time, so more workers do not help. It is counted {SINCE}.",
            (member.node_id,),
            action,
        )


CHECKLIST = (
    memory_use,
    fragmentation,
    evictions,
    connections,
    internal_errors,
    forks,
    backlog,
    slow_commands,
    large_commands,
    big_keys,
    hot_keys,
    held_up_workers,
)
