"""Changes a user or a directive for the whole cluster.

1. The node merges its entries with those of every reachable member, so it knows all finished changes.
2. It makes the new entries. Those that depend on earlier ones, as the rules of ACL SETUSER do, first go to
   the *arbiter*, the reached node with the lowest ID. That takes them only if its entries are still the same
   as this node's. Otherwise they are made again, so two changes of one user at the same time both count.
3. It applies and saves them, sends them to the others, and replies when those have done the same.
"""

from __future__ import annotations

import secrets
import time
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
from node.cluster.notes import Notes
from node.cluster.service import Cluster
from node.config.table import MASTERAUTH
from node.context import NodeContext
from node.resp.encode import error
from node.shared_settings import edits
from node.shared_settings.credentials import is_open, keys_in
from node.shared_settings.edits import Edit, Outcome
from node.shared_settings.entries import (
    DIRECTIVE,
    KEY,
    USER,
    Entries,
    changed,
    digest,
    name_of,
    parts_of,
)
from node.shared_settings.exchange import (
    Connection,
    Exchange,
    ExchangeError,
    NoAnswerError,
    StrangerError,
    UnsupportedError,
)
from node.shared_settings.local import LocalSettings
from node.shared_settings.peers import Peers, new_key
from node.tls.contexts import Tls

_MASTERAUTH = name_of(DIRECTIVE, MASTERAUTH.name.encode())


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
        self.exchange = Exchange(context, local=local, acl=acl, tls=tls, cluster=cluster)
        self.peers = Peers(
            context, local=local, exchange=self.exchange, acl=acl, cluster=cluster, notes=notes
        )
        self._one_at_a_time = trio.Lock()
        self._nursery: trio.Nursery | None = None

    async def run(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """The task; runs until cancelled."""
        async with trio.open_nursery() as self._nursery:
            task_status.started()
            await self.peers.run()

    def every_second(self) -> None:
        self.local.retry()
        self.exchange.forget_closed()
        self.peers.every_second()

    def edit_of(self, command_name: bytes, args: list[bytes]) -> Edit:
        """The change that a command with these arguments stands for. Raises CommandError."""
        match command_name:
            case b"ACL|SETUSER":
                return edits.set_user(self._acl, args[0], args[1:])
            case b"ACL|DELUSER":
                return edits.delete_users(self._acl, args)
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
                b"ERR Node %b cannot share users and settings: it does not run Shoal. "
                b"Use ctl, or each node's own port." % _address_of(lacking[0]).encode()
            )

    # Changes

    def block_for(self, client: Client, edit: Edit) -> Block:
        """Makes a change for a client of the node's own port. It goes on if that client leaves."""
        assert self._nursery is not None, "the task starts before any client is served"
        block = Block(POSTPONED, None, lambda: b"", lambda: None, may_time_out=False)

        async def serve() -> None:
            with self._clients.working_for([client]):
                try:
                    reply, ends_caller, _ = await self.change(client, edit)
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
        author = f"{caller.user.decode('latin-1')} at {caller.address.decode('latin-1')}"
        closed: list[Client] = []
        async with self._one_at_a_time, AsyncExitStack() as stack:
            reach = _Reach()
            await self._with_each(self._reachable(), reach, partial(self._connect, reach, stack))
            if needs_all:
                self.require_supported()
            self._require_all_for_first_password(edit, reach)
            outcome, entries = await self._decide(edit, author, reach)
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
        missing = self._absent(reach)
        users = self._acl.users
        if (
            missing
            and is_open(users.values())
            and not is_open(filter(None, {**users, **edit.users()}.values()))
        ):
            raise CommandError(
                b"ERR Node %b does not answer, and would stay open without a password. "
                b"Start or remove it first." % _address_of(missing[0]).encode()
            )

    def _reachable(self) -> list[Member]:
        """Also those without a bus link, which a node that is loading lacks."""
        return [each for each in self._cluster.core.state.others() if each.run != 0 and not each.unreachable]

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
                    not isinstance(failed, NoAnswerError) or await self.peers.answers_on_bus(member)
                ):
                    reach.errors[member] = str(failed)

        async with trio.open_nursery() as nursery:
            for member in members:
                nursery.start_soon(one, member)

    async def _connect(self, reach: _Reach, stack: AsyncExitStack, member: Member) -> None:
        connection = reach.connections[member] = await self.peers.connect(member)
        stack.push_async_callback(connection.aclose)
        self.peers.lacking.discard(member.node_id)
        await connection.equalize()

    async def _decide(self, edit: Edit, author: str, reach: _Reach) -> tuple[Outcome, Entries]:
        local, me = self.local, self._cluster.core.state.me.node_id
        while True:
            outcome = edit.make()
            values = {**outcome.values, **self._new_keys(outcome, reach)}
            entries = changed(local.entries, values, now_ns=time.time_ns(), node_id=me, author=author)
            arbiter = min(reach.connections, key=lambda each: each.node_id, default=None)
            if not edit.depends_on_entries or arbiter is None or me < arbiter.node_id:
                return outcome, entries
            accepted: list[Member] = []
            propose = partial(self._propose, reach, dict(local.entries), entries, accepted)
            await self._with_each([arbiter], reach, propose)
            if accepted or arbiter not in reach.connections:  # it may have taken them before it failed
                return outcome, entries

    def _new_keys(self, outcome: Outcome, reach: _Reach) -> dict[str, str]:
        """The holder of a removed password may know the keys. They stay only if an absent node needs them."""
        if not keys_in(self.local.entries):
            return new_key()
        is_of_access = any(parts_of(name)[0] == USER or name == _MASTERAUTH for name in outcome.values)
        if not is_of_access or self._absent(reach):
            return {}
        return {name: secrets.token_hex(32) for name in self.local.entries if parts_of(name)[0] == KEY}

    def _absent(self, reach: _Reach) -> list[Member]:
        return [each for each in self._cluster.core.state.others() if each not in reach.connections]

    async def _propose(
        self, reach: _Reach, known: Entries, entries: Entries, accepted: list[Member], arbiter: Member
    ) -> None:
        """Offers `entries` that were made from the `known` ones. This node may have got others since."""
        connection = reach.connections[arbiter]
        if (await connection.offer(entries, only_if=digest(known))).digest == digest(known | entries):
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
