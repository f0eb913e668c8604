"""Connects to other nodes of the cluster on their client ports, and asks what they own and understand."""

import re

import trio

from gossip.member import Member
from gossip.node_lines import parse_slots, split_reply
from gossip.slots import SlotSet
from node.acl.logins import INTERNAL_USER
from node.base.faults import Faults
from node.cluster.proofs import UnprovenError, calling
from node.cluster.service import Cluster
from node.config import table as directives
from node.config.config import Config
from node.formats.rdb.primitives import RdbDialect
from node.key_migration.targets import dialect_of_server
from node.resp.client import Client, Reply, ReplyError
from node.resp.encode import command
from node.resp.stream import BufferedStream, LinkError, TimedOut, TlsClient
from node.tls.contexts import Tls

TIMEOUT_S = 1.0
_SKIPPED = re.compile(rb"unexpected_error_replies:(\d+)")


class Peers:
    def __init__(self, config: Config, cluster: Cluster, tls: Tls, faults: Faults) -> None:
        self._config = config
        self._cluster = cluster
        self._tls = tls
        self._faults = faults

    def member(self, node_id: str) -> Member | None:
        return self._cluster.core.state.members.get(node_id)

    def is_redis(self, node_id: str) -> bool:
        """Whether a node runs Redis 8, which alone has a secret."""
        member = self.member(node_id)
        return member is not None and bool(member.secret)

    async def log_in(self, stream: BufferedStream, member: Member, *, fetches: bool = True) -> None:
        """Raises ReplyError, LinkError. Redis 8 lets a node that `fetches` slots log in with its secret."""
        call, port = calling(stream), self.way_to(member)[0]
        try:
            if await self._cluster.proofs.log_in(call, member.ip, port, member.node_id):
                return
        except UnprovenError as refused:
            raise ReplyError(str(refused)) from None
        user, password = self._config[directives.MASTERUSER], self._config[directives.MASTERAUTH]
        if fetches and member.secret:
            user, password = INTERNAL_USER, member.secret.encode()
        if password:
            reply = await call(command([b"AUTH", *([user] if user else []), password]))
            if not reply.startswith(b"+"):
                raise ReplyError(reply.decode("utf-8", "backslashreplace"))

    def secrets(self) -> set[bytes]:
        """The secrets with which Redis nodes may log in here."""
        return {
            member.secret.encode() for member in self._cluster.core.state.members.values() if member.secret
        }

    def local_address(self) -> str | None:
        return self._config[directives.BIND_SOURCE_ADDR] or None

    def may_reach(self, member: Member) -> bool:
        return member.node_id not in self._faults.cut

    def way_to(self, member: Member) -> tuple[int, TlsClient | None]:
        """The port to connect to, and the TLS settings."""
        settings = self._cluster.core.settings
        return member.port_of(second=settings.replicates_by_second_port), self._tls.to_primary()

    async def connect(self, member: Member, timeout_s: float = TIMEOUT_S) -> Client:
        """Connects and logs in to a member. Raises LinkError, or ReplyError when the password is refused."""
        port, tls = self.way_to(member)
        local_host = self.local_address()
        client = await Client.connect(member.ip, port, timeout_s=timeout_s, local_host=local_host, tls=tls)
        try:
            with trio.move_on_after(timeout_s):
                await self.log_in(client.stream, member)
                return client
            raise TimedOut(client.peer, f"no answer within {timeout_s:g} s")
        except BaseException:
            await client.aclose()
            raise

    async def ask(self, node_id: str, *args: bytes, timeout_s: float = TIMEOUT_S) -> Reply | None:
        """A node's reply to a command; None if it is unreachable or returns an error."""
        member = self.member(node_id)
        if member is None or not self.may_reach(member):
            return None
        try:
            async with await self.connect(member, timeout_s) as client:
                return await client.call(*args)
        except LinkError, ReplyError:
            return None

    async def _ask_target(self, node_id: str, *args: bytes) -> Reply | None:
        """Like `ask`, but waits as long as a migration waits for its target."""
        return await self.ask(node_id, *args, timeout_s=self._config[directives.REPL_TIMEOUT])

    async def _ask_redis(self, node_id: str, *args: bytes) -> Reply | None:
        """Like `_ask_target`, but None for Shoal and Valkey, which fail an import that they cannot apply."""
        return await self._ask_target(node_id, *args) if self.is_redis(node_id) else None

    async def reader(self, node_id: str) -> RdbDialect:
        """The format that a node reads. A node that does not say is sent everything, and may refuse it."""
        return dialect_of_server(await self._ask_target(node_id, b"HELLO"))

    async def lacks_unsharded(self, node_id: str) -> bool:
        """Whether a node says that it has no unsharded databases, as Redis and Valkey never have."""
        info = await self._ask_target(node_id, b"INFO", b"cluster")
        return isinstance(info, bytes) and b"cluster_unsharded_databases:" not in info

    async def known_commands(self, node_id: str) -> frozenset[bytes] | None:
        """The commands of a Redis node, in upper case; None for other nodes."""
        names = await self._ask_redis(node_id, b"COMMAND", b"LIST")
        if not isinstance(names, list):
            return None
        return frozenset(name.upper() for name in names if isinstance(name, bytes))

    async def skipped_commands(self, node_id: str) -> int:
        """How many commands of its primaries and sources a Redis node has skipped; 0 for other nodes."""
        info = await self._ask_redis(node_id, b"INFO", b"stats")
        found = _SKIPPED.search(info) if isinstance(info, bytes) else None
        return int(found[1]) if found else 0

    async def withdraw(self, node_id: str, name: bytes) -> bool:
        """Tells a node to cancel an import that it started itself; False if that is not confirmed."""
        return await self.ask(node_id, b"CLUSTER", b"MIGRATION", b"CANCEL", b"ID", name) is not None

    async def slots_of(self, node_id: str) -> SlotSet | None:
        """The slots that the node itself reports as its own; None if it does not answer."""
        return (await self.slot_map(node_id) or {}).get(node_id)

    async def slot_map(self, node_id: str) -> dict[str, SlotSet] | None:
        """Each member's slots according to this node; None if it does not answer."""
        text = await self.ask(node_id, b"CLUSTER", b"NODES")
        return _read_map(text, node_id) if isinstance(text, bytes) else None

    async def awaits_claim(self, node_id: str, name: bytes) -> bool | None:
        """Whether a source has granted this migration's slots and still holds back requests for them; None
        if it does not answer.
        """
        if self.is_redis(node_id):
            jobs = await self.ask(node_id, b"CLUSTER", b"MIGRATION", b"STATUS", b"ID", name)
            granted = b"stream-eof"
        else:
            jobs = await self.ask(node_id, b"CLUSTER", b"GETSLOTMIGRATIONS")
            granted = b"failover-granted"
        if not isinstance(jobs, list):
            return None
        return any(isinstance(fields, list) and name in fields and granted in fields for fields in jobs)


def _read_map(text: bytes, node_id: str) -> dict[str, SlotSet] | None:
    """Parses CLUSTER NODES. A node that was reset, or replaced at its address, stands for `node_id`."""
    owners = {}
    try:
        for line in split_reply(text.decode("utf-8", "replace")):
            slots, _, _ = parse_slots(line.slots)
            if "myself" in line.flags.split(","):
                owners[node_id] = slots
            elif line.node != node_id:
                owners[line.node] = slots
    except ValueError:
        return None
    return owners
