"""Sets directives on all nodes: records their current values, and checks every node before changing any."""

import posixpath
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace

from ctl.access.plan.passwords import hash_of
from ctl.changes.plan.change import Configure
from ctl.core.plan.sizes import parse_size, size
from ctl.core.plan.steps import ArgumentError, NoAnswerError, PlanError
from ctl.slots.plan.capacity import Capacity
from ctl.snapshot import ClusterSnapshot, Member
from ctl.text import listed

SNAPSHOT_PATH = ("dir", "dbfilename")
DEFAULT_USER = {"", "default"}
"""The values of masteruser with which a replica logs in as the default user."""


def pairs_of(args: Sequence[str]) -> dict[str, str]:
    """Returns `NAME VALUE …` as a dictionary. Raises PlanError for a name without value, or given twice."""
    if len(args) % 2:
        raise ArgumentError(f"{args[-1]} has no value", "Give NAME VALUE, or several such pairs.")
    values: dict[str, str] = {}
    for name, value in zip(args[::2], args[1::2], strict=True):
        if name.lower() in values:
            raise ArgumentError(f"{name} is given twice")
        values[name.lower()] = value
    return values


def with_masterauth(values: Mapping[str, str], users: Mapping[str, Mapping[str, str]]) -> dict[str, str]:
    """Returns `values`, plus a masterauth that equals their requirepass if replicas log in as the default
    user.

    requirepass replaces all passwords of that user, so any other masterauth would be refused at the next
    connection. `users` is CONFIG GET masteruser by node id. Raises PlanError if only some log in that way.
    """
    if "requirepass" not in values or values.keys() & {"masterauth", "primaryauth"}:
        return dict(values)
    given = values.get("masteruser", values.get("primaryuser"))
    names = {each.get("masteruser", "") for each in users.values()} if given is None else {given}
    if not names & DEFAULT_USER:
        return dict(values)
    if names - DEFAULT_USER:
        raise PlanError(
            "masteruser differs between the nodes, and the password would lock some of them out",
            "Set it first: `ctl cluster set-config masteruser USER --stdin masterauth`.",
        )
    return {**values, "masterauth": values["requirepass"]}


def rules_for(requirepass: str) -> str:
    """The ACL rules that have the effect of setting this requirepass."""
    return f"resetpass #{hash_of(requirepass)}" if requirepass else "resetpass nopass"


def risks_of(replaced: Collection[str], password: str) -> tuple[str, ...]:
    """The risks of setting requirepass, as sentences. `replaced` are the ACL rules that it overrides."""
    if all(rules == rules_for("") for rules in replaced):
        return ()
    if not password:
        return ("The default user needs no password from then on, and clients that send one get an error.",)
    return (
        "Clients that connect with the old password are refused from then on. `ctl cluster rotate-password` "
        "changes it without disrupting clients.",
    )


def _limit_bytes(maxmemory: str, info: Mapping[str, str]) -> int:
    if maxmemory.endswith("%") and maxmemory[:-1].isdecimal():
        whole_bytes = int(info.get("container_memory_limit", 0)) or int(info.get("total_system_memory", 0))
        return whole_bytes * int(maxmemory[:-1]) // 100
    return parse_size(maxmemory) or 0


def _victims(policy: str) -> str:
    """Which keys the policy evicts: allkeys, volatile or noeviction."""
    return policy.partition("-")[0]


def memory_risks(snapshot: ClusterSnapshot, values: Mapping[str, str]) -> tuple[str, ...]:
    """A sentence about the fullest node that new values would leave above its maxmemory, and one about each
    node whose size is not known yet.
    """
    over, loading = [], []
    for view in snapshot.views:
        old = Capacity.of(view.address, view.info)
        limit_bytes = _limit_bytes(values.get("maxmemory", str(old.limit_bytes)), view.info)
        new = replace(old, limit_bytes=limit_bytes, policy=values.get("maxmemory-policy", old.policy).lower())
        has_other_victims = _victims(new.policy) != _victims(old.policy)
        if not limit_bytes or (limit_bytes == old.limit_bytes and not has_other_victims):
            continue
        is_stricter = has_other_victims or not 0 < old.limit_bytes <= limit_bytes
        if limit_bytes < new.used_bytes:
            over.append(new)
        elif is_stricter and new.evicts and view.info.get("loading") == "1":
            loading.append(f"{view.address} is loading, so with maxmemory {size(limit_bytes)} it may evict.")
    return tuple(loading) + tuple(
        f"{node.address} uses {size(node.used_bytes)}, so with maxmemory {size(node.limit_bytes)} it will "
        + ("evict keys at once. That cannot be undone." if node.evicts else "refuse writes.")
        for node in sorted(over, key=lambda each: (each.evicts, each.used_bytes))[-1:]
    )


def require_separate_files(
    snapshot: ClusterSnapshot, values: Mapping[str, str], current: Mapping[str, Mapping[str, str]]
) -> None:
    """Raises PlanError if two nodes of a host would come to share a snapshot. `current` has each node's
    SNAPSHOT_PATH. Nodes whose paths are equal already must be in different containers.
    """
    taken: dict[tuple[str, str], Member] = {}
    for member in snapshot.members:
        if member.address and (old := current.get(member.node_id, {})).keys() == {*SNAPSHOT_PATH}:
            parts = old["dir"], values.get("dir", ""), values.get("dbfilename", old["dbfilename"])
            path = posixpath.normpath(posixpath.join(*parts))
            first = taken.setdefault((member.address.host, path), member)
            if current[first.node_id] != old:
                raise PlanError(
                    f"{first.name} and {member.name} would overwrite each other's {path}",
                    "Give each node a path of its own in its configuration file.",
                )


def plan_set_config(
    snapshot: ClusterSnapshot,
    values: Mapping[str, str],
    current: Mapping[str, Mapping[str, str]],
    *,
    rewrite: bool,
    replaces_passwords: bool = False,
    is_shared: bool = False,
) -> tuple[Configure, ...]:
    """Plans setting directives.

    `current` is CONFIG GET by node id. No step when all nodes have the values. Raises PlanError.

    It is all nodes or none: the plan is refused if a node does not know a directive, does not answer, or
    (with `rewrite`) was started without a configuration file. If the cluster shares the values
    (`is_shared`), it needs neither files nor all nodes, except for requirepass: a node that is down would
    stay open without a first one.
    """
    silent = [member for member in snapshot.members if not member.reachable]
    if silent and (not is_shared or "requirepass" in values):
        reason = f": {silent[0].reason}" if silent[0].reason else ""
        raise NoAnswerError(
            f"{listed([member.name for member in silent], 'does')} not answer{reason}",
            "A setting is changed on all nodes or on none.",
        )
    for member in (each for each in snapshot.members if each.reachable):
        if unknown := [name for name in values if name not in current[member.node_id]]:
            raise PlanError(f"{member.name} has no directive {unknown[0]}", "Nothing was changed.")
        if rewrite and not is_shared and member.view is not None and not member.view.info.get("config_file"):
            raise PlanError(
                f"{member.name} was started without a config file, so a restart would lose the setting",
                "--no-rewrite sets it until the nodes restart.",
            )
    if not (rewrite or replaces_passwords) and all(
        dict(before) == dict(values) for before in current.values()
    ):
        return ()
    return (Configure(dict(values), {node: dict(before) for node, before in current.items()}, rewrite),)
