"""Asks the nodes for the facts that an explanation needs: the key, the slot's keys, failure reports."""

from functools import partial

from ctl.core.execute.connect.fleet import Fleet, concurrently
from ctl.core.execute.connect.redirects import REDIRECTS
from ctl.core.execute.read.key_counts import count_keys_in
from ctl.explain.plan.slot import UNREAD, KeyCopy
from ctl.inspection import parse_map, text_of
from ctl.slots.execute.duplicate_keys import asking, keys_of
from ctl.snapshot import ClusterSnapshot, Member, NodeView
from gossip.slots import SlotSet
from node.resp.client import LinkError, Reply, ReplyError

LISTED_KEYS = 10_000


async def count_keys(fleet: Fleet, snapshot: ClusterSnapshot, slot: int) -> dict[str, int]:
    """The key count of `slot` on each primary, by node id. Primaries that cannot report it are left out."""
    counts: dict[str, int] = {}

    async def one(member: Member, view: NodeView) -> None:
        try:
            counted = await count_keys_in(fleet, view.address, SlotSet([slot]))
        except LinkError:
            return
        if counted is not None:
            counts[member.node_id] = counted[slot]

    await concurrently(partial(one, m, m.view) for m in snapshot.primaries if m.view is not None)
    return counts


async def failure_reports(fleet: Fleet, snapshot: ClusterSnapshot, node_id: str) -> dict[str, int]:
    """The number of failure reports that each other node holds about `node_id`, by that other node's id."""
    reports: dict[str, int] = {}

    async def one(view: NodeView) -> None:
        try:
            [reply] = await fleet.pipeline(view.address, [("CLUSTER", "COUNT-FAILURE-REPORTS", node_id)])
        except LinkError:
            return
        if isinstance(reply, int):
            reports[view.myself.node_id] = reply

    others = (view for view in snapshot.views if view.myself.node_id != node_id)
    await concurrently(partial(one, view) for view in others)
    return {node: reports[node] for node in sorted(reports)}


async def find_successor(fleet: Fleet, snapshot: ClusterSnapshot, member: Member) -> Member | None:
    """The node that has replaced a primary, if known: the owner of its shard's slots."""
    view = next((view for view in snapshot.views if member.node_id in view.by_id), None)
    if view is None or not member.is_primary or member.line.slots:
        return None
    try:
        [shards] = await fleet.pipeline(view.address, [("CLUSTER", "SHARDS")])
    except LinkError:
        return None
    shard_of = {  # Shoal lists the two apart, under one id; servers without ids list them together
        text_of(parse_map(node).get("id")): shard.get("id", position)
        for position, shard in enumerate(map(parse_map, shards if isinstance(shards, list) else ()))
        if isinstance(nodes := shard.get("nodes"), list)
        for node in nodes
    }
    if (own := shard_of.get(member.node_id)) is None:
        return None
    return next((owner for owner in snapshot.slot_owners if shard_of.get(owner.node_id) == own), None)


async def find_key(
    fleet: Fleet, snapshot: ClusterSnapshot, key: bytes, slot: int, counts: dict[str, int], db: int
) -> list[KeyCopy]:
    """What each reachable node reports about the key in database `db`, in the order of the members."""
    copies: dict[str, KeyCopy] = {}

    async def one(member: Member, view: NodeView) -> None:
        try:
            if member.is_primary:
                held = counts.get(member.node_id, 0)
                copies[member.node_id] = await _at_primary(fleet, view, key, slot, held, db)
            else:
                copies[member.node_id] = await _at_replica(fleet, view, key, db)
        except LinkError as error:
            copies[member.node_id] = KeyCopy(member.node_id, refusal=error.reason)
        except ReplyError as error:  # there is no such database
            copies[member.node_id] = KeyCopy(member.node_id, refusal=error.text)

    await concurrently(partial(one, m, m.view) for m in snapshot.members if m.view is not None)
    return [copies[member.node_id] for member in snapshot.members if member.node_id in copies]


async def _at_primary(fleet: Fleet, view: NodeView, key: bytes, slot: int, held: int, db: int) -> KeyCopy:
    """Reads the key if the node serves the slot. Otherwise only checks whether the node lists the key."""
    node_id = view.myself.node_id
    if slot in view.undecided_slots:
        return KeyCopy(node_id, refusal="its handover is undecided")
    kind, ttl, encoding, size = await asking(
        fleet,
        view.address,
        [("TYPE", key), ("PTTL", key), ("OBJECT", "ENCODING", key), ("MEMORY", "USAGE", key)],
        db=db,
    )
    if isinstance(kind, ReplyError):
        if kind.code != "MOVED":
            return KeyCopy(node_id, refusal=kind.text)
        try:
            stray = held and key in await keys_of(fleet, view.address, slot, min(held, LISTED_KEYS), db=db)
        except ReplyError:
            stray = False
        return KeyCopy(node_id, kind=UNREAD if stray else "")
    return KeyCopy(
        node_id,
        kind=_kind(kind),
        encoding=encoding.decode() if isinstance(encoding, bytes) else "",
        ttl_ms=ttl if isinstance(ttl, int) and ttl >= 0 else None,
        size_bytes=size if isinstance(size, int) else None,
    )


async def _at_replica(fleet: Fleet, view: NodeView, key: bytes, db: int) -> KeyCopy:
    """READONLY makes the replica serve its primary's slots."""
    questions = [("READONLY",), ("TYPE", key), ("READWRITE",)]
    _, kind, _ = await fleet.pipeline(view.address, questions, db=db)
    if isinstance(kind, ReplyError):
        return KeyCopy(view.myself.node_id, refusal="" if kind.code in REDIRECTS else kind.text)
    return KeyCopy(view.myself.node_id, kind=_kind(kind))


def _kind(reply: Reply) -> str:
    return reply.decode() if isinstance(reply, bytes) and reply != b"none" else ""
