"""`ctl cluster call`"""

from __future__ import annotations

from pathlib import Path

import click

from ctl.commands.addresses import node_name
from ctl.commands.common import Addresses, json_option, run, target, target_options
from ctl.commands.passthrough import PassthroughVerb
from ctl.errors import EXIT_FAILED
from ctl.execute.call import NodeReply, call_each
from ctl.execute.gather import gather, require_own_addresses
from ctl.execute.redirects import REDIRECTS
from ctl.plan.failover import find_one
from ctl.render import json_output, replies
from ctl.render.console import say
from ctl.snapshot import ClusterSnapshot, Member
from node.resp.client import ReplyError


@click.command("call", cls=PassthroughVerb, example="ctl cluster call --node primaries CONFIG GET maxmemory")
@click.argument("args", nargs=-1, required=True, metavar="CMD...", type=click.UNPROCESSED)
@click.option(
    "--node", type=node_name, default="all", show_default=True, help="all, primaries, replicas, or one node."
)
@target_options
@json_option
@click.pass_context
def command(
    ctx: click.Context,
    args: tuple[str, ...],
    node: str,
    addr: Addresses | None,
    directory: Path,
    user: str | None,
    password: str | None,
    as_json: bool,
) -> None:
    """Run a command on all or some nodes.

    Options may stand before or after the command; everything after -- is sent as it is. Exits with 1 when a
    node answers with an error, or not at all. To read or write keys, use `ctl shell`.
    """
    where = target(addr, directory, user, password)

    async def ask() -> list[NodeReply]:
        async with where.fleet() as fleet:
            chosen = select(await gather(fleet, where.seeds), node)
            require_own_addresses(chosen)
            # A lost member's address may be another member's now.
            nodes = {m.address: m.address for m in sorted(chosen, key=lambda m: m.reachable) if m.address}
            return await call_each(fleet, [nodes.pop(m.address) for m in chosen if m.address in nodes], args)

    answers = run(ask)
    if as_json:
        say(json_output.text({str(answer.node): replies.to_json(answer.reply) for answer in answers}))
    else:
        for answer in answers:
            _show(answer, alone=len(answers) == 1)
        if any(isinstance(each.reply, ReplyError) and each.reply.code in REDIRECTS for each in answers):
            say("ctl: `ctl shell` sends a command only to the node that has its key", err=True)
    if any(answer.failed for answer in answers):
        ctx.exit(EXIT_FAILED)


def select(snapshot: ClusterSnapshot, name: str) -> list[Member]:
    """The members that --node selects. Raises PlanError for an unknown name."""
    primaries = tuple(member for member in snapshot.primaries if member not in snapshot.witnesses)
    groups = {"all": snapshot.members, "primaries": primaries, "replicas": snapshot.replicas}
    return list(groups[name]) if name in groups else [find_one(snapshot, name)]


def _show(answer: NodeReply, *, alone: bool) -> None:
    say("\n".join(replies.lines(answer.reply) if alone else replies.of_node(str(answer.node), answer.reply)))
