"""Saves a node's state as a nodes.conf, and loads it. `gossip.conf_format` has the file's syntax."""

from collections.abc import Iterable
from random import Random

from gossip.conf_format import (
    FLAG_NAMES,
    SLOT_LINE,
    NodeRecord,
    NodesConf,
    SlotChange,
    file_of,
    flag_names,
    lines_of,
    node_line,
    parse,
    parse_node_line,
    render,
)
from gossip.errors import NodesConfError
from gossip.member import Member
from gossip.messages import NodeFlag
from gossip.slots import SlotSet
from gossip.state import ClusterState, random_node_id, slots_of

__all__ = [
    "FLAG_NAMES",
    "NodeRecord",
    "NodesConf",
    "SlotChange",
    "added_lines",
    "dump",
    "flag_names",
    "load",
    "node_line",
    "parse",
    "parse_node_line",
    "record_of",
    "render",
    "with_epochs",
]


def dump(state: ClusterState) -> bytes:
    """The nodes.conf that restores `state`."""
    members = [member for member in state.members.values() if not member.handshake]
    _update_lines(state, members)
    lines = [member.lines[1] for member in members] + [member.lines[2] for member in members]
    leaving, taken = (
        {peer.node_id: slots for peer, slots in by_peer.items()} for by_peer in (state.leaving, state.taken)
    )
    conf = NodesConf(
        records=(),
        current_epoch=state.current_epoch,
        last_vote_epoch=state.last_vote_epoch,
        given=state.given,
        leaving=leaving,
        taken=taken,
        whole=state.whole,
        last_backup=state.last_backup,
        archived_until_ms=state.archived_until_ms,
        has_unsharded=state.has_unsharded,
        is_durable=state.is_durable,
        voter_set=state.voter_set,
        promised=state.promised,
        accepted=state.accepted,
        shard_records=tuple(state.records.values()),
        registers=tuple(state.registers.values()),
    )
    return file_of(lines, conf)


def _update_lines(state: ClusterState, members: list[Member]) -> None:
    """Write anew only the lines whose facts have changed. Of a time, `load` uses only whether it is set."""
    for one in members:
        leader = one.primary or one
        facts = (
            one.node_id, one.ip, one.port, one.bus_port, one.plain_port, state.tls_first,
            one.hostname, one.human_nodename, one.shard_id, one.availability_zone,
            one.client_ipv4, one.client_ipv6, one.client_port, one.client_tls_port,
            one.is_primary, one.is_replica, one.pfail, one.failed, one.no_address, one.no_failover,
            leader.node_id, leader.config_epoch, one.slots,
            not one.ping_sent_ms, not one.pong_received_ms, one.link is not None and one.link.is_open,
        )  # fmt: skip
        if facts != one.lines[0] or one.myself:
            one.lines = (facts, *lines_of(record_of(state, one)))


def with_epochs(data: bytes, state: ClusterState) -> bytes:
    """A nodes.conf from `dump`, or only its last line, with the epochs that `state` has now."""
    before, _, rest = data.rpartition(b"vars currentEpoch ")
    line, _, after = rest.partition(b"\n")
    between = line.strip(b"0123456789")
    line = b"vars currentEpoch %d%b%d\n" % (state.current_epoch, between, state.last_vote_epoch)
    return before + line + after


def added_lines(state: ClusterState, changed: Iterable[int]) -> bytes:
    """The lines to append to the nodes.conf of `state` when only these slots have changed."""
    lines = []
    for slot in changed:
        owner, target, source = state.owner(slot), state.migrating.get(slot), state.importing.get(slot)
        if owner is not None and owner is state.my_primary:
            source = next((peer for peer, slots in state.taken.items() if slot in slots), None)
        lines.append(
            f"{SLOT_LINE}{slot}:{owner.node_id if owner else ''}:{target.node_id if target else ''}"
            f":{source.node_id if source else ''}\n"
        )
    return "".join(lines).encode()


def record_of(state: ClusterState, member: Member) -> NodeRecord:
    """What a line of nodes.conf or CLUSTER NODES says of a member."""
    opened = state if member.myself else None
    primary = member.primary
    # By position: so many keywords take longer than all the rest.
    return NodeRecord(
        node=member.node_id,
        flags=member.flags,
        ip=member.ip,
        port=member.port,
        bus_port=member.bus_port,
        replica_of=primary.node_id if primary else "",
        ping_sent_ms=member.ping_sent_ms,
        pong_received_ms=member.pong_received_ms,
        config_epoch=(primary or member).config_epoch,
        connected=member.myself or (member.link is not None and member.link.is_open),
        slots=member.slots,
        migrating={slot: peer.node_id for slot, peer in opened.migrating.items()} if opened else {},
        importing={slot: peer.node_id for slot, peer in opened.importing.items()} if opened else {},
        hostname=member.hostname,
        shard_id=member.shard_id,
        human_nodename=member.human_nodename,
        plain_port=member.plain_port,
        tls_first=state.tls_first,
        availability_zone=member.availability_zone,
        client_ipv4=member.client_ipv4,
        client_ipv6=member.client_ipv6,
        client_port=member.client_port,
        client_tls_port=member.client_tls_port,
    )


def load(data: bytes, now_ms: int, rng: Random) -> ClusterState:
    """The state a nodes.conf file describes. Raises NodesConfError.

    Timestamps in the file are from another run, so only whether they were set survives: a set one becomes
    now. `rng` generates shard ids for a file that predates them. A replica belongs to its primary's shard,
    whatever its own line says.
    """
    conf = parse(data)
    members = {record.node: _member_of(record, now_ms) for record in conf.records}
    state = ClusterState(members[conf.myself.node])
    state.tls_first = conf.myself.tls_first
    for member in members.values():
        if not member.myself:
            state.add(member)
    for record in conf.records:
        member = members[record.node]
        state.assign(record.slots, member)
        if member.is_replica and record.replica_of:
            state.make_replica(member, members[record.replica_of])
    for member in members.values():
        if member.primary is None:
            state.set_shard(member, member.shard_id or random_node_id(rng))
    state.migrating = {slot: members[node] for slot, node in conf.myself.migrating.items()}
    state.importing = {slot: members[node] for slot, node in conf.myself.importing.items()}
    if state.me.is_primary:
        state.given = conf.given - state.me.slots - slots_of(state.importing)
        state.leaving = {members[node]: slots for node, slots in conf.leaving.items()}
    if not state.me.is_primary or conf.shard_records:
        state.whole = conf.whole
    state.taken = {members[node]: slots for node, slots in conf.taken.items()}
    for change in conf.changes:
        _apply(state, change)
    state.last_backup, state.has_unsharded = conf.last_backup, conf.has_unsharded
    state.is_durable = conf.is_durable
    state.archived_until_ms = conf.archived_until_ms
    state.records = {each.shard: each for each in conf.shard_records}
    state.merge_registers(conf.registers)
    state.voter_set = conf.voter_set
    state.promised, state.accepted = conf.promised, conf.accepted
    state.last_vote_epoch = conf.last_vote_epoch
    state.current_epoch = conf.current_epoch
    # Only an edited file has a current epoch below a member's; it must not make us propose a used epoch.
    state.current_epoch = state.greatest_epoch()
    return state


def _apply(state: ClusterState, change: SlotChange) -> None:
    """Apply a saved slot change to the state.

    Raises NodesConfError if a node has no line, or if the owner is a replica.
    """
    nodes = (change.owner, change.migrating, change.importing)
    if unknown := {*nodes} - {"", *state.members}:
        text = f"a change of slot {change.slot} refers to unknown node {unknown.pop()}"
        raise NodesConfError(0, text)
    owner, migrating, importing = (state.members.get(node) for node in nodes)
    if owner is not None and owner.is_replica:
        raise NodesConfError(0, f"a change gives slot {change.slot} to {owner.node_id}, which is a replica")
    slot = change.slot
    state.assign(SlotSet([slot]), owner)
    state.settle_taken(SlotSet([slot]))
    state.migrating.pop(slot, None)
    state.importing.pop(slot, None)
    if migrating is not None:
        state.migrating[slot] = migrating
    if importing is not None and owner is state.my_primary:
        state.take_from(SlotSet([slot]), importing)
    elif importing is not None:
        state.import_from(slot, importing)


def _member_of(record: NodeRecord, now_ms: int) -> Member:
    failed = bool(record.flags & NodeFlag.FAIL)
    return Member(
        node_id=record.node,
        ip=record.ip,
        port=record.port,
        bus_port=record.bus_port,
        plain_port=record.plain_port,
        hostname=record.hostname,
        human_nodename=record.human_nodename,
        shard_id=record.shard_id,
        availability_zone=record.availability_zone,
        client_ipv4=record.client_ipv4,
        client_ipv6=record.client_ipv6,
        client_port=record.client_port,
        client_tls_port=record.client_tls_port,
        created_ms=now_ms,
        is_primary=bool(record.flags & NodeFlag.PRIMARY),
        is_replica=bool(record.flags & NodeFlag.REPLICA),
        pfail=bool(record.flags & NodeFlag.PFAIL) and not failed,
        failed=failed,
        failed_ms=now_ms if failed else 0,
        no_address=bool(record.flags & NodeFlag.NOADDR),
        no_failover=bool(record.flags & NodeFlag.NOFAILOVER),
        config_epoch=0 if record.replica_of else record.config_epoch,
        ping_sent_ms=now_ms if record.ping_sent_ms else 0,
        pong_received_ms=now_ms if record.pong_received_ms else 0,
    )
