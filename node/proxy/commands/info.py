"""INFO for the cluster as one server. `node.proxy.commands.info_fields` says how the nodes' fields combine.

Libraries send INFO to check a connection. So it asks only the nodes that its sections depend on, waits little
for them, and names the number of those that are missing instead of failing. When a whole pool connects, its
requests without arguments share their results (`node.proxy.shared_info`).
"""

import re
import time
from collections import defaultdict
from collections.abc import Collection, Sequence
from functools import partial

from gossip.member import Member
from node.base.eager import in_trio
from node.client.blocks import POSTPONED, Block
from node.client.client import Client
from node.cluster.endpoints import audience
from node.config import table as directives
from node.observe.info import GATHERED, SHARE, title_of, without_eviction
from node.proxy.commands import info_fields
from node.proxy.commands.info_fields import NEVER_RESET, OFFSET, Report, Section
from node.proxy.commands.survey import NodeReply, Survey, call, work_of
from node.proxy.forwarding.frames import text
from node.proxy.forwarding.reply_order import Place
from node.proxy.peers.exchanges import Exchange
from node.proxy.peers.pool import PoolLink
from node.proxy.sessions.base import ServerDeps
from node.proxy.sessions.handlers import serves
from node.proxy.sessions.session import Plan, Session, Work
from node.proxy.shared_counters import Counts
from node.proxy.shared_info import SharedInfo
from node.registry.command import Command
from node.resp.encode import RESP2

_OF_ALL_NODES = ("clients", "threads", "stats", "cpu", "commandstats", "errorstats")
_OF_PRIMARIES = ("memory", "persistence", "replication", "latencystats", "keyspace", "keysizes", "search")
_EMPTY = ("cluster_info", "hotkeys")  # their commands are refused
_OF_A_MACHINE = {
    "memory": ("total_system_memory", "total_system_memory_human"),
    "persistence": ("disk_total_bytes", "disk_free_bytes"),
}
_OF_ONE_SHARD = re.compile(r"slave.*|replica_.*|master_(?!failover_state).*|total_disconnect_.*")
_DAY_S = 86400
_LISTED_MEMBERS = 16


@serves(b"INFO", in_transaction=True)
def _serve(session: Session, cmd: Command, argv: list[bytes]) -> Plan:
    """Plans INFO.

    A transaction cannot wait for other nodes. So its INFO is gathered now, and queued with the result.
    """
    work = work_of(_info, session, cmd, argv)
    if not session.client.in_transaction:
        return work, False
    if argv[-2:-1] == [GATHERED]:
        return None, True
    block = Block(POSTPONED, None, lambda: b"", lambda: None, retry=True, may_time_out=False)
    session.server.clients.block(session.client, block)
    session.start(partial(_queue, session, work, argv), Place())
    return None, False


async def _queue(session: Session, work: Work, argv: list[bytes]) -> bytes:
    await in_trio()  # the request that is retried has yet to return
    request = [argv[0], *(argv[1:] or [b"default"]), GATHERED, text(await work())]
    if session.client.is_connected:
        session.server.clients.retry_as(session.client, request)
    return b""


async def _info(survey: Survey, argv: list[bytes]) -> bytes:
    deps, client, names = survey.deps, survey.client, survey.deps.info.names(argv[1:])
    collector = InfoCollector(deps, client, names)
    gathered: SharedInfo = collector
    if len(argv) == 1 and not client.in_transaction:
        gathered = await deps.bare_info.share(collector, partial(collector.run, survey))
    else:
        await collector.run(survey)
    return survey.encoder.verbatim(for_client(deps, client, gathered.text(names)))


def for_client(deps: ServerDeps, client: Client, report: bytes) -> bytes:
    is_protected = client.db.index in deps.config[directives.MAXMEMORY_PROTECTED_DATABASES]
    return without_eviction(report) if is_protected else report


def remote_sections(names: Collection[str]) -> frozenset[str]:
    """Those of the sections that depend on other nodes."""
    return frozenset(_OF_ALL_NODES + _OF_PRIMARIES).intersection(names)


class InfoCollector:
    """The nodes' reports for one request. Only remote sections need `run`."""

    def __init__(self, deps: ServerDeps, client: Client, names: Collection[str]) -> None:
        self._deps = deps
        self._address = client.address
        self._shared = deps.shared
        self._primaries = set(deps.state.slot_owners())
        self._of_all = [name for name in names if name in _OF_ALL_NODES]
        self._of_primaries = [name for name in names if name in _OF_PRIMARIES]
        self._reports: list[tuple[NodeReply, Report]] = []
        self._missing: set[Member] = set()
        self._texts, self._counted = dict[str, bytes](), (-1, -1)
        self.is_reusable = False

    async def run(self, survey: Survey) -> None:
        await self._shared.wait_for_any()
        ledger, me = self._shared.ledger, self._deps.state.me
        asked = {each for each in survey.members if self._of_all or self._is_primary_asked(each)}
        is_slow = "keysizes" in self._of_primaries  # it blocks its client, so this node needs a link too
        linked = asked if is_slow else asked - {me}
        answers = await survey.ask(linked, self._ask, is_brief=not is_slow)
        if me in asked - linked:
            own = survey.deps.info.reply(self._sections(me, is_native=True), survey.encoder)
            answers.append(NodeReply(me, True, own))
        is_refused = any(each.reply.startswith(b"-") for each in answers)
        answers = [each for each in answers if not each.reply.startswith(b"-")]
        self._reports = [(each, info_fields.parse(text(each.reply))) for each in answers]
        self._missing = asked - {each.member for each in answers}
        await survey.catch_up(answers)
        if ledger is self._shared.ledger:  # else the counters may be from before a reset
            self._shared.count(self._counters(), are_all="cpu" in self._of_all and "stats" in self._of_all)
        self.is_reusable = survey.client.is_connected and not is_refused

    def _is_primary_asked(self, member: Member) -> bool:
        return bool(self._of_primaries) and member in self._primaries

    def _sections(self, member: Member, *, is_native: bool) -> list[bytes]:
        names = ["server", *self._of_all, *(self._of_primaries if member in self._primaries else ())]
        if is_native:
            shares = [SHARE + name for name in names]
            names = [name for name in names if name not in ("server", "commandstats")] + shares
        return [name.encode() for name in names]

    def _ask(self, member: Member, link: PoolLink) -> Exchange[bytes]:
        name = link.pool.requests.name(b"INFO")
        return call([name, *self._sections(member, is_native=link.is_native)])

    def _counters(self) -> dict[str, Counts]:
        sources: dict[str, Counts] = defaultdict(dict)
        for answer, report in self._reports:
            run_id = report["server"]["run_id"]
            lasting, resettable = sources[run_id], sources[report["server"].get("stats_id", run_id)]
            if answer.is_native or answer.member in self._primaries:  # others count replicated commands
                for name, count in info_fields.counters_of(report).items():
                    (lasting if name.startswith(NEVER_RESET) else resettable)[name] = count
            if "replication" in report:  # a shard's offset goes on after a failover
                sources[answer.member.shard_id or run_id][OFFSET] = int(report["replication"][OFFSET])
        return sources

    def text(self, names: Sequence[str]) -> bytes:
        """Returns the sections, with the latest counters that any node has reported."""
        ledger = self._shared.ledger
        if self._counted != (counted := (ledger.generation, ledger.changes)):
            self._texts, self._counted = {}, counted
        names = [each for each in names if not each.startswith(SHARE)]
        if self._missing and "cluster" not in names:
            names.append("cluster")
        self._texts |= {name: self._section(name) for name in names if name not in self._texts}
        return b"\r\n".join([self._texts[name] for name in names])

    def _section(self, name: str) -> bytes:
        if name == "server":
            fields = self._server()
        elif name == "cluster":
            fields = self._cluster()
        elif name == "threads":
            threads = [each for _, report in self._reports for each in report.get(name, {}).items()]
            lines = [value for field, value in threads if field.startswith("io_thread_")]
            fields = {f"io_thread_{number}": line for number, line in enumerate(lines)}
        elif name == "replication":
            fields = self._replication()
        elif name in _OF_ALL_NODES or name in _OF_PRIMARIES:
            fields = self._combined(name)
        else:
            return title_of(name) if name in _EMPTY else self._own_text(name)
        lines = [f"{field}:{value}\r\n" for field, value in fields.items()]
        return title_of(name) + "".join(lines).encode("latin-1")

    def _own_text(self, name: str) -> bytes:
        return text(self._deps.info.reply([name.encode()], RESP2))

    def _own(self, name: str) -> Section:
        return info_fields.parse(self._own_text(name))[name]

    def _combined(self, name: str) -> Section:
        """Combines a section of all nodes, keeping only the fields that Shoal has."""
        sections, names = [], {}
        for answer, report in self._reports:
            if name in report:
                sections.append(report[name])
                names.update(report[name] if answer.is_native else {})
        if not names and name in ("memory", "persistence", "replication"):
            names = self._own(name)
        fields = info_fields.combine(name, sections, names, self._shared.ledger.totals)
        if system := _OF_A_MACHINE.get(name):  # nodes may share one
            hosts = {answer.member.ip: report[name] for answer, report in self._reports if name in report}
            fields |= info_fields.combine(name, list(hosts.values()), system, {})
        return fields

    def _server(self) -> Section:
        config, (started_ns, run_id) = self._deps.config, self._shared.run
        uptime_s = max(time.time_ns() - started_ns, 0) // 10**9
        ports = {
            "tcp": config[directives.CLUSTER_PROXY_PORT],
            "tls": config[directives.CLUSTER_PROXY_TLS_PORT],
        }
        if not any(ports.values()):  # it runs a script for another node's client
            ports = {"tcp": config[directives.PORT], "tls": config[directives.TLS_PORT]}
        bound = "".join([f",bind={address}" for address in config[directives.BIND]])
        listeners = [f"name={name}{bound},port={port}" for name, port in ports.items() if port]
        return {
            **{name: value for name, value in self._own("server").items() if not name.startswith("listener")},
            "redis_mode": "standalone",
            "server_mode": "standalone",
            "run_id": run_id,
            "tcp_port": str(ports["tcp"] or ports["tls"]),
            "uptime_in_seconds": str(uptime_s),
            "uptime_in_days": str(uptime_s // _DAY_S),
            **{f"listener{number}": listener for number, listener in enumerate(listeners)},
        }

    def _replication(self) -> Section:
        """Builds the replication section. It names no replicas, since libraries would connect to them."""
        combined = self._combined("replication").items()
        fields = {name: value for name, value in combined if not _OF_ONE_SHARD.fullmatch(name)}
        offset = self._shared.ledger.totals[OFFSET]
        return fields | {
            "role": "master",
            "master_replid": self._shared.run[1],
            "master_replid2": "0" * 40,
            OFFSET: str(offset),
            "second_repl_offset": "-1",
        }

    def _cluster(self) -> Section:
        members = self._deps.state.members.values()
        missing = self._missing | {each for each in members if each.unreachable and not each.handshake}
        ids = sorted(each.node_id[:12] for each in members if not each.handshake)
        me = self._deps.state.me
        endpoints = audience(self._deps.config, self._address)
        port, tls_port = endpoints.ports(me)
        return self._own("cluster") | {
            "cluster_enabled": "0",
            "proxy_node": f"id={me.node_id},ip={endpoints.ip(me)},port={port},tls_port={tls_port}",
            "proxy_members": " ".join(ids[:_LISTED_MEMBERS]),
            "proxy_missing_shards": str(len(missing & self._primaries)),
            "proxy_missing_nodes": str(len(missing)),
        }
