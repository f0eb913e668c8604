"""Drift: what should be the same on all nodes but is not.

Configuration is compared only between servers of the same name and version, since defaults differ otherwise.
Node-specific directives are left out: where a node listens, its files, and how it is announced. Functions and
users are compared between all nodes that have the commands for them.
"""

import re
from collections.abc import Callable, Iterator, Mapping

from ctl.health.plan.findings.finding import Finding, names
from ctl.inspection import Inspection, NodeFacts, SharedEntry, most_common
from ctl.snapshot import Member
from ctl.text import quoted

OWN = re.compile(
    r"""(tls-)?port | bind | bind-source-addr | cluster-port | unixsocket.* | dir | dbfilename | logfile
    | pidfile | cluster-config-file | append(file|dir)name | cluster-announce-.* | (replica|slave)-announce-.*
    | replicaof | slaveof | primary-?of | availability-zone | syslog-ident | aclfile | proc-title-template
    | .*_?cpulist | (replica|slave)-priority | tls-.*-file | oom-score-adj.* | loadmodule
    | metrics-(port|bind) | import-mode""",
    re.VERBOSE,
)
_NOT_SHARED = ("cluster-last-backup", "cluster-archived-until")
SECRET = re.compile(r"requirepass|masterauth|primaryauth|.*-file-pass|.*password.*")
GRAVE = re.compile(
    r"""cluster-((node|machine)-timeout|require-full-coverage|replica-validity-factor|migration-barrier
    |allow-.*|link-sendbuf-limit|databases) | maxmemory.* | requirepass | masterauth | primaryauth | databases
    | masteruser | primaryuser | append(only|fsync) | min-replicas-.* | repl-backlog-size | repl-timeout
    | proto-max-bulk-len | tls-(cluster|replication) | lazyfree-.* | notify-keyspace-events
    | (cluster-bus-port-)?protected-mode | timeout | maxclients""",
    re.VERBOSE,
)
FAILOVER_TIMEOUTS = ("cluster-node-timeout", "cluster-machine-timeout")
OLD_TERMS = (("slave", "replica"), ("master", "primary"))
LONGEST_VALUE = 40
_DEVIATIONS = {
    "changed": "It was changed on the node's own port, which lasts until a restart unless it is saved.",
    "edited": "The node's own files have changed it since.",
    "pending": "The node has not applied it.",
}


def is_shareable(directive: str) -> bool:
    return not (OWN.fullmatch(directive) or directive in _NOT_SHARED)


def config_drift(inspection: Inspection) -> Iterator[Finding]:
    """Reports each directive on which the nodes differ. Nodes that lack it are left out."""
    for group in _kinds(inspection):
        configs = {member: config for member in group if (config := inspection.facts_of(member).config)}
        first = next(iter(configs.values()), {})
        differing = {name for config in configs.values() for name, _ in config.items() ^ first.items()}
        for directive in sorted(differing):
            if OWN.fullmatch(directive) or any(is_alias(directive, config) for config in configs.values()):
                continue
            values = {member: config[directive] for member, config in configs.items() if directive in config}
            if len(set(values.values())) > 1:
                yield _differs(directive, values)


def _kinds(inspection: Inspection) -> list[list[Member]]:
    """Reachable members, grouped by server name and version."""
    kinds: dict[tuple[str, str], list[Member]] = {}
    for member in inspection.snapshot.members:
        if member.view is not None:
            info = member.view.info
            name = info.get("server_name", "redis")
            kinds.setdefault((name, info.get(f"{name}_version", "")), []).append(member)
    return list(kinds.values())


def is_alias(directive: str, config: Mapping[str, str]) -> bool:
    """Whether this is the old name of another directive that is listed as well."""
    return any(old in directive and directive.replace(old, new) in config for old, new in OLD_TERMS)


def _differs(directive: str, values: Mapping[Member, str]) -> Finding:
    common = most_common({member.node_id: value for member, value in values.items()}) or ""
    odd = [member for member, value in values.items() if value != common]
    if SECRET.fullmatch(directive):
        what = f"{directive} differs on {names(odd)} from most nodes (values are not shown)"
    else:
        by_value: dict[str, list[Member]] = {}
        for member in odd:
            by_value.setdefault(values[member], []).append(member)
        parts = [f"{_shown(value)} on {names(members)}" for value, members in by_value.items()]
        same = [member for member, value in values.items() if value == common]
        where = "most nodes" if len(same) > len(odd) else names(same)
        what = f"{directive} is {_shown(common)} on {where}, but {', '.join(parts)}"
    grave = bool(GRAVE.fullmatch(directive))
    why = "Clients see different behaviour on different nodes." if grave else "This may be intended."
    if directive in FAILOVER_TIMEOUTS:
        why = "In a partition, a primary with a longer timeout serves beside its successor, and loses writes."
    return Finding(
        "warning" if grave else "info",
        "config-drift",
        what,
        why,
        tuple(member.node_id for member in odd),
        f"ctl cluster set-config {directive} VALUE",
    )


def _shown(value: str) -> str:
    text = value if value else '""'
    return text if len(text) <= LONGEST_VALUE else text[: LONGEST_VALUE - 1] + "…"


def function_drift(inspection: Inspection) -> Iterator[Finding]:
    for name, missing, odd in _drift(
        inspection, lambda facts: facts.functions, inspection.snapshot.witnesses
    ):
        yield Finding(
            "warning",
            "function-drift",
            f"function library {quoted(name)} {_difference(missing, odd)}",
            "The result of FCALL depends on the node that serves the key.",
            tuple(member.node_id for member in (*missing, *odd)),
            f"ctl cluster call --node primaries FUNCTION LOAD REPLACE CODE (library {name})",
        )


def _shared_entries(inspection: Inspection) -> dict[tuple[str, str], dict[Member, SharedEntry]]:
    """What the members report of each user and directive that the cluster shares, by kind and name."""
    found: dict[tuple[str, str], dict[Member, SharedEntry]] = {}
    for member in inspection.snapshot.members:
        if (shared := inspection.facts_of(member).shared) is not None:
            for key, entry in shared.entries.items():
                found.setdefault(key, {})[member] = entry
    return found


def _deleted_users(inspection: Inspection) -> set[str]:
    return {
        name
        for (_, name), entries in _shared_entries(inspection).items()
        if max(entries.values(), key=lambda each: each.time_ms).is_deleted
    }


def local_settings(inspection: Inspection) -> Iterator[Finding]:
    """Nodes that do not have the cluster's value. An edit of all nodes' files is no deviation."""
    deleted = _deleted_users(inspection)
    for (kind, name), entries in sorted(_shared_entries(inspection).items()):
        if (kind == "user" and name in deleted) or {each.state for each in entries.values()} == {"edited"}:
            continue
        what = f"ACL user {quoted(name)}" if kind == "user" else name
        remedy = (
            f"call ACL SETUSER {quoted(name)} reset RULES…" if kind == "user" else f"set-config {name} VALUE"
        )
        for state, explanation in _DEVIATIONS.items():
            if odd := {member: each.error for member, each in entries.items() if each.state == state}:
                error = max(odd.values())
                yield Finding(
                    "warning" if error else "info",
                    "local-setting",
                    f"{what} on {names(odd)} is not the cluster's{f': {error}' if error else ''}",
                    explanation,
                    tuple(member.node_id for member in odd),
                    f"ctl cluster {remedy}",
                )


def user_drift(inspection: Inspection) -> Iterator[Finding]:
    deleted, members = _deleted_users(inspection), inspection.snapshot.members
    for name in sorted(deleted):
        if having := [each for each in members if name in (inspection.facts_of(each).users or ())]:
            has_all = len(having) == len(inspection.snapshot.views)
            yield Finding(
                "info" if has_all else "warning",
                "acl-drift",
                f"ACL user {quoted(name)} was deleted from the cluster, but exists on {names(having)}",
                "It can still log in there.",
                tuple(member.node_id for member in having),
                f"ctl cluster call ACL DELUSER {quoted(name)}",
            )
    for name, missing, odd in _drift(inspection, lambda facts: facts.users):
        if name in deleted:
            continue
        yield Finding(
            "warning",
            "acl-drift",
            f"ACL user {quoted(name)} {_difference(missing, odd)}",
            "A client's rights depend on the node. After a failover it may be locked out.",
            tuple(member.node_id for member in (*missing, *odd)),
            f"ctl cluster call ACL SETUSER {quoted(name)} reset RULES…",
        )


def _difference(missing: list[Member], odd: list[Member]) -> str:
    parts = []
    if missing:
        parts.append(f"is missing on {names(missing)}")
    if odd:
        parts.append(f"differs on {names(odd)} from most nodes")
    return " and ".join(parts)


def _drift(
    inspection: Inspection,
    pick: Callable[[NodeFacts], Mapping[str, str] | None],
    exempt: tuple[Member, ...] = (),
) -> Iterator[tuple[str, list[Member], list[Member]]]:
    """(name, members that lack it, members with another definition) for each name that differs."""
    reported = {
        member: named
        for member in inspection.snapshot.members
        if member not in exempt and (named := pick(inspection.facts_of(member))) is not None
    }
    for name in sorted({name for named in reported.values() for name in named}):
        present = {member.node_id: named.get(name) for member, named in reported.items() if name in named}
        common = most_common(present)
        missing = [member for member, named in reported.items() if name not in named]
        odd = [member for member, named in reported.items() if name in named and named[name] != common]
        if missing or odd:
            yield name, missing, odd
