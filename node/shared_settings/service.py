"""Changes a user or a directive for the whole cluster.

1. The node merges its entries with those of every reachable member, so it knows all finished changes.
2. It makes the new entries. Those that depend on earlier ones, as the rules of ACL SETUSER do, first go to
   the *arbiter*, the reached node with the lowest ID. That takes them only if its entries are still the same
   as this node's. Otherwise they are made again, so two changes of one user at the same time both count.
3. It applies and saves them, sends them to the others, and replies when those have done the same.
"""

from collections.abc import Awaitable, Callable, Iterable
from contextlib import AsyncExitStack
from functools import partial
from typing import NamedTuple

import trio

from gossip.member import Member
from node.acl.service import Acl
from node.base.errors import CommandError
from node.client.blocks import POSTPONED, Block
from node.client.client import Client
from node.client.origin import author_of
from node.cluster.keyring import has_open_administrator
from node.cluster.notes import Notes
from node.cluster.service import Cluster
from node.context import NodeContext
from node.resp.encode import error
from node.shared_settings import edits
from node.shared_settings.edits import Edit, Outcome
from node.shared_settings.entries import Entries, digest_after, name_of
from node.shared_settings.exchange import (
    Connection,
    Exchange,
    ExchangeError,
    NoAnswerError,
    StrangerError,
    UnsupportedError,
)
from node.shared_settings.keys import Keys, new_key
from node.shared_settings.local import LocalSettings
from node.shared_settings.peers import Peers
from node.tls.contexts import Tls

DOUBT_AFTER_S = 0.05
"""A member that takes longer to connect is asked on the bus whether it hangs."""


class Result(NamedTuple):
    """`ends_caller`: its user is gone, so it must be closed. `left_out` are members that share nothing."""

    reply: bytes
    ends_caller: bool
    left_out: list[Member]


class _Reach:
    """The members during one change: those that take part, and why others fail."""

    def __init__(self) -> None:
        self.connections: dict[Member, Connection] = {}
        self.errors: dict[Member, str] = {}


class SharedSettings:
    def __init__(
        self,
        context: NodeContext,
        *,
        local: LocalSettings,
        acl: Acl,
        tls: Tls,
        cluster: Cluster,
        notes: Notes,
    ) -> None:
        self._config = context.config
        self._clients = context.clients
        self._acl = acl
        self._cluster = cluster
        self.local = local
        self.exchange = Exchange(context, local=local, tls=tls, cluster=cluster)
        self.peers = Peers(context, local=local, exchange=self.exchange, cluster=cluster, notes=notes)
        self.keys = Keys(local, self.peers, cluster, acl)
        self._one_at_a_time = trio.Lock()
        self._nursery: trio.Nursery | None = None

    async def run(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """The task; runs until cancelled."""
        async with trio.open_nursery() as self._nursery:
            task_status.started()
            await self.peers.run()

    def every_second(self) -> None:
        self.local.retry()
        self.keys.every_second()
        self.peers.every_second()

    def edit_of(self, command_name: bytes, args: list[bytes]) -> Edit:
        """The change that a command with these arguments stands for. Raises CommandError."""
        match command_name:
            case b"ACL|SETUSER":
                return edits.set_user(self._acl, args[0], args[1:])
            case b"ACL|DELUSER":
                return edits.delete_users(self._acl, args)
            case b"ACL|LOAD":
                return edits.load_users(self._acl)
            case b"CONFIG|SET":
                return edits.set_directives(self._config, self._acl, args, lambda: self.local.is_loading)
        raise CommandError(b"ERR Only ACL SETUSER, ACL DELUSER and CONFIG SET can be shared")

    @staticmethod
    def forgetting(kind: str, subject: bytes) -> Edit:
        """The nodes keep their running values, and take those of their own files at their next start."""
        return Edit(lambda: Outcome({name_of(kind, subject): None}), users=dict)

    def lacking(self) -> list[Member]:
        """The members that are known to be Redis or Valkey."""
        members = self._cluster.core.state.others()
        return [each for each in members if each.run == 0 or each.node_id in self.peers.lacking]

    def require_supported(self) -> None:
        """Raises CommandError."""
        if lacking := self.lacking():
            raise CommandError(
                b"ERR Node %b cannot share users and settings: it runs another server. "
                b"Use ctl, or each node's own port." % _address_of(lacking[0]).encode()
            )

    # Changes

    def change_users(self, client: Client, command_name: bytes, args: list[bytes]) -> bytes | Block:
        """Runs a command of ACL that has come on the node's own port. Raises CommandError.

        A transaction cannot wait for the other nodes, so they are greeted with the change afterwards.
        """
        edit = self.edit_of(command_name, args)
        if not client.in_unit:
            return self.block_for(client, edit, needs_all=False)
        outcome = edit.make()
        self.exchange.insist()
        entries = self.local.entries_for(outcome.values, author=author_of(client))
        self.local.merge(entries, close=Client.close_after_reply)
        self.peers.greet_soon()
        return outcome.reply

    def block_for(self, client: Client, edit: Edit, *, needs_all: bool = True) -> Block:
        """Makes a change for a client of the node's own port. It goes on if that client leaves."""
        assert self._nursery is not None, "the task starts before any client is served"
        block = Block(POSTPONED, None, lambda: b"", lambda: None, may_time_out=False)

        async def serve() -> None:
            with self._clients.working_for([client]):
                try:
                    reply, ends_caller, _ = await self.change(client, edit, needs_all=needs_all)
                except CommandError as refused:
                    reply, ends_caller = error(refused.text), False
                if client.blocked is block:
                    self._clients.unblock(client, reply)
                if ends_caller:
                    client.close_after_reply()

        self._nursery.start_soon(serve)
        return block

    async def change(self, caller: Client, edit: Edit, *, needs_all: bool = True) -> Result:
        """Raises CommandError if nothing has changed. With `needs_all`, every member must support this."""
        closed: list[Client] = []
        async with self._one_at_a_time, AsyncExitStack() as stack:
            reach = _Reach()
            await self._with_each(self._reachable(), reach, partial(self._connect, reach, stack))
            self.exchange.insist()
            if needs_all:
                self.require_supported()
            self._require_all_for_first_password(edit, reach)
            outcome, entries = await self._decide(edit, author_of(caller), reach)
            self.local.merge(
                entries, close=lambda each: closed.append(each) if each is caller else each.close()
            )
            await self._with_each(list(reach.connections), reach, partial(self._spread, reach, entries))
        me, own = self._cluster.core.state.me, self.local.errors() | {"": self.local.save_error}
        if reason := _first_of(own, entries):
            reach.errors[me] = reason
        return Result(_error_of(reach.errors) or outcome.reply, bool(closed), self.lacking())

    def _require_all_for_first_password(self, edit: Edit, reach: _Reach) -> None:
        """A node that missed it may have no secret to catch up with, and would stay open to everybody."""
        others, lacking = self._cluster.core.state.others(), self.lacking()
        missing = [each for each in others if each not in reach.connections and each not in lacking]
        if missing and self._closes(edit):
            raise CommandError(
                b"ERR Node %b does not answer, and would stay open without a password. "
                b"Start or remove it first." % _address_of(missing[0]).encode()
            )

    def _closes(self, edit: Edit) -> bool:
        """Whether no administrator will be left without a password, although there is one now."""
        return self._cluster.proofs.keyring.is_open and not has_open_administrator(
            [user for user in {**self._acl.users, **edit.users()}.values() if user]
        )

    def _reachable(self) -> list[Member]:
        """Also those without a bus link, which a node that is loading lacks."""
        others, hung = self._cluster.core.state.others(), self.peers.hung
        return [
            each for each in others if each.run != 0 and not each.unreachable and each.node_id not in hung
        ]

    async def _with_each(
        self, members: Iterable[Member], reach: _Reach, step: Callable[[Member], Awaitable[None]]
    ) -> None:
        """A member that is silent on the bus too counts as down, and catches up when it returns."""

        async def one(member: Member) -> None:
            try:
                await step(member)
            except ExchangeError as failed:
                reach.connections.pop(member, None)
                if isinstance(failed, UnsupportedError):
                    self.peers.lacking.add(member.node_id)
                elif not isinstance(failed, StrangerError) and (
                    not isinstance(failed, NoAnswerError)
                    or (member.link and member.link.is_open and await self.peers.answers_on_bus(member))
                ):
                    reach.errors[member] = str(failed)

        async with trio.open_nursery() as nursery:
            for member in members:
                nursery.start_soon(one, member)

    async def _connect(self, reach: _Reach, stack: AsyncExitStack, member: Member) -> None:
        async def give_up_if_hung() -> None:
            await trio.sleep(DOUBT_AFTER_S)
            if member.run and not await self.peers.answers_on_bus(member):
                watching.cancel_scope.cancel()

        failure: ExchangeError | None = None
        async with trio.open_nursery() as watching:
            watching.start_soon(give_up_if_hung)
            try:
                reach.connections[member] = await self.exchange.connect(member)
            except ExchangeError as failed:
                failure = failed
            watching.cancel_scope.cancel()
        if failure is not None:
            raise failure
        if (connection := reach.connections.get(member)) is None:
            return
        stack.push_async_callback(connection.aclose)
        self.peers.lacking.discard(member.node_id)
        await connection.equalize()

    async def _decide(self, edit: Edit, author: str, reach: _Reach) -> tuple[Outcome, Entries]:
        local, me = self.local, self._cluster.core.state.me.node_id
        while True:
            key = new_key() if self._needs_key(edit) else {}
            outcome = edit.make()
            entries = local.entries_for({**outcome.values, **key}, author=author)
            arbiter = min(reach.connections, key=lambda each: each.node_id, default=None)
            if not edit.depends_on_entries or arbiter is None or me < arbiter.node_id:
                return outcome, entries
            accepted: list[Member] = []
            digests = local.digest, digest_after(local.digest, local.entries, entries)
            propose = partial(self._propose, reach, digests, entries, accepted)
            await self._with_each([arbiter], reach, propose)
            if accepted or arbiter not in reach.connections:  # it may have taken them before it failed
                return outcome, entries

    def _needs_key(self, edit: Edit) -> bool:
        """Without a key, a node that misses a change of passwords would be locked out."""
        return not self.local.keys() and (not self._cluster.proofs.keyring.is_open or self._closes(edit))

    async def _propose(
        self,
        reach: _Reach,
        digests: tuple[str, str],
        entries: Entries,
        accepted: list[Member],
        arbiter: Member,
    ) -> None:
        """Offers `entries` that lead from one digest to the other. This node may have got others since."""
        connection = reach.connections[arbiter]
        if (await connection.offer(entries, only_if=digests[0])).digest == digests[1]:
            accepted.append(arbiter)
        else:
            await connection.equalize()

    async def _spread(self, reach: _Reach, entries: Entries, member: Member) -> None:
        answer = await reach.connections[member].equalize(entries)
        if reason := _first_of(answer.errors, entries):
            reach.errors[member] = reason


def _first_of(errors: dict[str, str], entries: Entries) -> str:
    return next((errors[name] for name in (*entries, "") if errors.get(name)), "")


def _address_of(member: Member) -> str:
    return f"{member.ip}:{member.port}"


def _error_of(errors: dict[Member, str]) -> bytes:
    if not errors:
        return b""
    members = sorted(errors, key=_address_of)
    names, reason = ", ".join(map(_address_of, members)), " ".join(errors[members[0]].split())
    return error(f"ERR The cluster has the change, but it failed on {names}: {reason}".encode())
