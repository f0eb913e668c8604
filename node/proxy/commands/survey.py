"""Asks nodes about themselves, for the commands that describe or change the server rather than its data.

Such a request is for a node and not for a slot, so it is never redirected or repeated. A node that is down
has no clients and no logs, and is left out. One that is up but does not answer makes the reply incomplete.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from typing import NamedTuple

import trio

from gossip.member import Member
from node.base.errors import CommandError
from node.client.client import Client
from node.proxy.peers.pool import NoLinkError, PoolLink
from node.proxy.sessions.base import ServerDeps
from node.proxy.sessions.gathering import ClusterClient, PartFailedError, checked
from node.proxy.sessions.handlers import serves
from node.proxy.sessions.session import Plan, Session, Work
from node.registry.command import Command
from node.resp.encode import command, error

TIMEOUT_S = 5.0
BRIEF_TIMEOUT_S = 1.0  # for requests that can do without a node
SILENT_S, SILENT_TIMEOUT_S = 5.0, 0.1  # for so long after a node has timed out, such requests wait even less


class NodeReply(NamedTuple):
    member: Member
    is_native: bool  # as in `PoolLink`
    reply: bytes


Ask = Callable[[Member, PoolLink], Awaitable[bytes]]


async def call(link: PoolLink, argv: list[bytes]) -> bytes:
    """Returns the reply to one request. Raises NoLinkError."""
    replies = await link.call(command(argv), 1)
    if replies is None:
        raise NoLinkError
    return replies[0]


def sending(argv: list[bytes]) -> Ask:
    return lambda _member, link: call(link, argv)


class Survey:
    """One request of one client. `silent` has the nodes that did not answer in time."""

    def __init__(self, deps: ServerDeps, client: Client, cmd: Command, cluster: ClusterClient) -> None:
        self.deps = deps
        self.client = client
        self.command = cmd
        self.cluster = cluster
        self.encoder = cluster.encoder
        self.members = [each for each in deps.state.members.values() if not each.handshake]
        self.silent: list[Member] = []

    async def ask(self, members: Iterable[Member], ask: Ask, *, is_brief: bool = False) -> list[NodeReply]:
        """Asks them side by side, and returns the answers in the order of their node IDs."""
        answers: list[NodeReply] = []
        async with trio.open_nursery() as nursery:
            for member in members:
                nursery.start_soon(self._ask_one, member, ask, is_brief, answers)
        return sorted(answers, key=lambda each: each.member.node_id)

    async def _ask_one(self, member: Member, ask: Ask, is_brief: bool, answers: list[NodeReply]) -> None:
        if (node := self.cluster.topology.address_of_node(member.node_id)) is None:
            return
        silent_until_s = self.deps.silent_until_s
        was_silent = trio.current_time() < silent_until_s.get(member.node_id, 0)
        brief_s = SILENT_TIMEOUT_S if was_silent else BRIEF_TIMEOUT_S
        with trio.move_on_after(brief_s if is_brief else TIMEOUT_S):
            try:
                link = await self.cluster.pool.link_to(node, self.client)
                answers.append(NodeReply(member, link.is_native, await ask(member, link)))
            except NoLinkError as failed:
                if failed.reply is not None:
                    answers.append(NodeReply(member, False, failed.reply))
                elif member.myself or member.run is not None:  # the bus still reaches it
                    self.silent.append(member)
            silent_until_s.pop(member.node_id, None)
            return
        self.silent.append(member)
        if not was_silent:
            silent_until_s[member.node_id] = trio.current_time() + SILENT_S

    def require_all(self) -> None:
        """Raises PartFailedError if a node has not answered."""
        if self.silent:
            raise PartFailedError(
                b"-TRYAGAIN Node %b did not answer, so '%b' has run only on the others. "
                b"Repeat it once that node is back or marked as failing.\r\n"
                % (name_of(self.silent[0]), self.command.title)
            )

    async def ask_everyone(self, argv: list[bytes]) -> list[bytes]:
        """Returns the replies of all nodes that are up. Raises PartFailedError."""
        replies = replies_of(await self.ask(self.members, sending(argv)))
        self.require_all()
        return replies

    async def catch_up(self, answers: Iterable[NodeReply]) -> None:
        """Waits until the nodes that gave these answers have the same shared state as this one."""
        peers = [each.member.node_id for each in answers if each.is_native and not each.member.myself]
        await self.deps.shared.catch_up(peers)


def replies_of(answers: list[NodeReply]) -> list[bytes]:
    """Returns the replies, except of other servers that lack the command. Raises PartFailedError."""
    return checked([each.reply for each in answers if each.is_native or not each.reply.startswith(_LACKING)])


_LACKING = (b"-ERR unknown ", b"-ERR syntax error")


def name_of(member: Member) -> bytes:
    return f"{member.ip}:{member.port}".encode()


Handler = Callable[[Survey, list[bytes]], Awaitable[bytes]]


def work_of(handler: Handler, session: Session, cmd: Command, argv: list[bytes]) -> Work:
    async def gather(cluster: ClusterClient, argv: list[bytes]) -> bytes:
        try:
            return await handler(Survey(session.server, session.client, cmd, cluster), argv)
        except CommandError as refused:
            return error(refused.text)

    return partial(session.gather, gather, cmd, argv)


def surveys(*names: bytes) -> Callable[[Handler], Handler]:
    """Registers a coroutine that returns the reply. It may raise CommandError and PartFailedError."""

    def register(handler: Handler) -> Handler:
        @serves(*names)
        def serve(session: Session, cmd: Command, argv: list[bytes]) -> Plan:
            return work_of(handler, session, cmd, argv), False

        return handler

    return register
