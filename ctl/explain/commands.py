"""`ctl cluster explain`"""

from functools import partial
from pathlib import Path

import click

from ctl.core.commands.addresses import node_name
from ctl.core.commands.common import Addresses, ClusterTarget, Verb, json_option, run, target, target_options
from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.read.gather import gather
from ctl.core.execute.read.inspection import inspection_of
from ctl.core.render import json_output
from ctl.core.render.console import say, stdout
from ctl.errors import UsageError
from ctl.explain.execute import count_keys, failure_reports, find_key, find_successor
from ctl.explain.plan.node import explain_node
from ctl.explain.plan.slot import Explanation, Subject, choose, explain_key, explain_slot
from ctl.explain.render import document, print_explanation
from ctl.inspection import Inspection
from ctl.snapshot import ClusterSnapshot
from ctl.urls import SCHEMES, resembles_url
from gossip.slots import SLOT_COUNT


@click.command("explain", cls=Verb, example="ctl cluster explain user:1001")
@click.argument("what", required=False, metavar="KEY|NODE|SLOT")
@click.option("--key", help="Explain this key.")
@click.option("--slot", type=click.IntRange(0, SLOT_COUNT - 1), help="Explain this slot.")
@click.option("--node", type=node_name, help="Explain this node: an address, a port, an ID or an ID prefix.")
@click.option("--db", type=click.IntRange(0), default=0, help="The key's database, where there are several.")
@partial(target_options, key_option="--cert-key")
@json_option
def command(
    what: str | None,
    key: str | None,
    slot: int | None,
    node: str | None,
    db: int,
    addr: Addresses | None,
    directory: Path,
    user: str | None,
    password: str | None,
    as_json: bool,
) -> None:
    """Explain where a key or slot is, or the state of a node.

    Without an option, the argument is a node if it names one, a slot if it is a number below 16384, and else
    a key. Each sentence comes with its evidence from each node. Nothing is changed.
    """
    if sum(each is not None for each in (what, key, slot, node)) != 1:
        raise UsageError(
            "explain takes exactly one argument", "Give a key, a node or a slot, or one of the options."
        )
    if what is not None and what.lower().startswith(SCHEMES):  # other URLs are likely to be keys
        node, what = node_name(what), None
    where = target(addr, directory, user, password)

    async def ask(where: ClusterTarget) -> Explanation:
        async with where.fleet() as fleet:
            snapshot = await gather(fleet, where.seeds)
            subject = choose(
                snapshot, what and _resolved(snapshot, what), key=key, slot=slot, node=node, db=db
            )
            inspection = await inspection_of(fleet, snapshot, count_keys=False, links=True)
            return await _explain(fleet, inspection, subject, db)

    explanation = run(lambda: ask(where))
    if as_json:
        say(json_output.text(document(explanation)))
    else:
        print_explanation(stdout(), explanation)


def _resolved(snapshot: ClusterSnapshot, text: str) -> str:
    """Resolves `text` only if it ends in a node's port, because keys such as user:42 look like addresses."""
    ports = {str(member.address.port) for member in snapshot.members if member.address}
    return node_name(text) if text.partition(":")[2] in ports and not resembles_url(text) else text


async def _explain(fleet: Fleet, inspection: Inspection, subject: Subject, db: int) -> Explanation:
    snapshot = inspection.snapshot
    if subject.member is not None:
        reports = await failure_reports(fleet, snapshot, subject.member.node_id)
        successor = await find_successor(fleet, snapshot, subject.member)
        return explain_node(inspection, subject.member, reports, successor)
    counts = await count_keys(fleet, snapshot, subject.slot)
    if subject.kind == "slot":
        return explain_slot(inspection, subject.slot, counts)
    copies = await find_key(fleet, snapshot, subject.key, subject.slot, counts, db)
    return explain_key(inspection, subject.key, counts, copies, db)
