"""Other ways to what the key browser reads in INFO, which `-@dangerous` denies. `view.info` is empty then."""

from contextlib import suppress
from dataclasses import replace
from functools import partial

import trio

from ctl.core.execute.connect.fleet import Fleet, concurrently
from ctl.core.plan.proxy import DATABASES
from ctl.dashboard.execute.keys.connection import pairs
from ctl.inspection import parse_links
from ctl.snapshot import ClusterSnapshot, NodeView
from node.resp.client import LinkError, Reply, ReplyError


def run_id_from(links: Reply) -> str:
    """Stands in for the run ID: when the oldest inbound link of CLUSTER LINKS was made.

    That changes with a restart, and rarely otherwise. Outbound links to a dead node are made over and over.
    """
    return str(min((link.created_ms for link in parse_links(links) or () if not link.outgoing), default=0))


async def with_databases(
    fleet: Fleet, snapshot: ClusterSnapshot, db: int, patience_s: float
) -> ClusterSnapshot:
    """Adds INFO's key counts and unsharded databases, as far as DBSIZE shows them in the usual databases and
    in `db`. Only an unsharded database redirects that command.
    """
    views = {view.address: view for view in snapshot.views}
    numbers = sorted({*range(DATABASES), db})
    commands = [each for number in numbers for each in (("SELECT", number), ("DBSIZE",))]

    async def probe(view: NodeView) -> None:
        with suppress(LinkError, ReplyError):  # a search reports the node if it needs it
            replies = pairs((await fleet.pipeline(view.address, [*commands, ("SELECT", 0)]))[:-1])
            sizes = {n: size for n, (ok, size) in zip(numbers, replies, strict=True) if ok == b"OK" or not n}
            info = {f"db{n}": f"keys={size}" for n, size in sizes.items() if isinstance(size, int) and size}
            if any(isinstance(size, ReplyError) and size.code == "MOVED" for size in sizes.values()):
                info["cluster_unsharded_databases"] = str(max(sizes))
            views[view.address] = replace(view, info=info)

    if not (denied := [view for view in snapshot.views if not view.info]):
        return snapshot
    with trio.move_on_after(patience_s):
        await concurrently(partial(probe, view) for view in denied)
    return replace(snapshot, views=tuple(views.values()))
