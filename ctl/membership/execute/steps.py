"""The steps that start, stop, add and remove nodes, and that change roles and voters."""

from collections.abc import Collection
from functools import partial

import trio

from ctl.access.plan.copy_users import plan_user_copy
from ctl.changes.execute.journal.context import ChangeContext, addresses
from ctl.changes.plan.change import (
    Attach,
    CopyUsers,
    Failover,
    Join,
    Leave,
    SetVoters,
    Start,
    Stop,
)
from ctl.changes.plan.only_copy import may_have_data_file, require_other_copy, require_outsider
from ctl.core.execute.bus_probe import require_announced
from ctl.core.execute.read.gather import gather_only, pause_after, refused, view_of
from ctl.core.execute.read.inspection import inspection_of
from ctl.core.execute.read.sharing import give_key, publish, shares_users
from ctl.core.execute.read.users import give_users, save, shared_users
from ctl.core.execute.runner import run
from ctl.core.plan.engines import is_supported_shoal
from ctl.core.plan.steps import Event, Plan, Waiting
from ctl.errors import CtlError, RevertedError, UnreachableError
from ctl.inspection import parse_library_codes
from ctl.local.execute import membership as local_growth
from ctl.local.execute.cluster import LocalCluster, kept_files, wait_ready
from ctl.local.execute.kept_files import move_kept_copies
from ctl.local.execute.node_conf import password_in
from ctl.local.execute.node_files import read_text
from ctl.local.execute.ports import require_free
from ctl.local.execute.reservations import reserved_ports
from ctl.local.execute.save_state import save_state
from ctl.machines.execute import nodes as machines
from ctl.membership.execute.create import with_new_id
from ctl.membership.plan.add_remove import is_needed_there, needs_new_id
from ctl.membership.plan.create import require_empty
from ctl.membership.plan.steps import plan_attach, plan_join, plan_leave
from ctl.restarts.execute.rolling import promote
from ctl.roles.execute.durable import directives_for, write_alone
from ctl.roles.execute.voters import await_records, set_voters
from ctl.roles.plan.failover import find_one
from ctl.roles.plan.records import lacking_records
from ctl.roles.plan.voters import SWITCH_BACK, before_leaving, voter_steps
from ctl.settings.execute import call_member, save_directives, set_directives
from ctl.slots.execute.receivers import relies_on_snapshots, repeat_failed_saves, save_receiver
from ctl.snapshot import Address, ClusterSnapshot, Member, NodeView, server_name
from ctl.text import listed, name_of
from node.resp.client import LinkError, ReplyError


def _is_outside(node: NodeView, snapshot: ClusterSnapshot) -> bool:
    """Whether it has met none of the members."""
    return snapshot.identities.isdisjoint(line.node_id for line in node.others)


async def is_in_use_elsewhere(context: ChangeContext, address: Address) -> bool:
    """Whether the node is an outsider with slots, keys or peers. A handshake may be ours, and is ignored."""
    snapshot = await context.look()
    return any(
        snapshot.identities.isdisjoint(view.by_id)
        and (view.myself.slots or view.key_count or not all(line.in_handshake for line in view.others))
        for view in (await gather_only(context.fleet, [address])).views
    )


def _local(context: ChangeContext) -> LocalCluster:
    if context.local is None:
        raise CtlError("this plan starts or stops nodes", "Name their cluster with --dir or --cluster.")
    return context.local


async def start_node(context: ChangeContext, step: Start) -> None:
    if context.deployed is not None:
        context.deployed = await machines.start_node(context.deployed, step.address, context.fleet)
        return
    cluster = _local(context)
    pattern, login = local_growth.pattern(cluster), context.credentials
    lacks_login = bool(login.user) or (login.password or "") != password_in(
        read_text(cluster.conf_path(pattern))
    )
    for note in await save_state(cluster, [pattern], context.fleet, with_shared=lacks_login):
        context.note(note)
    async with reserved_ports(lambda _: [step.address.port]):
        require_free(cluster.host, {step.address.port} - {node.port for node in cluster.running})
        context.local = local_growth.start_node(cluster, step.address.port, step.without, step.zone)
        node = next(node for node in context.local.nodes if node.port == step.address.port)
        await wait_ready(context.local, [node], context.fleet, timeout_s=context.timeout_s)
    await context.regain()  # nothing renews the lock while a process is being started


async def stop_node(context: ChangeContext, step: Stop) -> None:
    if step.remove:
        require_outsider(await context.look(), step.address)
        for note in kept_files(context.local, [step.address.port]) if context.local else ():
            context.note(note)
    await _end_node(context, step.address, remove=step.remove)


async def _end_node(context: ChangeContext, address: Address, *, remove: bool) -> None:
    """Stops a node that ctl has started. With `remove`, deletes its files, but no kept copies."""
    if context.deployed is not None:
        context.deployed = await machines.stop_node(
            context.deployed, address, context.note_once, remove=remove
        )
        return
    cluster = _local(context)
    for node in (each for each in cluster.nodes if remove and each.port == address.port):
        move_kept_copies(cluster, node, lambda event: context.note(event.text))
    context.local = await local_growth.end_node(cluster, address.port, remove=remove)


async def copy_users(context: ChangeContext, step: CopyUsers) -> None:
    """Gives the new node those of the step's users that are still identical on all members."""
    snapshot = await context.look()
    members = [view.address for view in snapshot.views if view.address != step.address]
    same = await shared_users(context.fleet, members)
    newcomer = await view_of(context.fleet, step.address)
    if _is_outside(newcomer, snapshot):
        require_empty([newcomer])
    server = server_name(newcomer.info)
    wanted = {name: rules for name, rules in same.items() if name in step.users}
    if await give_users(context.fleet, step.address, server, wanted):
        try:
            await save(context.fleet, step.address)
        except CtlError as error:
            context.note(f"{step.address} will lose these users when it restarts: {error.text}.")


async def _run(context: ChangeContext, plan: Plan) -> None:
    await run(plan, context.fleet, partial(_say_waiting, context), timeout_s=context.timeout_s)


def _say_waiting(context: ChangeContext, event: Event) -> None:
    if isinstance(event, Waiting):
        context.say(event.missing)


async def join(context: ChangeContext, step: Join) -> None:
    newcomer = await view_of(context.fleet, step.address)
    if step.node and newcomer.myself.node_id != step.node:
        raise CtlError(f"{step.address} is no longer the node that the plan was made for")
    snapshot = await context.look()
    members = [view for view in snapshot.views if view.myself.node_id != newcomer.myself.node_id]
    if newcomer.voter_set is None and snapshot.named_voters:
        raise CtlError(f"{step.address} does not support named voters", SWITCH_BACK)
    if _is_outside(newcomer, snapshot):
        require_empty([newcomer])
        if (step.node or needs_new_id(newcomer)) and server_name(newcomer.info).startswith("shoal"):
            await _drop_definitions(context, newcomer.address)
        if needs_new_id(newcomer) and not step.node:
            newcomer = await with_new_id(context.fleet, newcomer, context.note)
    await give_key(context.fleet, members, newcomer.address)
    await _give_mode(context, newcomer, members)
    await _run(context, plan_join(members, newcomer, must_serve=not context.joins_replica))
    on_event = partial(_say_waiting, context)
    await require_announced(context.fleet, [*members, newcomer], [newcomer], on_event, context.timeout_s)
    await _copy_functions(context, [view for view in members if view.myself.slots], newcomer)
    await _note_differences(context, members, newcomer)


async def _drop_definitions(context: ChangeContext, node: Address) -> None:
    """Drops a newcomer's search indexes. Definitions merge by time, so they could replace the cluster's."""
    names, reset = await context.fleet.pipeline(node, [("FT._LIST",), ("CLUSTER", "RESET", "SOFT")])
    own = [name_of(each) for each in names if isinstance(each, bytes)] if isinstance(names, list) else []
    if isinstance(reset, ReplyError):
        if own:
            raise refused(node, "CLUSTER RESET, which drops its own search indexes", reset)
        context.note(
            f"{node} refuses CLUSTER RESET, so an index that was dropped there may be dropped everywhere."
        )
    elif own:
        context.note(f"{node} gets the cluster's search indexes in place of its own: {listed(own)}.")


async def _note_differences(context: ChangeContext, members: list[NodeView], newcomer: NodeView) -> None:
    """Reports what the node lacks, unless the plan has: the members may have changed since."""
    looked = await inspection_of(context.fleet, ClusterSnapshot((*members, newcomer)), count_keys=False)
    left = plan_user_copy(looked, newcomer)
    for risk in left.risks:
        context.note_once(risk)
    if left.users:
        context.note(f"These ACL users are missing or differ on {newcomer.address}: {', '.join(left.users)}.")
    for command, field in (("ACL LIST", "users"), ("FUNCTION LIST", "functions")):
        if all(getattr(looked.facts_of(view), field) is None for view in members):
            context.note(f"{newcomer.address} may lack the others' {field}, because {command} is refused.")


async def _give_mode(context: ChangeContext, newcomer: NodeView, members: list[NodeView]) -> None:
    """Gives a joining node the cluster's mode, since it may be promoted."""
    if not (values := await directives_for(context.fleet, newcomer, members)):
        return
    member = ClusterSnapshot((newcomer,)).member(newcomer.myself.node_id)
    assert member is not None
    await set_directives(context, member, values)
    shown = ", ".join(map(" ".join, values.items()))
    try:
        await save_directives(context, member, values)
    except CtlError as error:
        if not (is_supported_shoal(member.server) and await shares_users(context.fleet, members[0].address)):
            context.note(f"{newcomer.address} has {shown} only until it restarts: {error.text}.")
            return
        await publish(context.fleet, ClusterSnapshot(tuple(members)), values)
    context.note(f"{newcomer.address} now has the cluster's {shown}.")


async def restore_roles(context: ChangeContext, nodes: Collection[str]) -> None:
    """Makes `nodes` (ids) primaries again if they were when the plan was made, with their former replicas.

    A primary that gives away its last slot becomes a replica of the new owner, and so do its replicas. It has
    no data of its own then; a soft reset and a new MEET make it an empty primary. The FLUSHALL is for those
    replicas: redis-server does not replicate the flush of a reset, so a replica that shared its primary would
    continue from its offset and keep that primary's data. A named voter cannot be reset, so it gives up its
    vote until it has rejoined.
    """
    for node in nodes:
        snapshot = await context.look()
        seat, member = context.roster.seat(node), snapshot.member(node)
        if seat is None or seat.primary is not None or member is None or member.is_primary:
            continue
        if member.line.primary_id in context.roster.shard_of(
            node
        ):  # a failover: its successor takes the slots
            continue
        if member.view is None:
            raise UnreachableError(f"{member.name} does not answer: {member.reason}")
        require_other_copy(snapshot, member)
        context.check_lock()
        for step in before_leaving(snapshot, [node]):
            await change_voters(context, step)
        await call_member(context, member, "CLUSTER RESET", "CLUSTER", "RESET", "SOFT")
        await write_alone(context.fleet, member.view.address, "FLUSHALL", "FLUSHALL")
        await join(context, Join(node, member.view.address))
        for follower in snapshot.replicas:
            if follower.node_id != node and context.roster.primary_of(follower.node_id) == node:
                await attach(context, Attach(follower.node_id, None, node, None))
    if not set(context.roster.voters).isdisjoint(nodes):
        snapshot = await context.look()
        if snapshot.identities.issuperset(context.roster.voters):
            for step in voter_steps(snapshot, context.roster.voters):
                await change_voters(context, step)


async def restore_empty_primary(context: ChangeContext, node: str) -> None:
    """Like `restore_roles`, for a target that had no slots, and has just given back all that it got.

    Its shard is copying the receiver, and a node refuses commands while it loads. So this waits for the sync.
    """
    seat = context.roster.seat(node)
    if seat is None or seat.slots:
        return
    shard, deadline_s = context.roster.shard_of(node), trio.current_time() + context.timeout_s
    while True:
        snapshot = await context.look()
        members = [m for m in snapshot.members if m.node_id in shard]
        members = [m for m in members if m.reachable or m.reason.startswith("LOADING")]
        if snapshot.member(node) not in members or any(m.reachable and m.is_primary for m in members):
            return
        behind = [m.name for m in members if m.link_state != "up" or m.line.primary_id in shard]
        if not behind or trio.current_time() > deadline_s:
            break
        context.say(f"{listed(behind, 'is')} still synchronising")
        await pause_after(snapshot.views)
    await restore_roles(context, [node])


async def _copy_functions(context: ChangeContext, members: list[NodeView], newcomer: NodeView) -> None:
    """Loads the function libraries that are identical on all `members` into the new node, since clients
    will call them there once it has slots.
    """
    phrases = []
    for view in members:
        [reply] = await context.fleet.pipeline(view.address, [("FUNCTION", "LIST", "WITHCODE")])
        if not isinstance(reply, ReplyError):
            phrases.append(parse_library_codes(reply))
    for name, code in phrases[0].items() if phrases else ():
        if all(each.get(name) == code for each in phrases):
            what = f"the function library {name}"
            await write_alone(context.fleet, newcomer.address, what, "FUNCTION", "LOAD", "REPLACE", code)


async def _look_once_loaded(context: ChangeContext, node: str) -> ClusterSnapshot:
    """Takes a snapshot once `node` has loaded; until then Redis 7.0 refuses CLUSTER. Raises CtlError."""
    deadline_s = trio.current_time() + context.timeout_s
    while True:
        snapshot = await context.look()
        if (member := snapshot.member(node)) is None or not member.reason.startswith("LOADING"):
            return snapshot
        if trio.current_time() > deadline_s:
            raise RevertedError(f"{member.name} is still loading its data", "Allow more time with --timeout.")
        context.say(f"{member.name} is loading its data")
        await pause_after(snapshot.views)


async def leave(context: ChangeContext, step: Leave) -> None:
    snapshot = await (context.look() if step.stop else _look_once_loaded(context, step.node))
    followers = [member.name for member in snapshot.replicas_of(step.node) if member.reachable]
    member = snapshot.member(step.node)
    if followers or (member is not None and member.line.slots):
        kept = f"replicas ({', '.join(followers)})" if followers else "slots"
        raise CtlError(f"{member.name if member else step.node[:8]} still has {kept}")
    if step.node in snapshot.named_voters:
        raise CtlError(
            f"{context.roster.name(step.node)} is still a voter", "Name others with `ctl cluster voters`."
        )
    if member is not None:
        require_other_copy(snapshot, member)
        await _save_successors(context, snapshot, member)
    is_reused = any(v.address == step.address and v.myself.node_id != step.node for v in snapshot.views)
    if step.address is not None and step.stop and not is_reused:
        await _end_node(context, step.address, remove=context.delete_first)
        context.seeds = tuple(address for address in addresses(snapshot) if address != step.address)
        snapshot = await context.look()
    elif step.address is not None and step.address not in addresses(snapshot):
        # The other nodes may have forgotten the leaving node already, but it needs its commands too.
        alone = await gather_only(context.fleet, [step.address])
        own = [view for view in alone.views if view.myself.node_id == step.node]
        snapshot = ClusterSnapshot((*snapshot.views, *own), snapshot.unreachable)
    await _run(context, plan_leave(snapshot, step.node))
    left = [view.address for view in snapshot.views if view.myself.node_id == step.node]
    # The removed node may keep answering, but knows no other node, so it is no use as a seed.
    context.seeds = tuple(seed for seed in context.seeds if seed not in left)
    for view in snapshot.views:
        if view.address in left:
            await _prepare_reuse(context, view)


async def _save_successors(context: ChangeContext, snapshot: ClusterSnapshot, leaver: Member) -> None:
    """Makes the leaver's successors save, if its file may be the only one with some keys. Raises CtlError.

    That applies to a shard's last replica, and to a primary that another tool has emptied.
    """
    seat = context.roster.seat(leaver.node_id)
    if not (seat and not seat.slots and leaver.view and may_have_data_file(leaver.view.info)):
        return
    await repeat_failed_saves(context, snapshot, ())
    for owner in snapshot.slot_owners:
        is_successor = leaver.is_primary or {*snapshot.replicas_of(owner.node_id)} == {leaver}
        if is_successor and owner.view and await relies_on_snapshots(context, owner.view):
            try:
                await save_receiver(context, owner.view, is_required=True)
            except CtlError as error:
                raise RevertedError(error.text, error.hint, status=error.status) from error


async def _prepare_reuse(context: ChangeContext, view: NodeView) -> None:
    """Saves a node that was reset. Otherwise a restart would load its old keys, and claim their slots."""
    commands: list[tuple[str, ...]] = [("SAVE",)]
    if view.info.get("aof_enabled") == "1":
        commands.append(("BGREWRITEAOF",))
    if context.renew_ids:
        commands.append(("CLUSTER", "RESET", "HARD"))
    for command in commands:
        try:
            await context.fleet.call(view.address, *command)
        except (LinkError, ReplyError) as error:
            failure = f"{' '.join(command)} failed on the removed node {view.address} ({error})."
            context.note(f"{failure} Delete its files before it starts again.")


async def attach(context: ChangeContext, step: Attach) -> None:
    snapshot = await _look_once_loaded(context, step.node)
    replica = _member_of(snapshot, step)
    primary = context.primary(snapshot, step.primary)
    if is_needed_there(snapshot, replica, step):
        primary = context.primary(snapshot, replica.line.primary_id or "")
    if replica.line.primary_id not in context.roster.shard_of(primary.node_id):
        require_other_copy(snapshot, replica)
    assert replica.view is not None
    await _run(context, plan_attach(addresses(snapshot), replica.view, primary.node_id))


async def fail_over(context: ChangeContext, step: Failover) -> None:
    snapshot = await context.look()
    if find_one(snapshot, step.node).is_primary:
        return
    report = await promote(context.fleet, snapshot, step.node, context.say, context.timeout_s)
    context.interruption.add(report.writes_refused_ms or 0, report.write_errors)
    await context.regain()  # the lock's shard may have paused its writes


def _member_of(snapshot: ClusterSnapshot, step: Attach) -> Member:
    for member in snapshot.members:
        if member.view and (
            member.node_id == step.node or (not step.node and member.address == step.address)
        ):
            return member
    raise UnreachableError(f"{step.address or step.node[:8]} does not answer")


async def change_voters(context: ChangeContext, step: SetVoters) -> None:
    snapshot = await context.look()
    joined = [m.node_id for m in snapshot.members if m.reachable and m.address == step.address]
    if step.address is not None and not joined:
        raise UnreachableError(f"{step.address} does not answer")
    voters = {*step.voters, *joined}
    await set_voters(context.fleet, addresses(snapshot), voters, context.say, timeout_s=context.timeout_s)
    await await_missing_records(context, snapshot)


async def await_missing_records(context: ChangeContext, snapshot: ClusterSnapshot) -> None:
    """Waits for the records that appear once voters are named and the nodes are durable."""
    if lacking_records(snapshot):
        await await_records(context.fleet, addresses(snapshot), context.say, timeout_s=context.timeout_s)
