"""Finds out what the shell is connected to, and which node serves what.

It asks one node at a time and needs no permission, unlike `gather`: a restricted user or a broken cluster
must not keep the shell from starting. It has its own connections, which are never in a transaction.
"""

import math
from collections.abc import Sequence
from contextlib import suppress

import trio

from ctl.core.execute.connect.fleet import Credentials
from ctl.core.execute.connect.identity import IdentityError
from ctl.core.execute.read.gather import NOT_JOINED, behind_proxy, hint_for, nobody_answers, reply_text
from ctl.errors import UnreachableError
from ctl.pin import Answer, Pin
from ctl.sentinel.execute.gather import MonitoredPrimary, ask_sentinel
from ctl.sentinel.snapshot import primary_address, server_addresses
from ctl.shell.execute.connections import Pool, Value
from ctl.shell.plan.table import Argv, CommandTable, fields_of
from ctl.snapshot import OTHER_NODE, Address, NodeLine, NodeView, parse_cluster_nodes, parse_info
from gossip.slots import SLOT_COUNT
from node.resp.client import LinkError, ReplyError

SENTINEL_PERIOD_S = 1.0
_SINGLE = "it is a single server"
_SINGLE_OR_PROXY = "it is a single server or a proxy port"


class Topology:
    """A cluster or a single server. `home` gets the commands that any node can answer.

    `nodes` is empty if the cluster does not list them; `refusal` then says why.
    """

    def __init__(self, seeds: Sequence[Address], credentials: Credentials) -> None:
        self.credentials = credentials
        self.seeds = seeds
        self.home = seeds[0]
        self.is_cluster = False
        self.is_stale = True
        self.table = CommandTable()
        self.view: NodeView | None = None
        self.nodes: dict[Address, NodeLine] = {}
        self.refusal = ""
        self.owners: list[Address | None] = [None] * SLOT_COUNT
        self.unsharded = range(0)
        self.has_one_owner = self.is_one_shard = False
        self._candidates = list(seeds)
        self._pin = Pin()
        self._is_secure = credentials.tls is not None
        self._keeps_home = False
        self._pool = Pool(credentials)
        self._lock = trio.Lock()

    @property
    def fails_over(self) -> bool:
        return self.is_cluster

    @property
    def primaries(self) -> list[Address]:
        """Includes those without slots, which may be importing their first keys."""
        return [
            node for node, line in self.nodes.items() if line.slots or (line.is_primary and not line.failed)
        ]

    @property
    def lacks_address(self) -> bool:
        """Whether a primary with slots is missing from `nodes`."""
        listed = {line.node_id for line in self.nodes.values()}
        return self.view is not None and not listed.issuperset(self.view.owners())

    async def outsider_called(self, name: str) -> Address | None:
        """The seed with this address or port, if no member has either, and it has not joined a cluster."""
        if len(self.seeds) == 1 or any(name in (str(node), str(node.port)) for node in self.nodes):
            return None
        for seed in (seed for seed in self.seeds if name in (str(seed), str(seed.port))):
            if await self._why_outsider(seed) in (NOT_JOINED, _SINGLE):
                return seed
        return None

    async def _why_outsider(self, seed: Address) -> str:
        """Why a seed is neither a cluster's member nor the proxy port of one; empty if it may be."""
        with suppress(LinkError, ReplyError, ValueError):
            connection = await self._pool.get(seed)
            info, lines = await connection.call(("INFO", "cluster"), ("CLUSTER", "NODES"))
            if node := behind_proxy(seed, info, secure=self._is_secure):
                [lines] = await (await self._pool.get(node)).call(("CLUSTER", "NODES"))
            elif isinstance(lines, ReplyError):
                return (
                    _SINGLE if isinstance(info, bytes) and b"cluster_enabled:0" in info else _SINGLE_OR_PROXY
                )
            if not NodeView(seed, parse_cluster_nodes(reply_text(lines)), {}, {}).has_joined:
                return NOT_JOINED
        return ""

    def has_failed(self, node: Address) -> bool:
        return node in self.nodes and self.nodes[node].failed

    def is_own_query(self, node: Address, monitored: bytes) -> bool:
        """Whether a line of MONITOR shows one of the queries below."""
        return monitored.partition(b'] "')[0].endswith(f" {self._pool.source_for(node)}".encode())

    def suspect(self, node: Address) -> None:
        """Like `ask_last`, but also looks for another home if this is it."""
        self._keeps_home &= node != self.home
        self.ask_last(node)

    def ask_last(self, node: Address) -> None:
        """Makes the next `update` ask again, and ask `node` last."""
        self.is_stale = True
        self._candidates.sort(key=node.__eq__)

    async def log_in(self, auth: Argv | None) -> None:
        if auth != self._pool.settings.get("auth"):
            self._pool.settings = {"auth": auth} if auth else {}
            self.is_stale = True
            await self._pool.disconnect()

    async def update(self) -> None:
        """Refreshes a stale topology. If no node answers, the command that needs one will report it."""
        if self.is_stale:
            with suppress(UnreachableError):
                await self.refresh()

    async def refresh(self) -> None:
        """Raises UnreachableError."""
        async with self._lock:
            await self._ask_any(list(self._candidates))

    async def members(self) -> NodeView | None:
        """The cluster's nodes, also behind a proxy port; None if they are not known. Raises CtlError."""
        if self.is_cluster:
            return self.view
        try:
            [info] = await (await self._pool.get(self.home)).call(("INFO", "cluster"))
            if node := behind_proxy(self.home, info, secure=self._is_secure):
                [lines] = await (await self._pool.get(node)).call(("CLUSTER", "NODES"))
                return NodeView(node, parse_cluster_nodes(reply_text(lines)), {}, {})
        except (LinkError, ReplyError) as error:
            if OTHER_NODE in str(error):
                raise UnreachableError(str(error), hint_for(str(error))) from error
        return None

    async def docs(self) -> list[Value]:
        """The reply to COMMAND DOCS; empty if it is not available."""
        try:
            [reply] = await (await self._pool.get(self.home)).call(("COMMAND", "DOCS"))
        except LinkError, ReplyError:
            return []
        return reply if isinstance(reply, list) else []

    async def aclose(self) -> None:
        await self._pool.disconnect()

    async def _ask_any(self, nodes: Sequence[Address]) -> None:
        silent: dict[Address, str] = {}
        for node in nodes:
            try:
                await self._ask(node, may_be_new=len(nodes) == 1)
            except (LinkError, ReplyError) as error:
                silent[node] = error.reason if isinstance(error, LinkError) else error.text
                self.suspect(node)
            else:
                if not self.is_stale:
                    return
        if len(silent) == len(nodes):
            servers = [node for node in nodes if silent[node] in (_SINGLE, _SINGLE_OR_PROXY)]
            if not servers and {*silent.values()} != {NOT_JOINED}:
                raise nobody_answers(silent)
            await self._ask_any((servers or nodes)[:1])

    async def _ask(self, node: Address, *, may_be_new: bool) -> None:
        """A new server at the address of a lost node must not pass for the cluster of the other seeds."""
        connection = await self._pool.get(node)
        [hello] = await connection.call(("HELLO", 2))
        if isinstance(hello, ReplyError) and hello.code == "DENIED":
            raise hello
        mode = fields_of(hello).get(b"mode") if isinstance(hello, list) else None
        if (
            mode == b"standalone"
            and not (may_be_new or self.view)
            and (why := await self._why_outsider(node))
        ):
            raise IdentityError(str(node), why)
        self.is_stale = False
        if not self.table.specs:
            [commands] = await connection.call(("COMMAND",))
            self.table = CommandTable(commands if isinstance(commands, list) else ())
        if isinstance(hello, list):
            is_cluster = mode == b"cluster"
            if self.view and not is_cluster:
                raise IdentityError(str(node), f"{OTHER_NODE}: a single server instead of a member")
            self.is_cluster = is_cluster
            if not self.is_cluster:
                self.home = node
                self._candidates = [node]  # the other seeds may have other data
                return
        lines, info = await connection.call(("CLUSTER", "NODES"), ("INFO", "cluster"))
        if isinstance(lines, ReplyError):
            self.home, self.nodes, self.refusal = node, {}, lines.text
            self.owners = [None] * SLOT_COUNT
            self.is_stale = lines.code in ("BUSY", "LOADING")
            return
        facts = parse_info(info.decode(errors="replace")) if isinstance(info, bytes) else {}
        view = NodeView(node, parse_cluster_nodes(lines.decode(errors="replace")), {}, facts)
        if not (may_be_new or self.view or view.has_joined):
            raise IdentityError(str(node), NOT_JOINED)
        if not self._pin.accepts([Answer(view.by_id, view.owners())]):  # a seed may lead elsewhere by now
            raise IdentityError(str(node), f"{OTHER_NODE}: {view.myself.node_id[:8]} instead of a member")
        self._learn(view)

    def _learn(self, view: NodeView) -> None:
        self.is_cluster, self.view = True, view
        self.unsharded = view.unsharded or self.unsharded
        self.has_one_owner = sum(bool(line.slots) for line in view.lines) == 1
        self.is_one_shard = view.has_one_shard and self.has_one_owner
        nodes: dict[Address, NodeLine] = {}
        # A lost member's address may be another member's now.
        for line in sorted(view.others, key=lambda line: (line.failed, not line.link_up, not line.slots)):
            if line.address and not line.in_handshake:
                nodes.setdefault(line.address, line)
        # A seed may be a load balancer, so it stands only for a node that is alone.
        myself = (view.myself.address if nodes else None) or view.address.of_node(view.myself.node_id)
        nodes.pop(myself, None)
        self.nodes = dict(sorted({**nodes, myself: view.myself}.items()))
        self.owners = [None] * SLOT_COUNT
        for node, line in self.nodes.items():
            for first, last in line.slots.ranges():
                self.owners[first : last + 1] = [node] * (last + 1 - first)
        unknown = sorted(self.nodes.keys() - self._candidates)
        latest = {node: node for node in (*self.nodes, *self.seeds)}  # an address may have a new owner
        order = dict.fromkeys([view.address, *unknown, *self._candidates])
        self._candidates = [latest.get(node, node) for node in order]
        serving = {node: node for node, line in self.nodes.items() if line.slots and not line.failed}
        kept = [self.home] if self._keeps_home else []  # a search cursor lives on one node
        self.home = next((serving[node] for node in (*kept, myself, *order) if node in serving), myself)
        self._keeps_home = True


class SentinelTopology(Topology):
    """A primary that sentinels watch; `home` follows it."""

    def __init__(self, watch: MonitoredPrimary) -> None:
        super().__init__(watch.sentinels, watch.server_credentials)
        self._party = watch.party()
        self._sentinels: list[Address] = []
        self._name = ""
        self._asked_at = -math.inf

    @property
    def fails_over(self) -> bool:
        return True

    def has_failed(self, node: Address) -> bool:
        return node != self.home

    async def update(self) -> None:
        # A replaced primary goes on accepting writes until the sentinels reconfigure it.
        self.is_stale |= trio.current_time() > self._asked_at + SENTINEL_PERIOD_S
        await super().update()

    async def refresh(self) -> None:
        async with self._lock:
            if self._name:
                await self._ask_sentinels()
                await self._ask_any([self.home])
            else:
                views, _ = await self._party.look_at_watchers()
                self._name = next(view.primary["name"] for view in views if view.primary)
                self._sentinels = [view.address for view in views]
                self.home = primary_address(views)

    async def _ask_sentinels(self) -> None:
        for sentinel in list(self._sentinels):
            with suppress(LinkError, ReplyError):
                match await self._party.sentinels.call(
                    sentinel, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", self._name
                ):
                    case [bytes(host), bytes(port)]:
                        view = await ask_sentinel(self._party.sentinels, sentinel, self._name)
                        if home := server_addresses([view]).get(Address(host.decode(), int(port))):
                            self.home = home
                            break
            self._sentinels.sort(key=sentinel.__eq__)
        self._asked_at = trio.current_time()

    async def aclose(self) -> None:
        await super().aclose()
        await self._party.sentinels.disconnect()
