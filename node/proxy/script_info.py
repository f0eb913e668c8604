"""INFO in a script or a module's command, for a client of a proxy port.

Neither can wait for other nodes. So the request waits beforehand for the sections that it may ask for
(`node.scripting.confinement.info_sections`). A script in a transaction waits when it is queued.
"""

from collections import defaultdict
from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple

import trio

from node.acl.service import Acl
from node.client.blocks import POSTPONED, Block
from node.client.client import Client
from node.cluster.subscriber_counts import AGE_MS_MAX
from node.context import NodeContext
from node.dispatch.own_keyspace import with_current_keys
from node.proxy.commands.info import InfoCollector, for_client, remote_sections
from node.proxy.commands.survey import Survey
from node.proxy.peers.retries import RetryingSender
from node.proxy.service import Proxy
from node.proxy.sessions.base import ServerDeps
from node.proxy.sessions.gathering import ClusterClient
from node.proxy.shared_info import InfoCache, SharedInfo
from node.registry.command import Command
from node.resp.encode import RESP2, RESP3, error
from node.scripting.service import Scripting

_UNFORESEEN = error(
    b"ERR This INFO would give the figures of one shard. Ask for INFO server, or write the command and its "
    b"sections as strings, and use a proxy port. A module's command must be sent by itself."
)


class _Report(NamedTuple):
    request: int  # the client's `total_commands`
    steady_ms: int
    sections: frozenset[str]
    gathered: SharedInfo


class ScriptInfo:
    """Keeps the cluster's INFO for the current request or transaction of each client that may need it."""

    def __init__(
        self,
        context: NodeContext,
        *,
        scripting: Scripting,
        acl: Acl,
        server: Callable[[], ServerDeps],
        proxy: Callable[[trio.Nursery], Proxy],
    ) -> None:
        self._clients = context.clients
        self._runs = scripting.runs
        self._reports: dict[Client, _Report] = scripting.reports
        self._acl = acl
        self._server = server
        self._proxy = proxy
        self._caches = defaultdict[frozenset[str], InfoCache](InfoCache)
        self._nursery: trio.Nursery | None = None

    async def run(self) -> None:
        """The task; runs until cancelled."""
        try:
            async with trio.open_nursery() as self._nursery:
                await trio.sleep_forever()
        finally:
            self._nursery = None

    def refresh(self, client: Client, wanted: Sequence[bytes]) -> Block | None:
        """Returns a Block if the client's request must wait for these sections."""
        sections, table = remote_sections(self._server().info.names(wanted)), self._runs.deps.table
        command = table.lookup(table.current_name(b"INFO") or b"")
        if not sections or command is None or self._acl.denial(client, command, [b"INFO", *wanted]):
            return None
        if (report := self._reports.get(client)) is not None:
            is_fresh = self._clients.clock.steady_ms - report.steady_ms < AGE_MS_MAX
            if is_fresh and report.request == client.total_commands and sections <= report.sections:
                return None
            if client.in_transaction:
                sections |= report.sections
        if (last := self._caches[sections].recent()) is not None and last.is_reusable:
            self._keep(client, sections, last)
            return None
        if self._nursery is None:  # the node is starting or ending
            return None
        block = Block(POSTPONED, None, lambda: b"", lambda: None, retry=True, may_time_out=False)
        self._nursery.start_soon(self._resume, self._proxy(self._nursery), client, command, sections, block)
        return block

    async def _resume(
        self, proxy: Proxy, client: Client, command: Command, sections: frozenset[str], block: Block
    ) -> None:
        with self._clients.working_for([client]):
            collector = InfoCollector(self._server(), client, sections)
            gather = partial(self._gather, proxy, client, command, collector)
            gathered = await self._caches[sections].share(collector, gather)
            if client.blocked is block:
                self._keep(client, sections, gathered)
                self._clients.end_block(client)
                client.resume()

    async def _gather(self, proxy: Proxy, client: Client, command: Command, collector: InfoCollector) -> None:
        deps, pool = self._server(), proxy.lend_pool(client)
        sender = RetryingSender(deps.config, proxy.topology, client)
        cluster = ClusterClient(sender, pool, proxy.topology, client.reply, is_write=False)
        try:
            await collector.run(Survey(deps, client, command, cluster))
        finally:
            pool.close()

    def _keep(self, client: Client, sections: frozenset[str], gathered: SharedInfo) -> None:
        now_ms = self._clients.clock.steady_ms
        self._reports[client] = _Report(client.total_commands, now_ms, sections, gathered)

    def reply(self, client: Client, wanted: Sequence[bytes], own_reply: bytes) -> bytes:
        """Replaces this node's reply to INFO with the cluster's."""
        if own_reply.startswith(b"-"):
            return own_reply
        deps, report = self._server(), self._reports.get(client)
        names = deps.info.names(wanted)
        if not (sections := remote_sections(names)):
            text = InfoCollector(deps, client, sections).text(names)
        elif report is not None and sections <= report.sections and self._is_current(report, client):
            text = with_current_keys(deps.info, client, report.gathered.text(names))
        else:
            return _UNFORESEEN
        return (RESP3 if own_reply.startswith(b"=") else RESP2).verbatim(for_client(deps, client, text))

    def every_second(self) -> None:
        for client, report in list(self._reports.items()):
            if not (client.is_connected and (client.in_transaction or self._is_current(report, client))):
                del self._reports[client]
        for sections in [sections for sections, cache in self._caches.items() if cache.is_idle]:
            del self._caches[sections]

    def _is_current(self, report: _Report, client: Client) -> bool:
        """Before a script, `Evaluation.exchange_for` has dropped a report from outside its transaction."""
        run = self._runs.current
        return report.request == client.total_commands or (run is not None and run.client is client)
