"""The core's state as plain values, for the read-only CLUSTER subcommands in node.commands.cluster.

Source: https://redis.io/commands/cluster-slots/, cluster-shards, cluster-nodes, cluster-info and
cluster-links.
"""

from collections.abc import Iterable, Iterator
from dataclasses import replace
from typing import NamedTuple

from gossip.member import Link, Member
from gossip.messages import MessageType, NodeFlag
from gossip.nodes_conf import node_line, record_of
from gossip.slots import SlotSet
from gossip.voters import format_voters
from node.cluster.endpoints import EndpointPreference
from node.cluster.service import Cluster
from node.observe.info import Derived, Of, Sources

_MESSAGE_NAMES = {
    MessageType.PING: "ping",
    MessageType.PONG: "pong",
    MessageType.MEET: "meet",
    MessageType.FAIL: "fail",
    MessageType.PUBLISH: "publish",
    MessageType.FAILOVER_AUTH_REQUEST: "auth-req",
    MessageType.FAILOVER_AUTH_ACK: "auth-ack",
    MessageType.UPDATE: "update",
    MessageType.MFSTART: "mfstart",
    MessageType.MODULE: "module",
    MessageType.PUBLISHSHARD: "publishshard",
}


class Endpoint(NamedTuple):
    """A node as CLUSTER SLOTS names it: `host` None means "the one you asked"."""

    host: str | None
    port: int
    node_id: str
    metadata: list[tuple[str, str]]


def endpoint(member: Member, audience: EndpointPreference) -> Endpoint:
    """How clients of an audience find a member."""
    metadata: list[tuple[str, str]] = []
    if audience.kind != "ip":
        metadata.append(("ip", audience.ip(member)))
    if audience.kind != "hostname" and member.hostname:
        metadata.append(("hostname", member.hostname))
    if member.availability_zone:
        metadata.append(("availability-zone", member.availability_zone))
    return Endpoint(audience.host(member), audience.port(member), member.node_id, metadata)


def slot_ranges(cluster: Cluster, own_offset: int) -> Iterable[tuple[int, int, list[Member]]]:
    """(first, last, primary and those of its replicas that have data) of every served range, ascending."""
    found = []
    for primary in cluster.core.state.primaries():
        serving = [primary]
        for replica in primary.replicas:
            offset = own_offset if replica.myself else replica.offset
            if offset and not replica.failed and not replica.no_address:
                serving.append(replica)
        found += [(first, last, serving) for first, last in primary.slots.ranges()]
    return sorted(found, key=lambda entry: entry[0])


class NodeLine(NamedTuple):
    """A line of CLUSTER NODES without the fields that change all the time: the two times and the link."""

    member: Member
    head: str
    epoch: str
    slots: str


def node_lines(cluster: Cluster, members: Iterable[Member], audience: EndpointPreference) -> list[NodeLine]:
    """Returns the lines of CLUSTER NODES.

    A copy hides the addresses of other nodes, which belong to the real cluster.
    """
    state, is_copy = cluster.core.state, bool(cluster.core.copies.original)
    lines = []
    for member in members:
        record = record_of(state, member)
        record.ip, record.port = audience.ip(member), audience.port(member)
        if is_copy and not member.myself:
            record = replace(record, flags=record.flags | NodeFlag.NOADDR, ip="", port=0, bus_port=0)
        fields = node_line(record).split(" ", 8)
        lines.append(NodeLine(member, " ".join(fields[:4]), fields[6], " ".join(["", *fields[8:]])))
    return lines


def completed(cluster: Cluster, lines: list[NodeLine]) -> list[str]:
    """The lines as of now."""
    ahead_ms = cluster.unix_ms(1) - 1
    return [
        f"{head} {one.ping_sent_ms and one.ping_sent_ms + ahead_ms}"
        f" {one.pong_received_ms and one.pong_received_ms + ahead_ms} {epoch}"
        f" {'connected' if one.myself or (one.link and one.link.is_open) else 'disconnected'}{slots}"
        for one, head, epoch, slots in lines
    ]


def shards(cluster: Cluster) -> list[list[Member]]:
    """Members by shard, each with its primary first; those in a handshake belong to none."""
    by_shard: dict[str, list[Member]] = {}
    state = cluster.core.state
    for member in state.members.values():
        if not member.handshake:
            by_shard.setdefault((member.primary or member).node_id, []).append(member)
    return [sorted(members, key=lambda m: not m.is_primary) for members in by_shard.values()]


def health(member: Member, loading: bool) -> str:
    """Returns the health for CLUSTER SHARDS: `online`, `fail` or `loading`.

    A merely suspected member is not `fail`.
    """
    if member.failed:
        return "fail"
    if loading if member.myself else member.is_replica and member.offset == 0:
        return "loading"
    return "online"


def info_lines(cluster: Cluster) -> list[str]:
    """Lines of CLUSTER INFO."""
    core, state = cluster.core, cluster.core.state
    pfail = sum(len(m.slots) for m in state.slot_owners() if m.pfail)
    failed = sum(len(m.slots) for m in state.slot_owners() if m.failed)
    assigned = len(state.assigned)
    mine = state.my_primary or state.me
    lines = [
        f"cluster_state:{'ok' if core.ok else 'fail'}",
        f"cluster_slots_assigned:{assigned}",
        f"cluster_slots_ok:{assigned - pfail - failed}",
        f"cluster_slots_pfail:{pfail}",
        f"cluster_slots_fail:{failed}",
        f"cluster_known_nodes:{len(state.members)}",
        f"cluster_size:{state.size}",
        f"cluster_current_epoch:{state.current_epoch}",
        f"cluster_my_epoch:{mine.config_epoch}",
    ]
    for direction, counts in cluster.message_counts().items():
        for kind, name in _MESSAGE_NAMES.items():
            if count := counts.get(kind):
                lines.append(f"cluster_stats_messages_{name}_{direction}:{count}")
        lines.append(f"cluster_stats_messages_{direction}:{sum(counts.values())}")
    if not core.ok:
        lines.append(f"cluster_down_reason:{core.down.name.lower()}")
    if dark := sorted(each.node_id for each in state.others() if each.is_dark):
        lines.append(f"cluster_dark_nodes:{','.join(dark)}")
    if cluster.outdated_primary:
        lines.append(f"cluster_outdated_primary:{cluster.outdated_primary}")
    if core.copies.original:
        lines.append("cluster_is_copy:1")
    if refused := core.copies.seen(cluster.now_ms()):
        lines.append(f"cluster_refused_copies:{len(refused)}")
    lines.append(f"total_cluster_links_buffer_limit_exceeded:{cluster.bus.limit_exceeded_count}")
    return lines + [f"{name}:{value}" for name, value in _shard_info(cluster)]


def _shard_info(cluster: Cluster) -> Iterator[tuple[str, object]]:
    """No value may have a colon: see `copies_info`."""
    core, record = cluster.core, cluster.core.record
    if record is not None and record.is_active:
        position = core.data_position()
        yield "shard_record_epoch", record.epoch
        yield "shard_record_primary", record.primary
        yield "shard_in_sync", ",".join(sorted(record.in_sync))
        yield "shard_min_copies", record.minimum
        yield "shard_is_in_sync", int(core.is_in_sync)
        yield "shard_position", f"{position.epoch}/{position.offset}"
        if slow := core.slow_replicas:
            yield "shard_slow_replicas", ",".join(sorted(slow))
        if undecided := _undecided_slots(cluster, record.moving):
            yield "shard_undecided_slots", str(undecided).replace(" ", ",")
    if wait := core.election_wait:
        yield "election_wait_code", wait[0]
        yield "election_wait_reason", wait[1].replace(":", ";")


def _undecided_slots(cluster: Cluster, moving: SlotSet) -> SlotSet:
    """A primary's slots in a handover for which it holds requests, or has keys without owning them."""
    me = cluster.core.state.me
    foreign = filter(cluster.host.count_keys_in_slot, moving - me.slots) if me.is_primary else ()
    return (moving & cluster.core.closed_slots) | SlotSet(foreign)


def voters_info(cluster: Cluster) -> Sources:
    """Fields of INFO: the shard's record, the voter set and the next one."""
    core = cluster.core
    voter_set = Of(core, "state.voter_set")
    absence = Derived(lambda settings: "missing" if settings.minimum_copies else "off", Of(core, "settings"))

    def record() -> object:
        return "active" if (found := core.record) is not None and found.is_active else absence()

    return {
        "cluster_shard_record": record,
        "cluster_voters_version": Derived(lambda voters: str(voters.version), voter_set),
        "cluster_voters": Derived(lambda voters: format_voters(voters.current), voter_set),
        "cluster_voters_next": Derived(
            lambda ids: None if ids is None else format_voters(ids), Of(core, "next_voters")
        ),
    }


def copies_info(cluster: Cluster) -> Iterator[tuple[str, str]]:
    """Fields of INFO: the original that this node is a copy of, or the copies of members that it refused.

    They are not in CLUSTER INFO, because their values contain colons, at which many clients split its lines.
    """
    copies, now_ms = cluster.core.copies, cluster.now_ms()
    if copies.original:
        yield "cluster_copy_of", copies.original
    for number, seen in enumerate(copies.seen(now_ms)):
        ago_s = (now_ms - seen.heard_ms) // 1000
        yield (
            f"cluster_refused_copy{number}",
            f"id={seen.node},ip={seen.ip},port={seen.port},seconds_ago={ago_s}",
        )


def backup_info(cluster: Cluster) -> Iterator[tuple[str, int | str]]:
    """Fields of INFO: the last good backup and the archive's lag, if ctl has reported them."""
    if (last := cluster.core.state.last_backup) is not None:
        yield "last_backup_time", last.at_s
        yield "last_backup_max_age", last.max_age_s
    if until_ms := cluster.core.state.archived_until_ms:
        lag_ms = max(0, cluster.unix_ms(cluster.now_ms()) - until_ms)
        yield "archive_lag_seconds", f"{lag_ms / 1000:.3f}"


class LinkView(NamedTuple):
    """One entry of CLUSTER LINKS."""

    outbound: bool
    node_id: str
    created_ms: int
    events: str
    send_buffer_bytes: int


def member_links(cluster: Cluster) -> list[tuple[Link, Member]]:
    """The established links whose peers are known."""
    return [
        (link, link.member) for link in cluster.core.links if link.member and (link.inbound or link.is_open)
    ]


def links(cluster: Cluster) -> list[LinkView]:
    """Open links whose peer is known; for each peer, the outbound link comes before the inbound one."""
    found = []
    for link, member in member_links(cluster):
        waiting = cluster.bus.send_buffer_bytes(link.id)
        events = "rw" if waiting else "r"
        created_ms = cluster.unix_ms(link.created_ms)
        found.append(LinkView(not link.inbound, member.node_id, created_ms, events, waiting))
    return sorted(found, key=lambda link: (link.node_id, not link.outbound))
