"""Which replica to promote, and whether the requested mode can work.

There are three modes, as in CLUSTER FAILOVER. Graceful: the primary pauses writes until the replica has
caught up, so nothing is lost; this needs the primary. Force: an election without the primary's consent;
writes that the replica has not received are lost. Takeover: the replica promotes itself without a vote, for a
cluster that has lost the majority of its voters. A new primary does not inherit a named voter's vote, so a
takeover then replaces the voters too.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import reduce
from typing import Literal

from ctl.changes.plan.only_copy import require_filled
from ctl.core.plan.clocks import require_no_skew
from ctl.core.plan.steps import ArgumentError, NoAnswerError, PlanError
from ctl.pin import server_ids
from ctl.roles.plan.durable import confirmation
from ctl.roles.plan.voters import FORCE, is_gone, lost_majority, surviving_voters
from ctl.slots.plan.capacity import eviction_risk
from ctl.snapshot import Address, ClusterSnapshot, Member, majority_of, owners
from ctl.text import count, listed
from gossip.slots import SlotSet, key_slot

Mode = Literal["graceful", "force", "takeover"]
_LACKS_DATA = ("not-in-sync", "behind", "unproven-files", "unusable-peer", "below-floor")
SETTLE_MOVE = "Let the move finish, or settle it with `ctl cluster fix`."
COPY_AGAIN = "Stop it, remove its dump.rdb and start it again, so that it copies all data."
"""For a replica that has skipped a command. With that file it would continue, and no longer report that."""


@dataclass(frozen=True, slots=True)
class Failover:
    """A planned failover in which `replica` replaces `primary`.

    `voters` are imposed after a takeover; None leaves the voters alone. With `stays_down`, even the takeover
    does not restore a majority.
    """

    replica: Member
    primary: Member
    mode: Mode
    voters: tuple[str, ...] | None = None
    stays_down: bool = False

    @property
    def command(self) -> tuple[str, ...]:
        return ("CLUSTER", "FAILOVER", *([] if self.mode == "graceful" else [self.mode.upper()]))


def already_promoted(snapshot: ClusterSnapshot, name: str) -> Member | None:
    """The node `name` if it has taken over from a primary that is still down. Raises PlanError for an unknown
    name.

    An election may finish just before the operator's --force or --takeover. Naming a primary normally asks
    for the promotion of its replica, which would fail here, or depose the node that was meant.
    """
    member = find_one(snapshot, name)
    if member.view is None or not member.is_primary or not member.line.slots or member.view.election_wait:
        return None
    was_replica = member.view.info.get("second_repl_offset", "-1") != "-1"
    replaced = any(not (each.reachable or each.line.slots - member.line.slots) for each in snapshot.primaries)
    return member if was_replica and replaced else None


def plan_failover(snapshot: ClusterSnapshot, name: str, mode: Mode) -> Failover:
    """Plans a failover.

    `name` is the replica to promote, or a primary whose most advanced replica is promoted.

    Raises PlanError if there is no such node, or the requested mode cannot work.
    """
    member = find_one(snapshot, name)
    if mode != "graceful" and member.is_primary and member.view and member.view.election_wait:
        # It has restarted, and is a candidate like its replicas.
        rivals = [each for each in snapshot.replicas_of(member.node_id) if each.reachable]
        if _most_advanced([member, *rivals]) is member:
            require_majority(snapshot)
            _require_data(member, mode)
            return Failover(member, member, mode)
    replica = best_replica(snapshot, member) if member.is_primary else member
    primary = snapshot.member(replica.line.primary_id or "")
    if not replica.reachable:
        raise NoAnswerError(f"{replica.name} does not answer: {replica.reason}", "Name another replica.")
    if primary is None:
        raise PlanError(f"{replica.name} is a replica of an unknown node")
    if mode != "graceful":
        if member.is_primary:
            _require_ranking(snapshot, replica)
        require_filled(snapshot, replica, primary)
    if mode != "takeover":
        require_majority(snapshot)
    elif lost_majority(snapshot):
        voters = surviving_voters(snapshot) if snapshot.voter_set.is_named else None
        stays_down = not voters and _primaries_missing(snapshot) > is_gone(snapshot, primary)
        return Failover(replica, primary, mode, voters, stays_down)
    if mode == "graceful" and not primary.healthy:
        raise NoAnswerError(
            f"its primary {primary.name} does not answer, so a graceful failover is not possible",
            f"Use {override_option(replica)}. {possible_loss(snapshot, replica)}",
        )
    if mode == "graceful" and replica.link_state != "up":
        raise PlanError(
            f"{replica.name} is not in sync with its primary (link {replica.link_state or 'unknown'})",
            "Wait until its link is up, see `ctl cluster status`.",
        )
    if mode == "graceful":
        require_no_skew([replica], [primary])
    _require_data(replica, mode)
    return Failover(replica, primary, mode)


def _require_ranking(snapshot: ClusterSnapshot, best: Member) -> None:
    if others := _unranked_siblings(snapshot, best):
        sizes = (f"{m.name} has {count(m.view.key_count, 'key')}" for m in (best, *others) if m.view)
        raise PlanError(
            f"the replicas share no history, so either may have the newer data: {listed(sizes)}",
            "Name the one that was connected last; their logs tell. The others will copy it.",
        )


def require_complete(snapshot: ClusterSnapshot, replica: str) -> None:
    """Raises PlanError if a planned failover to this replica would lose writes."""
    if lacks := lacking(snapshot, replica):
        raise PlanError(lacks, f"It must not take over. {COPY_AGAIN}")
    if (member := snapshot.member(replica)) and (primary := snapshot.member(member.line.primary_id or "")):
        require_fit(member, primary)


def require_fit(replica: Member, primary: Member) -> None:
    """Raises PlanError if the replica, once promoted, would evict keys or deny that they exist."""
    if risk := eviction_risk(replica, primary):
        raise PlanError(
            risk, "Give both the same memory settings, or raise maxmemory: `ctl cluster set-config`."
        )
    has_redis = any(each.server.startswith("redis") for each in (replica, primary))
    if has_redis and (primary.line.migrating or primary.line.importing):
        raise PlanError(
            f"{primary.name} has a half-moved slot, and with Redis a replica does not know of the move",
            SETTLE_MOVE,
        )


def lacking(snapshot: ClusterSnapshot, node: str) -> str:
    """A message if the node lacks writes despite its link: it did not know a command, or refused one."""
    member = snapshot.member(node)
    if member is None or member.view is None or member.view.info.get("unexpected_error_replies", "0") == "0":
        return ""
    return f"{member.name} could not apply everything that its primary sent"


def override_option(node: Member) -> str:
    """The option that promotes a node in spite of what it lacks. With a record, FORCE needs some data."""
    view = node.view
    if view is None or view.is_in_sync is None or view.key_count or node.link_state == "up":
        return "--force"
    code = view.cluster_info.get("election_wait_code")
    is_empty = code == "unusable-data" or (code in _LACKS_DATA and view.info.get("master_repl_offset") == "0")
    return "--takeover" if is_empty else "--force"


def _require_data(node: Member, mode: Mode) -> None:
    if mode == "force" and override_option(node) != "--force":
        raise PlanError(
            f"{node.name} has no data, so --force does not promote it",
            "Start a node that has the shard's data. Only if all are lost for good: --takeover, which leaves"
            " the shard empty.",
        )


def require_majority(snapshot: ClusterSnapshot) -> None:
    """Raises NoAnswerError if no replica can be elected. The hint lists the takeovers that would help."""
    if lost := lost_majority(snapshot):
        raise NoAnswerError(f"{lost}, so no replica can be elected", majority_remedy(snapshot))


def _takeovers(snapshot: ClusterSnapshot) -> list[str]:
    """The command that replaces each lost primary with a live replica."""
    return [
        f"`ctl cluster failover {failover_name(snapshot, member)} --takeover`"
        for member in snapshot.slot_owners
        if is_gone(snapshot, member) and any(each.reachable for each in snapshot.replicas_of(member.node_id))
    ]


def after_override(snapshot: ClusterSnapshot) -> str:
    """What is left to do if an override has not restored a majority. Lost voters must not be started now."""
    commands = _takeovers(snapshot) or [
        "`ctl cluster fix --forget NODE --cover-uncovered` (its keys are lost)"
    ]
    return f"Next: {commands[0]}."


def restart_loses_keys(snapshot: ClusterSnapshot, primary: Member) -> bool:
    """Whether a replica would copy the old data of a primary without an AOF. Shoal's take over instead."""
    others = [
        each.view for each in snapshot.replicas_of(primary.node_id) if not each.server.startswith("shoal")
    ]
    is_at_risk = any(view and view.key_count and view.info.get("aof_enabled") != "1" for view in others)
    return bool(primary.line.slots) and is_at_risk


def majority_remedy(snapshot: ClusterSnapshot) -> str:
    """How a cluster without a majority can serve again."""
    commands = _takeovers(snapshot)
    loss = "(writes that the replica has not received are lost)"
    if snapshot.voter_set.is_named:
        override = f"{commands[0]} {loss}" if commands else f"`{FORCE}`"
        return f"Start them again. Only if they are lost for good: {override}."
    missing = _primaries_missing(snapshot)
    if len(commands) < missing:
        return "Start them again: they have too few replicas that answer."
    takeovers = f"{' and '.join(commands[:missing])} {loss}."
    if any(is_gone(snapshot, each) and restart_loses_keys(snapshot, each) for each in snapshot.slot_owners):
        return (
            f"Without an AOF they would restart with old data, and replicas would copy it. First: {takeovers}"
        )
    return f"Start them again, or: {takeovers}"


def _primaries_missing(snapshot: ClusterSnapshot) -> int:
    """How many more live primaries a majority under Redis's rule needs."""
    owners = snapshot.slot_owners
    return majority_of(owners) - sum(not is_gone(snapshot, member) for member in owners)


def find_one(snapshot: ClusterSnapshot, name: str) -> Member:
    """The member that `name` (address, port, host name, id or id prefix) refers to. Raises PlanError."""
    found = snapshot.find(name)
    if not found:
        raise ArgumentError(
            f"no node {name} in the cluster",
            f"Its nodes: {listed((m.name for m in snapshot.members), limit=12)}.",
        )
    if len(found) > 1:
        raise ArgumentError(
            f"{name} is ambiguous: it matches {listed(m.name for m in found)}",
            "Give the whole address or ID.",
        )
    return found[0]


def best_replica(snapshot: ClusterSnapshot, primary: Member) -> Member:
    """The most advanced reachable replica; the first wins a tie. Raises PlanError if there is none."""
    able = [replica for replica in snapshot.replicas_of(primary.node_id) if replica.reachable]
    if not able:
        raise NoAnswerError(f"{primary.name} has no replica that answers", "No node can take over.")
    return _most_advanced(able)


def _most_advanced(nodes: Sequence[Member]) -> Member:
    """The node with the newest data; the first wins a tie."""
    return reduce(lambda best, each: each if _is_ahead(each, best) else best, nodes)


def _is_ahead(node: Member, other: Member) -> bool | None:
    """Whether `node` has newer data: by offset in one history, else by the later link. None if unknown."""
    ours, theirs = node.view, other.view
    is_linked = "up" in (node.link_state, other.link_state)
    if ours and theirs and not (is_linked or ours.data_position or theirs.data_position):
        history = server_ids(ours.info)
        if history and history.isdisjoint(server_ids(theirs.info)):
            down_s = [int(view.info.get("master_link_down_since_seconds", -1)) for view in (ours, theirs)]
            if min(down_s) >= 0 and down_s[0] != down_s[1]:
                return down_s[0] < down_s[1]
            return None if ours.key_count and theirs.key_count else ours.key_count > theirs.key_count
    return _data_of(node) > _data_of(other)


def _unranked_siblings(snapshot: ClusterSnapshot, replica: Member) -> list[Member]:
    """The replicas of the same primary whose data may be newer or older, as after a restart from an AOF."""
    siblings = snapshot.replicas_of(replica.line.primary_id or "")
    return [each for each in siblings if _is_ahead(each, replica) is None]


def failover_name(snapshot: ClusterSnapshot, primary: Member) -> str:
    """The node to name in a hint. If that is the primary, `failover` lists the candidates."""
    best = best_replica(snapshot, primary)
    return primary.name if _unranked_siblings(snapshot, best) else best.name


def newer_elsewhere(snapshot: ClusterSnapshot, replica: Member) -> str:
    """A sentence if another reachable replica of the same primary is ahead, or may be."""
    siblings = [each for each in snapshot.replicas_of(replica.line.primary_id or "") if each.reachable]
    if (best := _most_advanced([replica, *siblings])) is not replica:
        return f"{best.name} has more data."
    others = _unranked_siblings(snapshot, replica)
    return f"{listed(each.name for each in others)} may have newer data." if others else ""


def _data_of(node: Member) -> tuple[bool, tuple[int, int]]:
    """A sort key for how much data a node has."""
    if node.view and (position := node.view.data_position):
        return bool(node.view.is_in_sync), position
    return node.link_state == "up", (0, node.replication_offset or 0)


def possible_loss(snapshot: ClusterSnapshot, replica: Member) -> str:
    """Sentences on what a forced promotion of `replica` may lose."""
    view = replica.view
    if view is None or view.record_state in ("", "off"):
        loss = "Writes that it has not received are lost."
    elif view.is_in_sync and view.cluster_info.get("election_wait_code") != "unusable-data":
        return "It is in sync by the last record that it knows, and then has every confirmed write."
    else:
        loss = "It may lack confirmed writes, which are then lost for good."
    return f"{loss} {newer_elsewhere(snapshot, replica)}".rstrip()


def lacks_replicas(failover: Failover, snapshot: ClusterSnapshot) -> bool:
    """Whether too few nodes of the shard are alive for the promoted replica to confirm a write."""
    promoted = snapshot.member(failover.replica.node_id)
    if promoted is None or promoted.view is None:
        return False
    shard = {failover.primary.node_id, promoted.node_id}
    alive = sum(each.reachable for each in snapshot.members if shard & {each.node_id, each.line.primary_id})
    return alive < (promoted.view.minimum_copies or 1 + (confirmation(promoted) == "refusing"))


def require_other_shards(failover: Failover, snapshot: ClusterSnapshot) -> None:
    """Raises PlanError if the promoted replica refuses commands while another shard has no primary."""
    promoted = snapshot.member(failover.replica.node_id)
    down = [m for m in snapshot.slot_owners if is_gone(snapshot, m) and m.node_id in owners(snapshot)]
    if down and promoted and promoted.view and not promoted.view.state_ok:
        commands = _takeovers(snapshot)
        raise PlanError(
            f"{promoted.name} is a primary now, but the cluster is still down: "
            f"{listed((member.name for member in down), 'has')} no successor yet",
            f"Next: {commands[0]}." if commands else "`ctl cluster check` has the remedy.",
        )


def uninformed(failover: Failover, snapshot: ClusterSnapshot) -> list[Address]:
    """The addresses of reachable nodes that do not know that the replica belongs to this primary."""
    wanted = (failover.replica.node_id, failover.replica.line.primary_id)
    return [
        view.address
        for view in snapshot.views
        if wanted not in {(line.node_id, line.primary_id) for line in view.lines}
    ]


def unlinked(failover: Failover, snapshot: ClusterSnapshot) -> str | None:
    """A message if the replica lacks a bus link that a graceful failover needs, or None.

    Redis asks for votes only once, and a MEET makes the other node close the link that it had before.
    """
    voters = {member.node_id for member in snapshot.voters if member.reachable}
    for view in snapshot.views:
        if failover.mode == "graceful" and view.myself.node_id == failover.replica.node_id:
            up = {line.node_id for line in view.lines if line.link_up}
            if failover.primary.node_id not in up:
                return f"{view.address} has no bus link to its primary"
            if voters - up or any(line.in_handshake for line in view.lines):
                return f"{view.address} is still connecting to the voters"
    return None


def unmet_condition(failover: Failover, snapshot: ClusterSnapshot) -> str | None:
    """A message about the first reachable node that does not see the promotion yet; None if all do."""
    own = snapshot.member(failover.replica.node_id)
    if failover.voters is None and own and own.view and own.is_primary and own.view.is_in_sync is False:
        return f"the shard's record does not name {own.name} yet"
    if failover.replica is failover.primary:
        return None
    for view in snapshot.views:
        line = next((line for line in view.lines if line.node_id == failover.replica.node_id), None)
        if line is None or not line.is_primary:
            return f"{view.address} does not know of the promotion yet"
        missing = failover.primary.line.slots
        for other in view.lines:  # a reshard may have given some to another shard
            if other.node_id != failover.primary.node_id:
                missing -= other.slots
        if missing:
            return f"{view.address} does not know yet who owns the slots"
    return None


def undone(failover: Failover, snapshot: ClusterSnapshot) -> bool:
    """Whether the promoted node reports that it is a replica again."""
    own = [view.myself for view in snapshot.views if view.myself.node_id == failover.replica.node_id]
    return any(not line.is_primary for line in own)


def votes_kept_ms(replica: Member, node_timeout_ms: int) -> int:
    """How long the replica may reuse the votes of its last election. It would then take over in an old epoch,
    and the other nodes would undo that. `redis-server` does this; Shoal and Valkey start each election fresh.
    """
    return max(4 * node_timeout_ms, 4_000) if replica.server.startswith("redis ") else 0


def probe_key(slots: SlotSet, suffix: str) -> bytes:
    """An otherwise unused key `{n}:suffix` that hashes to one of `slots`, which must not be empty."""
    assert slots, "no slots to probe"
    return next(
        key for number in range(1 << 30) if key_slot(key := b"{%d}:%b" % (number, suffix.encode())) in slots
    )
