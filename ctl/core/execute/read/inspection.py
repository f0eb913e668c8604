"""Asks every node for details beyond its view. This is the only module that builds an `Inspection`.

Details are left out if the node lacks the command (FUNCTION before Redis 7, GETSLOTMIGRATIONS except in
Valkey 9 and Shoal) or denies it to this user. A node that disconnects meanwhile keeps its view but has no
facts.

If a node has few keys, they are listed, since their names give their slots. Otherwise its own slots are
counted. The other slots are counted only if that sum differs from the node's total.
"""

from collections import Counter
from collections.abc import Iterable
from functools import partial

from ctl.core.execute.connect.fleet import Fleet, concurrently
from ctl.core.execute.read.databases import filled_databases
from ctl.core.execute.read.gather import gather
from ctl.core.execute.read.hidden_keys import count_hidden
from ctl.core.execute.read.key_counts import count_keys_in
from ctl.errors import CtlError
from ctl.inspection import (
    NO_FACTS,
    Inspection,
    NodeFacts,
    parse_accounts,
    parse_config,
    parse_functions,
    parse_links,
    parse_migrations,
    parse_shared,
    parse_time_ms,
    parse_users,
)
from ctl.snapshot import Address, ClusterSnapshot, NodeView
from gossip.slots import SlotSet, slot_in
from node.resp.client import LinkError

QUESTIONS: tuple[tuple[str, ...], ...] = (
    ("CONFIG", "GET", "*"),
    ("FUNCTION", "LIST", "WITHCODE"),
    ("ACL", "LIST"),
    ("CLUSTER", "GETSLOTMIGRATIONS"),
    ("TIME",),
)
SHARED = ("CLUSTER", "SHARED")
LINKS = ("CLUSTER", "LINKS")
FEW_KEYS = 1000


async def inspect(fleet: Fleet, seeds: Iterable[Address], *, count_keys: bool = True) -> Inspection:
    """Inspects the cluster of `seeds`. Raises UnreachableError if no node answers."""
    snapshot = await gather(fleet, seeds, with_outsiders=True)
    return await inspection_of(fleet, snapshot, count_keys=count_keys)


async def inspection_of(
    fleet: Fleet, snapshot: ClusterSnapshot, *, count_keys: bool = True, links: bool = False
) -> Inspection:
    """The facts of the nodes that answered for `snapshot`; `count_keys` looks for keys in foreign slots.
    `links` asks for the bus links, of which N nodes list 2 * N * N.
    """
    facts: dict[str, NodeFacts] = {}
    suspect = snapshot.uncovered | _open_slots(snapshot)

    async def one(view: NodeView) -> None:
        try:
            facts[view.myself.node_id] = await _facts(
                fleet, view, suspect, count_keys=count_keys, links=links
            )
        except LinkError:
            facts[view.myself.node_id] = NO_FACTS

    await concurrently(partial(one, view) for view in snapshot.views)
    return Inspection(snapshot, facts)


def _open_slots(snapshot: ClusterSnapshot) -> SlotSet:
    return SlotSet(
        slot
        for view in snapshot.views
        for slot in (*view.myself.migrating.keys(), *view.myself.importing.keys())
    )


async def _facts(
    fleet: Fleet, view: NodeView, suspect: SlotSet, *, count_keys: bool, links: bool
) -> NodeFacts:
    is_shoal = "shoal_version" in view.info
    questions = [*QUESTIONS, *([LINKS] if links else []), *([SHARED] if is_shoal else [])]
    config, functions, users, migrations, now, *listed = await fleet.pipeline(view.address, questions)
    counted = await _count(fleet, view, suspect) if view.myself.is_primary and count_keys else None
    is_short = counted is not None and sum(counted.values()) != view.key_count
    return NodeFacts(
        config=parse_config(config),
        functions=parse_functions(functions),
        users=parse_users(users),
        migrations=parse_migrations(migrations),
        links=parse_links(listed[0]) if links else None,
        slot_keys=counted,
        now_ms=parse_time_ms(now),
        accounts=parse_accounts(users),
        hidden_keys=await count_hidden(fleet, view) if is_short else 0,
        shared=parse_shared(listed[-1]) if is_shoal else None,
    )


async def _count(fleet: Fleet, view: NodeView, suspect: SlotSet) -> dict[int, int] | None:
    """The key count of each non-empty slot; None if the node refuses to count."""
    own = view.myself.slots
    try:
        filled = await filled_databases(fleet, view.address)
    except CtlError:
        return None
    size = sum(filled.values())
    may_list = size <= FEW_KEYS and not view.undecided_slots
    if may_list and (listed := await _listed(fleet, view, filled)) is not None:
        return listed
    counts = await count_keys_in(fleet, view.address, own | suspect | view.undecided_slots)
    if counts is None:
        return None
    if size != sum(counts.values()):
        counts |= await count_keys_in(fleet, view.address, SlotSet.all() - own - suspect) or {}
    return {slot: count for slot, count in counts.items() if count}


async def _listed(fleet: Fleet, view: NodeView, databases: Iterable[int]) -> dict[int, int] | None:
    """Key counts by slot, from one SCAN per database; None if a SCAN is refused or does not finish."""
    found: Counter[int] = Counter()
    for db in databases:
        match await fleet.pipeline(view.address, [("SCAN", 0, "COUNT", FEW_KEYS)], db=db):
            case [[b"0", list(names)]]:
                keys = (name for name in names if isinstance(name, bytes))
                found.update(slot_in(db, key, has_unsharded=bool(view.unsharded)) for key in keys)
            case _:
                return None
    return found
