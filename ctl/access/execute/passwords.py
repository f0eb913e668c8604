"""Rotates a user's password step by step, or rolls that back, while clients keep working.

Every round checks the wanted state on every node. So a node that has joined gets the new password too, and a
failover makes no difference. Nodes log in with the new password only once every member accepts it. A Shoal
cluster updates a node that was down by itself; for other servers the rotation waits until it is back.
"""

import time
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial

import trio

from ctl.access.plan.passwords import (
    DEFAULT,
    NODES,
    OF_NODES,
    OF_SENTINELS,
    SENTINELS,
    ClientIdentity,
    PasswordStep,
    UserState,
    hash_of,
    is_among,
    is_before,
    named_clients,
    parse_sentinel,
    parse_user_state,
    silent,
)
from ctl.changes.execute.journal.autopilot_status import read_spares
from ctl.changes.execute.journal.context import ChangeContext
from ctl.changes.execute.journal.deployment import Deployment
from ctl.core.execute.connect.fleet import Fleet, concurrently
from ctl.core.execute.connect.polling import Polling
from ctl.core.execute.read.gather import gather_only, refused
from ctl.core.execute.read.sharing import IN_PART, publish, shares_users
from ctl.core.plan.steps import Waiting
from ctl.errors import CtlError, RevertedError
from ctl.inspection import parse_map, text_of
from ctl.snapshot import Address, ClusterSnapshot, Member, NodeView
from ctl.text import count
from node.resp.client import LinkError, ReplyError

ROUND_EVERY_S = 1.0
PATIENCE_S = 1.0
CLIENTS_ASKED = 100
ENTRIES_ASKED = 128


async def holdings_of(
    deployment: Deployment, snapshot: ClusterSnapshot, user: str, among: Collection[str] = (NODES, SENTINELS)
) -> dict[str, UserState]:
    """What each reachable member knows about `user`, by id. Raises CtlError if a member refuses to say."""
    found: dict[str, UserState] = {}

    async def one(member: Member, view: NodeView) -> None:
        is_sentinel = is_among(member, (SENTINELS,))
        questions = [("ACL", "GETUSER", user), *(OF_SENTINELS if is_sentinel else OF_NODES)]
        try:
            replies = await deployment.fleet_of(view.address).pipeline(view.address, questions)
        except LinkError:
            return
        for question, reply in zip(questions, replies, strict=True):
            if isinstance(reply, ReplyError):
                raise refused(view.address, " ".join(question[:2]), reply)
        found[member.node_id] = (parse_sentinel if is_sentinel else parse_user_state)(*replies)

    members = [member for member in snapshot.members if is_among(member, among)]
    await concurrently(partial(one, member, member.view) for member in members if member.view)
    return found


async def has_key(fleet: Fleet, snapshot: ClusterSnapshot) -> bool:
    """Whether no change of passwords can keep a member from replicating, or from catching up."""
    nodes = [view.address for view in snapshot.views if view.has_joined and not snapshot.has_sentinels]
    return bool(nodes) and await shares_users(fleet, nodes[0])


@dataclass(frozen=True, slots=True)
class RoundResult:
    """The findings of one round. `holdings` covers the members that answered every question. `unready` is a
    phrase that says what the sentinels still lack. If it `has_key`, the cluster updates absent members.
    """

    snapshot: ClusterSnapshot
    holdings: Mapping[str, UserState]
    among: Collection[str]
    has_key: bool
    unready: str = ""

    @property
    def nodes(self) -> list[tuple[Address, UserState]]:
        views = ((view.address, self.holdings.get(view.myself.node_id)) for view in self.snapshot.views)
        return [(address, holding) for address, holding in views if holding is not None]

    @property
    def missing(self) -> list[str]:
        """Phrases for what is still missing: members that did not answer, or lack the user."""
        lacking = [str(address) for address, holding in self.nodes if holding.passwords is None]
        awaited = [] if self.has_key else silent(self.snapshot, self.holdings, self.among)
        return [
            *(f"{name} does not answer" for name in awaited),
            *(f"{name} lacks the user" for name in lacking),
            *([self.unready] if self.unready else []),
        ]


class PasswordRotator:
    """Runs one step of a password rotation on a cluster."""

    def __init__(self, context: ChangeContext, step: PasswordStep) -> None:
        self._context = context
        self._step = step
        self._new = frozenset((step.password,))
        self._old = frozenset(each for hashes in step.before.values() for each in hashes) - self._new
        self._unconfirmed: list[Address] = []  # nodes whose connection broke during a change
        self._started = trio.current_time()
        self._planned = self._started - (time.time() - step.since_s)  # the plan may be another process's

    async def add(self) -> None:
        """Makes the reachable nodes accept the new password too."""
        await self._round(self._new)
        await self._share()

    async def await_logins(self) -> None:
        """Returns when all members have the new password, and nobody uses another one."""
        await self._until_unused(self._old, self._new)

    async def drop(self) -> None:
        """Removes all passwords but the new one. Raises RevertedError if that locks a client out."""
        await self._forget_revoked(on_any_node=False)
        await self._keep_only(self._new, lambda *_: self._new)

    async def take_back_drop(self) -> None:
        """Makes the old passwords work again, alongside the new one."""
        found = await self._look()
        if all(self._old.intersection(holding.passwords or ()) for _, holding in found.nodes):
            await self._forget_revoked()
        elif len(self._old) > 1:
            self._context.note_once(f"{self._step.user} gets back all passwords that it had at the start.")
        await self._round(self._old)
        await self._share()

    async def take_back_add(self) -> None:
        """Removes the new password, once nobody uses it. What the operator has changed meanwhile stays."""
        planned = self._old
        if await self._forget_revoked():
            self._context.note_once(
                f"{self._step.user} gets removed passwords back, since ctl knows no other to log in with."
            )

        def wanted(node: str, held: Collection[str]) -> frozenset[str]:
            added = (planned | self._new).difference(self._step.before.get(node, planned))
            return self._old.union(held) - added or self._old

        await self._until_unused(self._new, self._old)
        await self._keep_only(self._old, wanted)

    async def _forget_revoked(self, *, on_any_node: bool = True) -> bool:
        """Limits the old passwords to those that are not revoked. True if a removed one is needed anyway."""
        found = await self._look()
        held = frozenset(each for _, holding in found.nodes for each in holding.passwords or ()) - self._new
        revoked = {
            each
            for node, holding in found.holdings.items()
            if self._old.intersection(present := holding.passwords or ())
            for each in self._step.before.get(node, ())
            if on_any_node and each not in present
        }
        kept = (self._old & held) - revoked or self._old & held or held or self._old
        if (login := self._readable(self._old, found)) and not self._readable(kept, found):
            kept |= {hash_of(login)}
        self._old = kept
        return not kept <= held

    # One round: check all nodes and make the changes that they need

    async def _look(self) -> RoundResult:
        context, step = self._context, self._step
        snapshot = await context.look(patience_s=PATIENCE_S)
        context.follow(snapshot)
        holdings = await holdings_of(context.deployment, snapshot, step.user, step.among)
        return RoundResult(snapshot, holdings, step.among, await has_key(context.fleet, snapshot))

    async def _round(self, wanted: frozenset[str]) -> RoundResult:
        """Makes the reachable nodes accept `wanted`. Once all members do, they also log in with one."""
        context, step, found = self._context, self._step, await self._look()
        for address, holding in found.nodes:
            if holding.passwords is not None and (more := wanted - {*holding.passwords}):
                rules = ("ACL", "SETUSER", step.user, *(f"#{each}" for each in sorted(more)))
                await self._change(address, [rules])
                # ctl may have had to log in with the old one.
                await context.deployment.fleet_of(address).disconnect(address)
        password = self._readable(wanted, found)
        if password is not None:
            await context.log_in(step.user, password, step.among)
        if found.missing:
            return await self._round(wanted) if self._recall_old(found) else found
        for address, holding in found.nodes:
            if holding.own or not found.has_key:
                await self._renew_own(address, holding, wanted, password)
        if NODES not in step.among:
            return found
        unready = await context.deployment.renew_logins(found.snapshot, step.user, wanted, password)
        return replace(found, unready=unready)

    async def _renew_own(
        self, node: Address, holding: UserState, wanted: frozenset[str], password: str | None
    ) -> None:
        if holding.own_user == self._step.user and hash_of(holding.own) not in wanted:
            await self._change(node, [(*holding.set_own, self._needed(password))])

    def _recall_old(self, found: RoundResult) -> bool:
        """Lets a ctl that resumes log in to nodes that have missed the new password. True the first time."""
        old = self._readable(self._old, found)
        return old is not None and any(
            fleet.fall_back_to(old)
            for kind, fleet in self._context.deployment.fleets.items()
            if kind in self._step.among and (fleet.credentials.user or DEFAULT) == self._step.user
        )

    async def _mark(self, node: Address) -> None:
        """Records a client id: clients that connect later get a greater id and may know the new password."""
        with suppress(LinkError, ReplyError):
            async with await self._context.deployment.fleet_of(node).connect(node) as client:
                number = await client.call("CLIENT", "ID")
                self._context.marks.setdefault(node, number if isinstance(number, int) else 0)

    async def _change(self, node: Address, commands: Sequence[Sequence[str]]) -> None:
        """Runs the commands atomically and saves the node's files. An unreachable node is retried in the next
        round. Raises CtlError.
        """
        what = " ".join(commands[0][:2])
        fleet = self._context.deployment.fleet_of(node)
        try:
            if len(commands) > 1:
                commands = [("MULTI",), *commands, ("EXEC",)]
            replies = await fleet.pipeline(node, commands)
            inner = replies[-1] if isinstance(replies[-1], list) else []
            for error in (reply for reply in (*replies, *inner) if isinstance(reply, ReplyError)):
                if not error.text.startswith(IN_PART):
                    raise refused(node, what, error)
                self._context.note_once(f"{error.text.removeprefix('ERR ')}.")
        except LinkError:
            self._unconfirmed.append(node)
            return
        if commands[0][:2] == ("ACL", "SETUSER"):
            await self._mark(node)
        await self._save(node, [command[2] for command in commands if command[0] == "CONFIG"])

    async def _save(self, node: Address, directives: Sequence[str] = ()) -> None:
        try:
            await self._context.save(node, {f"user {self._step.user}", *directives})
        except CtlError as error:
            if not await shares_users(self._context.deployment.fleet_of(node), node):
                self._context.note_once(
                    f"{node} will lose its password changes when it restarts: {error.text}."
                )

    async def _share(self) -> None:
        """Updates the autopilot's spares, and the cluster's directives that hold the password."""
        found, user = await self._look(), self._step.user
        if found.snapshot.has_sentinels or not (holdings := [holding for _, holding in found.nodes]):
            return
        await self._update_spares(frozenset(holdings[0].passwords or ()), found)
        members = replace(found.snapshot, views=tuple(v for v in found.snapshot.views if v.has_joined))
        directives = ["masterauth"] if any(each.own and each.own_user == user for each in holdings) else []
        if user == DEFAULT and any(each.requirepass for each in holdings):
            directives.append("requirepass")
        for note in await publish(self._context.fleet, members, directives) if found.has_key else ():
            self._context.note_once(note)

    async def _update_spares(self, wanted: frozenset[str], found: RoundResult) -> None:
        """Gives the autopilot's spares the members' passwords, or it could no longer use them."""
        context = self._context
        context.spares |= await read_spares(context.fleet, found.snapshot)
        spares = await gather_only(context.fleet, context.spares)
        spares = replace(spares, views=tuple(view for view in spares.views if not view.has_joined))
        holdings = await holdings_of(context.deployment, spares, self._step.user)
        for address, holding in RoundResult(spares, holdings, (NODES,), has_key=False).nodes:
            if wanted and holding.passwords:
                await self._limit(address, holding, wanted, found)
                if holding.own:
                    await self._renew_own(address, holding, wanted, self._readable(wanted, found))

    def _readable(self, wanted: Collection[str], found: RoundResult) -> str | None:
        """The plain text for one of the `wanted` hashes, if ctl was given it or a node stores it."""
        logins = [fleet.credentials.password for fleet in self._context.deployment.fleets.values()]
        given = [*self._context.secrets, *logins, self._step.former]
        kept = [password for _, holding in found.nodes for password in (holding.requirepass, holding.own)]
        return next(
            (password for password in (*given, *kept) if password and hash_of(password) in wanted), None
        )

    def _needed(self, password: str | None) -> str:
        if password is None:
            raise CtlError(
                f"nodes log in as {self._step.user}, but no node stores the password that they need",
                "Give it again, in SHOAL_NEW_PASSWORD.",
            )
        return password

    # Who still uses a password

    async def _until_unused(self, leaving: frozenset[str], wanted: frozenset[str]) -> None:
        """Waits until no client uses `leaving`, with the lock released. Raises CtlError on a timeout."""
        async with self._context.lent():
            async for _ in Polling(every_s=ROUND_EVERY_S):
                found = await self._round(wanted)
                left = [*found.missing, *await self._users_of(found, leaving)]
                if not left:
                    return
                self._report_missing(left)

    def _report_missing(self, left: Sequence[str]) -> None:
        """Reports what the step waits for. Raises CtlError once the step's time limit is reached."""
        limit_s = self._step.wait_s
        if limit_s is not None and trio.current_time() - self._started >= limit_s:
            raise CtlError("; ".join(left), "The old and the new password both work.")
        self._context.report(Waiting("\n".join(left), may_last=True))

    async def _users_of(self, found: RoundResult, passwords: frozenset[str]) -> list[str]:
        """Phrases that name the clients logged in with one of `passwords`, now or a moment ago."""
        connected: list[str] = []
        lately: list[str] = []
        for address, holding in found.nodes:
            if holding.logins is None:
                connected += await self._connected_before(address, passwords)
                continue
            used = [each for each in holding.logins if each.password in passwords]
            if ids := [each for login in used for each in login.clients]:
                connected += (await self._clients(address, "ID", *ids[:CLIENTS_ASKED]))[1]
            lately += [each.last_client for each in used if each.was_within(self._step.quiet_s)]
        which = "new" if passwords == self._new else "old"
        if connected:
            many = count(len(connected), "connection", "uses")
            return [f"{many} the {which} password: {named_clients(connected)}"]
        if lately:
            return [f"the {which} password was used a moment ago by {named_clients(lately)}"]
        return []

    async def _connected_before(self, node: Address, passwords: frozenset[str]) -> list[str]:
        """Clients that logged in before the new password existed; other servers reveal no more than that. A
        ctl that resumes another's work has no mark, and uses the id of its own connection.
        """
        if passwords == self._new:
            return []
        age_s = trio.current_time() - self._planned
        own, lines = await self._clients(node)
        mark = self._context.marks.get(node, own)
        return [line for line in lines if is_before(line, mark, age_s, self._step.user)]

    async def _clients(self, node: Address, *which: str | int) -> tuple[int, list[str]]:
        """Our own client id, and the other lines of CLIENT LIST; no lines if the node is unreachable."""
        fleet = self._context.deployment.fleet_of(node)
        try:
            own, reply = await fleet.pipeline(node, [("CLIENT", "ID"), ("CLIENT", "LIST", *which)])
        except LinkError:
            return 0, []
        if isinstance(reply, ReplyError):
            raise refused(node, "CLIENT LIST", reply)
        number = own if isinstance(own, int) else 0
        return number, [line for line in text_of(reply).splitlines() if not line.startswith(f"id={number} ")]

    # The last step

    async def _keep_only(
        self, safe: frozenset[str], wanted: Callable[[str, Collection[str]], frozenset[str]]
    ) -> None:
        """Leaves each node only the passwords `wanted` for its id and its present ones.

        Nodes log in with a `safe` one. Raises CtlError.
        """
        await self._context.hold()
        found = await self._round(safe)
        suspects = await self._refused(found, trio.current_time() - self._step.quiet_s)
        started, polling = trio.current_time(), Polling(every_s=ROUND_EVERY_S)
        while True:
            self._unconfirmed.clear()
            for view in found.snapshot.views:
                holding = found.holdings.get(view.myself.node_id)
                if holding is not None and holding.passwords is not None:
                    kept = wanted(view.myself.node_id, holding.passwords)
                    await self._limit(view.address, holding, kept, found)
            left = [*found.missing, *(f"{node} does not answer" for node in self._unconfirmed)]
            if not left:
                break
            self._report_missing(left)
            await polling.pause()
            found = await self._round(safe)
        await self._share()
        if any(holding.logins is None for _, holding in found.nodes):
            await self._bring_back_if_refused(found, started, suspects)

    async def _limit(
        self, node: Address, holding: UserState, wanted: frozenset[str], found: RoundResult
    ) -> None:
        """Sets exactly the `wanted` passwords. Updates requirepass too, since other tools rely on it."""
        user = self._step.user
        commands: list[tuple[str, ...]] = []
        if user == DEFAULT and holding.requirepass and hash_of(holding.requirepass) not in wanted:
            password = self._readable(wanted, found)
            commands += [("CONFIG", "SET", "requirepass", password)] if password else []
        if commands or wanted != {*(holding.passwords or ())}:
            rules = (f"#{each}" for each in sorted(wanted))
            await self._change(node, [*commands, ("ACL", "SETUSER", user, "resetpass", *rules)])
        else:  # an earlier attempt may have ended between its change and its save
            await self._save(node)

    async def _bring_back_if_refused(
        self, found: RoundResult, started: float, suspects: set[ClientIdentity]
    ) -> None:
        """Restores the old password and raises RevertedError if a client is refused.

        This is for servers that do not report who uses which password. `suspects` had a wrong password
        before, and are ignored.

        Refusals count from `started`, when the removal began. The quiet period starts only now that it is
        complete, and the last check comes after the period's end, however slow the nodes are.
        """
        self._context.report(Waiting(f"watching {self._step.quiet_s:g} s for refused logins"))

        async def check() -> None:
            if clients := await self._refused(found, started) - suspects:
                await self._round(self._old | self._new)
                await self._share()
                names = ", ".join(f"{who.name} at {who.host}" for who in sorted(clients))
                raise RevertedError(
                    f"the old password was restored, because these clients were refused without it: {names}",
                    f"Give the client the new password, then `{self._context.deployment.program} resume`.",
                )

        async for _ in Polling(self._step.quiet_s, every_s=ROUND_EVERY_S):
            await check()
        await check()

    async def _refused(self, found: RoundResult, since: float) -> set[ClientIdentity]:
        """The clients whose password was refused after `since` on trio's clock, according to ACL LOG."""
        refused_ones = set()
        for address, _ in found.nodes:
            try:
                fleet = self._context.deployment.fleet_of(address)
                [reply] = await fleet.pipeline(address, [("ACL", "LOG", ENTRIES_ASKED)])
            except LinkError:
                continue
            for_s = trio.current_time() - since  # after the reply: entries age while the request waits
            for entry in map(parse_map, reply if isinstance(reply, list) else ()):
                fields = {name: text_of(value) for name, value in entry.items()}
                ours = fields["reason"] == "auth" and fields["username"] == self._step.user
                if ours and float(fields["age-seconds"]) <= for_s:
                    refused_ones.add(ClientIdentity.of(fields["client-info"]))
        return refused_ones
