"""Rolling restarts: their order and their preconditions."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from ctl.access.plan.users import Users, shared
from ctl.changes.plan.change import Restart, Step, TrialStart
from ctl.core.plan.clocks import require_no_skew
from ctl.core.plan.engines import (
    LAST_RELEASE,
    RESTART_ALL,
    check_compatible,
    is_outdated_shoal,
    is_supported_shoal,
)
from ctl.core.plan.steps import ArgumentError, PlanError
from ctl.health.plan.findings.finding import names
from ctl.health.plan.findings.streams import has_skipped
from ctl.inspection import user_digest
from ctl.roles.plan.failover import SETTLE_MOVE, find_one, require_complete, require_fit
from ctl.roles.plan.voters import voter_steps
from ctl.slots.plan.unsharded import refusal
from ctl.snapshot import ClusterSnapshot, Member
from ctl.text import count

LISTED_MAX = 6
PERSISTENCE = ("save", "appendonly", "shutdown-on-sigterm")


def require_health(snapshot: ClusterSnapshot, why: str) -> None:
    """Raises PlanError if the cluster is unhealthy; `why` is the first half of the hint."""
    ill = [member for member in snapshot.members if not member.healthy]
    if ill or snapshot.uncovered or not all(view.state_ok for view in snapshot.views):
        what = f"{names(ill, 'does')} not answer, or failed" if ill else "not all slots are served"
        raise PlanError(f"the cluster is not healthy: {what}", f"{why}; see `ctl cluster check`.")
    behind = [member for member in snapshot.replicas if member.link_state != "up"]
    if behind:
        whose = "their primaries" if len(behind) > 1 else "its primary"
        raise PlanError(f"{names(behind, 'is')} not in sync with {whose}", "Wait until the link is up.")
    for primary in snapshot.slot_owners:
        require_no_skew(snapshot.replicas_of(primary.node_id), [primary])
    require_no_skips(snapshot)


def require_no_skips(snapshot: ClusterSnapshot) -> None:
    """Raises PlanError if a replica lacks writes. It may take over, and a restart would only hide the gap."""
    for replica in filter(has_skipped, snapshot.replicas):
        require_complete(snapshot, replica.node_id)


def require_fit_replicas(snapshot: ClusterSnapshot, leaving: Iterable[Member]) -> None:
    """Raises PlanError unless each replica of these nodes is fit to take over."""
    for member in leaving:
        for replica in snapshot.replicas_of(member.node_id):
            require_fit(replica, member)


def require_settled_slots(snapshot: ClusterSnapshot) -> None:
    """Raises PlanError if a slot is half moved.

    A replica of Redis does not know of the move, and a target without slots cannot hand its keys over.
    """
    moving = [
        each for each in snapshot.members if each.is_primary and (each.line.migrating or each.line.importing)
    ]
    if moving:
        raise PlanError(
            f"{names(moving, 'has')} a half-moved slot: a restart could lose its keys",
            SETTLE_MOVE,
        )


def restart_order(snapshot: ClusterSnapshot, named: Sequence[Member]) -> list[Member]:
    """The named nodes, or all. Replicas come first, so a new version is tried where no client writes.

    Raises PlanError if a slot is half moved, or the named voters have no majority without one of these nodes.
    """
    require_settled_slots(snapshot)
    chosen = named or snapshot.members
    for member in snapshot.voters if snapshot.named_voters else ():
        if member in chosen and not snapshot.is_majority(snapshot.identities - {member.node_id}):
            raise PlanError(
                f"no majority of the voters is left while {member.name} restarts", "See `ctl cluster check`."
            )
    return [each for each in chosen if not each.is_primary] + [each for each in chosen if each.is_primary]


def without_replica(snapshot: ClusterSnapshot, members: Iterable[Member]) -> list[Member]:
    """The members that own slots but have no replica to hand them to."""
    return [each for each in members if each.line.slots and not snapshot.replicas_of(each.node_id)]


def require_persistence(member: Member, settings: Mapping[str, str]) -> None:
    """Raises PlanError if a shard's only node would lose data in a restart, given its PERSISTENCE."""
    if settings.get("appendonly") == "yes":
        return
    if not settings.get("save"):
        raise PlanError(
            f"{member.name} has no replica and writes nothing to disk: a restart would lose its data",
            f"Give it a replica (`ctl cluster add-node --replica-of {member.name}`), "
            f"or run `ctl cluster call --node {member.name} CONFIG SET save '3600 1'`.",
        )
    if "nosave" in settings.get("shutdown-on-sigterm", ""):
        raise PlanError(
            f"{member.name} has no replica and exits without saving: a restart would lose its latest writes",
            "Run `ctl cluster call CONFIG SET shutdown-on-sigterm default` first.",
        )


def outage(member: Member) -> str:
    return f"{member.name} has no replica: its slots are unavailable while it restarts"


def outages(members: Sequence[Member]) -> tuple[str, ...]:
    """The risks of restarting members without a replica: a sentence for each, or one for very many."""
    if len(members) > LISTED_MAX:
        return (f"{names(members, 'has')} no replica: the slots of each are unavailable while it restarts.",)
    return tuple(f"{outage(member)}." for member in members)


@dataclass(frozen=True, slots=True)
class ServerProgram:
    """The program to upgrade to. Either ctl starts the command `server` instead of the one in `former` (by
    address), or the shell command `command` restarts the node. `name` is name and version; empty if unknown.
    """

    server: tuple[str, ...]
    former: Mapping[str, tuple[str, ...]]
    command: str
    name: str


@dataclass(frozen=True, slots=True)
class Upgrade:
    """The plan of an upgrade. `members` are restarted in this order."""

    members: tuple[Member, ...]
    risks: tuple[str, ...]


class FormerUsers(NamedTuple):
    """The users of the process `run_id` before its restart, and those that all other nodes shared then."""

    run_id: str
    own: Users
    shared: Users

    def updated(self, others: Sequence[Users]) -> Users:
        """`own`, with what has changed on all the other nodes since: a deleted user must not come back."""
        deleted = set(self.shared).difference(*others) if others else set()
        changed = {
            name: rules
            for name, rules in shared(others)[0].items()
            if name not in self.shared or user_digest(self.shared[name]) != user_digest(rules)
        }
        return {name: rules for name, rules in self.own.items() if name not in deleted} | changed


class FormerSettings(NamedTuple):
    """A node's settings and INFO before a command restarts it.

    `failed_run_id` names the process that was then found to lack data.
    """

    values: Mapping[str, str]
    info: Mapping[str, str]
    failed_run_id: str = ""


def plan_upgrade(
    snapshot: ClusterSnapshot,
    nodes: Sequence[str],
    settings: Mapping[str, Mapping[str, str]],
    *,
    allow_outage: bool,
) -> Upgrade:
    """Plans an upgrade. Raises PlanError.

    `settings` are those of PERSISTENCE, by node id.
    """
    if outdated := [member for member in snapshot.members if is_outdated_shoal(member.server)]:
        raise PlanError(
            f"{names(outdated, 'is')} too old: a rolling upgrade needs Shoal {LAST_RELEASE} or later",
            RESTART_ALL,
        )
    require_health(snapshot, "An upgrade needs a healthy cluster")
    named = [find_one(snapshot, name) for name in nodes]
    if twice := next((member for member in named if named.count(member) > 1), None):
        raise ArgumentError(f"{twice.name} is named twice")
    members = restart_order(snapshot, named)
    require_fit_replicas(snapshot, members)
    alone = without_replica(snapshot, members)
    for member in alone:
        require_persistence(member, settings.get(member.node_id, {}))
    if alone and not allow_outage:
        raise PlanError(outage(alone[0]), "Give it a replica, or accept the outage with --allow-outage.")
    return Upgrade(tuple(members), outages(alone))


def already_running(upgrade: Upgrade, program: ServerProgram) -> tuple[str, ...]:
    """A sentence about nodes that already report the new version. Their files may still be newer."""
    same = [member.name for member in upgrade.members if program.name and member.server == program.name]
    if not same:
        return ()
    return (f"{count(len(same), 'node', 'runs')} {program.name} already, and will be restarted anyway.",)


def check_mixed_versions(snapshot: ClusterSnapshot, program: ServerProgram) -> None:
    """Raises PlanError if the program cannot share a cluster with the current servers, even briefly."""
    if is_outdated_shoal(program.name):
        raise PlanError(f"{program.name} is too old to join this cluster", f"Use {LAST_RELEASE} or later.")
    if snapshot.unsharded and program.name.startswith(("redis ", "valkey ")):
        raise refusal(program.name)
    there = {member.server for member in snapshot.members if member.server}
    check_compatible(
        {*there, program.name},
        "Go through Shoal, which works with both: `ctl cluster upgrade --server shoal`, then retry.",
    )


def before_upgrade(snapshot: ClusterSnapshot, program: ServerProgram) -> tuple[Step, ...]:
    """The step back to Redis's rule, if the program is known to support no other."""
    return voter_steps(snapshot, ()) if program.name and not is_supported_shoal(program.name) else ()


def upgrade_steps(upgrade: Upgrade, program: ServerProgram, before: Sequence[Step] = ()) -> tuple[Step, ...]:
    """A trial if ctl can start the program itself, the steps in `before`, then the restarts."""
    nodes = tuple(member.node_id for member in upgrade.members)
    trial = [TrialStart(program.server, program.name, nodes)] if program.server else []
    return (
        *trial,
        *before,
        *(
            Restart(
                member.node_id,
                program.server,
                program.former.get(member.name, ()),
                program.command,
                member.server,
                program.name,
            )
            for member in upgrade.members
        ),
    )
