"""`ctl cluster call`"""

from pathlib import Path

import click

from ctl.core.commands.addresses import node_name
from ctl.core.commands.common import GLANCE_S, Addresses, json_option, run, target, target_options
from ctl.core.commands.passthrough import PassthroughVerb
from ctl.core.execute.connect.call import call_each
from ctl.core.execute.connect.redirects import REDIRECTS
from ctl.core.execute.read.gather import gather, require_joined, require_own_addresses
from ctl.core.execute.read.sharing import call_shared, messenger, sharing_prefix
from ctl.core.render import json_output, replies
from ctl.core.render.console import say
from ctl.errors import EXIT_FAILED
from ctl.roles.plan.failover import find_one
from ctl.snapshot import ClusterSnapshot, Member
from ctl.text import listed
from node.resp.client import Reply, ReplyError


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

    For all nodes of a Shoal cluster, CONFIG SET changes the cluster itself; with --node it lasts until the
    node restarts. ACL SETUSER, ACL DELUSER and ACL LOAD always change the cluster. Such a change succeeds
    although a node is down: ctl names that node, and it catches up when it returns.
    """
    where = target(addr, directory, user, password)
    notes: list[str] = []

    async def ask() -> dict[str, Reply]:
        async with where.fleet() as fleet:
            patience_s = None if sharing_prefix(args) is None else GLANCE_S
            snapshot = await gather(fleet, where.seeds, patience_s=patience_s, with_outsiders=True)
            chosen = select(require_joined(snapshot), node)
            require_own_addresses(chosen)
            if node == "all" and (shared := await call_shared(fleet, snapshot, args)) is not None:
                if not sharing_prefix(args):
                    notes.append(
                        f"the cluster's users are now those in the ACL file of {messenger(snapshot)}"
                    )
                if late := [member.name for member in chosen if str(member.address) not in shared]:
                    notes.append(f"{listed(late, 'is')} cut off or down, and will get the change later")
                return shared
            # A lost member may have no address, or one that is another member's now.
            at = {m.address: m for m in sorted(chosen, key=lambda m: m.reachable)}
            asked = {m: m.address for m in chosen if m.address and at[m.address] is m}
            found = {str(each.node): each.reply for each in await call_each(fleet, [*asked.values()], args)}
            return found | {
                m.node_id[:8]: ReplyError("its address is unknown") for m in chosen if m not in asked
            }

    answers = run(ask)
    errors = [reply for reply in answers.values() if isinstance(reply, ReplyError)]
    if as_json:
        say(json_output.text({name: replies.to_json(reply) for name, reply in answers.items()}))
    else:
        for name, reply in answers.items():
            say("\n".join(replies.lines(reply) if len(answers) == 1 else replies.of_node(name, reply)))
        if any(error.code in REDIRECTS for error in errors):
            say("ctl: `ctl shell` sends a command only to the node that has its key", err=True)
    for note in () if errors else notes:
        say(f"ctl: {note}", err=True)
    if errors:
        ctx.exit(EXIT_FAILED)


def select(snapshot: ClusterSnapshot, name: str) -> list[Member]:
    """The members that --node selects. Raises PlanError for an unknown name."""
    primaries = tuple(member for member in snapshot.primaries if member not in snapshot.witnesses)
    groups = {"all": snapshot.members, "primaries": primaries, "replicas": snapshot.replicas}
    return list(groups[name]) if name in groups else [find_one(snapshot, name)]
