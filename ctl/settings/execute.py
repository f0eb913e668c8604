"""The step that sets directives on the nodes, saves them, and sets them back if a node refuses."""

from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import replace

import trio

from ctl.access.execute.default_user import set_password
from ctl.access.plan.certificates import (
    AUTHORITY,
    PAIR,
    has_separate_client,
    is_for_servers_only,
    verifies_peers,
)
from ctl.access.plan.passwords import DEFAULT, SENTINELS, hash_of, is_among
from ctl.changes.execute.journal.context import ChangeContext, addresses
from ctl.changes.plan.change import (
    Configure,
    Roster,
)
from ctl.core.execute.bus_probe import connects_over_tls
from ctl.core.execute.read.aof import NoAofError, await_aof, has_failing_aof
from ctl.core.execute.read.gather import refused
from ctl.core.execute.read.settings import readable_settings
from ctl.core.execute.read.sharing import can_share, publish
from ctl.core.execute.read.users import rewrite_config
from ctl.core.plan import proxy
from ctl.errors import CtlError, RevertedError, UnreachableError
from ctl.health.plan.findings.drift import is_shareable
from ctl.local.execute import membership as local_growth
from ctl.local.execute.first_aof import loaded_aof
from ctl.local.execute.includes import copy_included_edits
from ctl.local.execute.node_files import save_data
from ctl.local.execute.save_state import keeping_edits
from ctl.roles.execute.voters import await_records
from ctl.roles.plan.durable import CONFIRMED, POLICY
from ctl.roles.plan.modes import CACHE
from ctl.snapshot import Address, ClusterSnapshot, Member
from ctl.text import listed
from node.resp.client import ConnectionLost, LinkError, ReplyError, TlsFailed

_NEEDED_IN_FILES = {"requirepass", "masterauth", "appendonly", "save", proxy.PORT, proxy.TLS_PORT}
"""A file must not keep an old password, and ctl looks up the others there while a node is stopped."""


def with_newcomers(step: Configure, roster: Roster, snapshot: ClusterSnapshot) -> Configure:
    """Treats the nodes that have joined since the plan was made like the others of their kind."""
    sentinels = {member.node_id for member in snapshot.members if is_among(member, (SENTINELS,))}
    before, passwords = dict(step.before), dict(step.passwords)
    for new in (member.node_id for member in snapshot.members if roster.seat(member.node_id) is None):
        if kin := [node for node in step.before if (node in sentinels) == (new in sentinels)]:
            before[new], passwords[new] = before[kin[0]], passwords.get(kin[0], "")
    return replace(step, before=before, passwords=passwords)


async def configure(context: ChangeContext, step: Configure, *, backward: bool) -> None:
    """Configures all nodes or none: if one refuses, the earlier ones get their old values back."""
    snapshot = await context.look()
    step = with_newcomers(step, context.roster, snapshot)
    wanted = step.before if backward else dict.fromkeys(step.before, step.values)
    nodes = [member for member in snapshot.members if member.node_id in wanted]
    shares = step.rewrite and any(map(is_shareable, step.values)) and await can_share(context.fleet, snapshot)
    is_shared = shares and all(map(is_shareable, step.values))
    silent = [member.name for member in nodes if not member.reachable]
    if silent and (not is_shared or "requirepass" in step.values):
        raise UnreachableError(f"{listed(silent, 'does')} not answer")
    nodes = [member for member in nodes if member.reachable]
    await (_set_back if backward else _set_all)(context, step, nodes)
    try:
        for member in nodes:
            address, is_new = _address_of(member), _has_aof(wanted[member.node_id])
            if (is_new or step.rewrite) and not is_among(member, (SENTINELS,)):
                aof = loaded_aof(context.local, address)
                await await_aof(context.fleet, address, context.say, is_new=is_new, aof=aof)
    except NoAofError as error:
        if backward or context.is_step_resumed:
            raise
        await _set_back(context, step, nodes)
        raise RevertedError(error.text, f"Nothing was changed. {error.hint}") from error
    if "requirepass" in step.values:
        with trio.CancelScope(shield=True):  # or no password would work on all nodes
            await _set_passwords(context, step, nodes, backward=backward)
    for member in nodes:
        earlier = step.values if backward else step.before[member.node_id]
        if _has_aof(earlier) and not _has_aof(wanted[member.node_id]):
            await _replace_aof(context, member)
    if context.local is not None and context.local.credentials.tls is not None:
        renamed: dict[tuple[str, str], str] = {}
        for node, values in wanted.items():
            former = step.values if backward else step.before[node]
            renamed |= {(name, former[name]): value for name, value in values.items()}
        context.local = local_growth.with_files(context.local, renamed)
    if step.rewrite:
        is_saved = shares and await _share(context, snapshot, step, backward=backward) and is_shared
        if not is_saved or step.values.keys() & _NEEDED_IN_FILES:  # a rewrite saves temporary values too
            await _rewrite_all(context, step, nodes, backward=backward, is_saved=is_saved)
    elif "requirepass" in step.values and not backward:
        await _note_acl_files(context, nodes)
    if snapshot.named_voters and step.values.keys() & {CACHE, CONFIRMED, POLICY}:
        await await_records(context.fleet, addresses(snapshot), context.say, timeout_s=context.timeout_s)


async def _share(
    context: ChangeContext, snapshot: ClusterSnapshot, step: Configure, *, backward: bool
) -> bool:
    """Whether the cluster has saved the values. If not, the files of all nodes will do. Raises CtlError."""
    context.check_lock()
    for conf in map(context.local.conf_path, context.local.running) if context.local else ():
        with suppress(CtlError):
            copy_included_edits(conf)  # or an earlier edit would count from the next start, and win
    texts = None if backward else dict(step.values)
    try:
        notes = await publish(context.fleet, snapshot, step.values, texts=texts)
    except CtlError as error:
        if not (backward or all(member.reachable for member in snapshot.members)):
            raise
        notes = [f"{error.text}."]
    for note in notes:
        context.note(note)
    return not notes


async def _rewrite_all(
    context: ChangeContext, step: Configure, nodes: list[Member], *, backward: bool, is_saved: bool
) -> None:
    """A node may never be able to save. So its refusal stops neither the others nor a rollback."""
    refusals: list[CtlError] = []
    for member in nodes:
        try:
            await save_directives(context, member, step.values)
        except CtlError as error:
            if is_saved:
                continue
            if not isinstance(error.__cause__, ReplyError):
                raise
            refusals.append(error)
    if refusals and not backward:
        login = " Log in with the new password." if "requirepass" in step.values else ""
        raise CtlError(
            "; ".join(error.text for error in refusals),
            "All nodes run with the new values, but these would lose them in a restart. Make their files "
            f"writable, and `{context.deployment.program} resume`. Under systemd, edit the files yourself "
            f"and add --no-rewrite.{login}",
        )
    for refusal in refusals:
        context.note(f"{refusal.text}. Check that its file has the former values.")


async def _note_acl_files(context: ChangeContext, nodes: list[Member]) -> None:
    for member in nodes:
        if (await readable_settings(context.fleet, _address_of(member), "aclfile")).get("aclfile"):
            context.note_once(
                "At a start, the ACL file overrides requirepass. Edit it too, or call ACL SAVE."
            )


def _has_aof(values: Mapping[str, str]) -> bool:
    return values.get("appendonly", "").lower() == "yes"


async def _replace_aof(context: ChangeContext, member: Member) -> None:
    """Takes the snapshot that the node now starts from, unless its AOF had failed. The change is then meant
    to allow writes again, and a failed snapshot would prevent that.
    """
    node, before = _address_of(member), member.view.info if member.view else {}
    if await readable_settings(context.fleet, node, "save") == {"save": ""}:
        context.note_once("Without an AOF or save points, a restart loses a node's keys.")
        return
    if has_failing_aof(before):
        context.note_once(f"A restart of {node} loses keys until you repair its disk and send BGSAVE.")
        return
    context.say(f"save {node}")
    try:
        await save_data(context.fleet, node)
    except CtlError as error:
        context.note_once(
            f"A restart before the next snapshot loses keys: {error.text}. Until then the node refuses "
            "writes, unless you set stop-writes-on-bgsave-error no."
        )


def _record_password(context: ChangeContext, password: str, restored: str) -> None:
    """Updates ctl's stored login, unless it is another user's or among the `restored` passwords."""
    recorded = context.local or context.deployed
    if recorded is None or (own := recorded.credentials).user not in (None, DEFAULT):
        return
    if not (own.password and restored and hash_of(own.password) in restored):
        context.local = context.local and local_growth.with_password(context.local, password)
        context.deployed = context.deployed and context.deployed.with_password(password)


async def _set_all(context: ChangeContext, step: Configure, nodes: list[Member]) -> None:
    is_unchecked = context.verb == "rotate-certificates" and context.local is None
    tests_trust = is_unchecked and await _can_test_trust(context, step, nodes)
    for at, member in enumerate(nodes):
        try:
            await set_directives(context, member, step.values)
        except CtlError as error:
            if context.is_step_resumed:  # clients may rely on the new values by now
                raise
            await _set_back(context, step, nodes[:at])
            if isinstance(error.__cause__, LinkError):  # the node may have the new values
                raise
            if is_among(member, (SENTINELS,)):  # one that cannot save keeps the values that it refuses
                with suppress(CtlError):
                    await _set_back(context, step, [member])
            raise RevertedError(error.text, "Nothing was changed.", status=error.status) from error
        if is_unchecked:
            await _try_certificate(context, step, nodes[: at + 1])
        if tests_trust and at == 1 and not await connects_over_tls(context.fleet, *nodes[:2]):
            await _set_back(context, step, nodes[:2])
            raise RevertedError(
                f"{nodes[0].name} cannot connect to {member.name} with the new certificate",
                "The former paths are set again. For a CA that the nodes do not trust, give --new-cacert.",
            )


async def _can_test_trust(context: ChangeContext, step: Configure, nodes: list[Member]) -> bool:
    """Whether the first two nodes connect before a change of certificates. ctl may trust more CAs."""
    if PAIR[0] not in step.values or len(nodes) < 2:
        return False
    if connects := await connects_over_tls(context.fleet, *nodes[:2]):
        return True
    if connects is False and context.is_step_resumed:  # the new certificate may be the reason
        with suppress(CtlError):  # the former files may be gone
            await _set_back(context, step, nodes[:2])
        if await connects_over_tls(context.fleet, *nodes[:2]):
            return True
    context.note_once(f"ctl cannot test whether the nodes' {AUTHORITY} verifies the new certificate.")
    return False


async def _try_certificate(context: ChangeContext, step: Configure, changed: list[Member]) -> None:
    """Connects to the node that was changed last: ctl cannot read its files, and open connections last."""
    address = _address_of(changed[-1])
    try:
        async with await context.deployment.fleet_of(address).connect(address) as client:
            await client.pipeline([("PING",)])  # TLS 1.3 refuses a client only after the handshake
            certificate = client.stream.peer_certificate
    except (TlsFailed, ConnectionLost) as error:
        await _set_back(context, step, changed)
        if AUTHORITY in step.values:
            raise RevertedError(
                f"ctl cannot connect to a node that trusts {step.values[AUTHORITY]}: {error}",
                "The former path is set again. That file must have the CA of the nodes and of ctl's --cert.",
            ) from error
        raise RevertedError(
            f"ctl cannot connect with the new certificate: {error}",
            "The former paths are set again. For another CA, give --new-cacert, and both CAs as --cacert.",
        ) from error
    if AUTHORITY not in step.values and len(context.roster.seats) > 1 and is_for_servers_only(certificate):
        settings = await readable_settings(context.deployment.fleet_of(address), address, "tls-*")
        if verifies_peers(settings) and not has_separate_client(settings):
            await _set_back(context, step, changed)
            raise RevertedError(
                "the new certificate is not valid for clients, so the nodes would refuse each other",
                "The former paths are set again. Its extended key usage must include clientAuth.",
            )


async def _set_back(context: ChangeContext, step: Configure, nodes: list[Member]) -> None:
    for member in nodes:
        await set_directives(context, member, step.before[member.node_id])


async def _set_passwords(
    context: ChangeContext, step: Configure, nodes: list[Member], *, backward: bool
) -> None:
    """Sets requirepass last and alone: a node that refuses another value would apply the old one again."""
    for at, member in enumerate(nodes):
        password = (step.before[member.node_id] if backward else step.values)["requirepass"]
        rules = step.passwords.get(member.node_id, "") if backward else ""
        try:
            context.check_lock()
            await set_password(context.fleet, _address_of(member), password, rules)
        except CtlError:
            if not backward:
                await _set_passwords(context, step, nodes[:at], backward=True)
                await _set_back(context, step, [other for other in nodes if other is not member])
            raise
        if not step.passwords.get(member.node_id):
            context.note_once("Check the default user's passwords: ctl could not read them with ACL LIST.")
        if member is nodes[-1]:
            _record_password(context, password, rules)


async def set_directives(context: ChangeContext, member: Member, values: Mapping[str, str]) -> None:
    """Leaves requirepass to `_set_passwords`."""
    values = {name: value for name, value in values.items() if name != "requirepass"}
    if not values:
        return
    args = [arg for pair in values.items() for arg in pair]
    command = (*context.deployment.config_command(_address_of(member)), "SET")
    await call_member(context, member, " ".join((*command, *values)), *command, *args)


async def save_directives(context: ChangeContext, member: Member, changed: Collection[str]) -> None:
    """Makes the node save the `changed` directives."""
    address = _address_of(member)
    command = context.deployment.rewrite_command(address)
    if "requirepass" in changed:  # at a start, an ACL file overrides it
        await context.save(address, {*changed, "user default"})
        return
    async with keeping_edits(context.local, address, context.fleet, context.note, changed, users=False):
        await call_member(context, member, " ".join(command), *command)


def _address_of(member: Member) -> Address:
    assert member.view is not None, "looked at before"
    return member.view.address


async def call_member(context: ChangeContext, member: Member, what: str, *args: str) -> None:
    address = _address_of(member)
    context.check_lock()
    fleet = context.deployment.fleet_of(address)
    try:
        if args == ("CONFIG", "REWRITE"):
            await rewrite_config(fleet, address, loaded_aof(context.local, address), server=member.server)
        else:
            await fleet.call(address, *args)
    except ReplyError as error:
        raise refused(address, what, error) from error
    except LinkError as error:
        raise UnreachableError(str(error)) from error
