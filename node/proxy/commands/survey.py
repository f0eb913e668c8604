"""Asks nodes about themselves, for the commands that describe or change the server rather than its data.

Such a request is for a node and not for a slot, so it is never redirected or repeated. A node that is down
has no clients and no logs, and is left out. One that is up but does not answer makes the reply incomplete.
"""

from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from typing import NamedTuple

import trio

from gossip.member import Member
from node.base.errors import CommandError
from node.client.client import Client
from node.proxy.peers.exchanges import Exchange, exchange_with, reply_to
from node.proxy.peers.pool import NoLinkError, PoolLink
from node.proxy.peers.topology import Address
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


Ask = Callable[[Member, PoolLink], Exchange[bytes]]


def call(argv: list[bytes]) -> Exchange[bytes]:
    """Returns the reply to one request. Raises NoLinkError."""
    return reply_to(command(argv))


def sending(argv: list[bytes]) -> Ask:
    request = command(argv)
    return lambda _member, _link: reply_to(request)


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
        address_of, silent_until_s = self.cluster.topology.address_of_node, self.deps.silent_until_s
        nodes = {node: each for each in members if (node := address_of(each.node_id)) is not None}
        now_s = trio.current_time()
        doubted = {node for node, each in nodes.items() if now_s < silent_until_s.get(each.node_id, 0)}

        def begin(link: PoolLink) -> Exchange[NodeReply]:
            member = nodes[link.node]
            return NodeReply(member, link.is_native, (yield from ask(member, link)))

        groups = [(nodes.keys() - doubted, BRIEF_TIMEOUT_S), (doubted, SILENT_TIMEOUT_S)]
        results: dict[Address, NodeReply | NoLinkError] = {}
        for asked, timeout_s in groups if is_brief else [(set(nodes), TIMEOUT_S)]:
            if asked:
                results |= await exchange_with(asked, self.cluster.pool, self.client, begin, timeout_s)
        answers: list[NodeReply] = []
        for node, member in nodes.items():
            if (result := results.get(node)) is None:
                self.silent.append(member)
                if node not in doubted:
                    silent_until_s[member.node_id] = trio.current_time() + SILENT_S
                continue
            silent_until_s.pop(member.node_id, None)
            if isinstance(result, NodeReply):
                answers.append(result)
            elif result.reply is not None:
                answers.append(NodeReply(member, False, result.reply))
            elif member.myself or member.run is not None:  # the bus still reaches it
                self.silent.append(member)
        return sorted(answers, key=lambda each: each.member.node_id)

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
