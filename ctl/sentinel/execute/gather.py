"""Queries sentinels and the servers that they monitor. Only this module builds a `SentinelSnapshot`."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from functools import partial
from types import TracebackType
from typing import Self

from ctl.core.execute.connect.fleet import Credentials, Fleet, concurrently
from ctl.core.execute.connect.steady_time import steady_ms
from ctl.core.execute.read.gather import hint_for, nobody_answers
from ctl.errors import CtlError, UnreachableError, UsageError
from ctl.local.execute.cluster import LocalCluster
from ctl.pin import Answer
from ctl.sentinel.snapshot import (
    DownServers,
    Fields,
    SentinelSnapshot,
    SentinelView,
    peer_address,
    primary_address,
    server_addresses,
    servers_of,
)
from ctl.snapshot import Address, Expected, parse_info, require_pinned
from node.resp.client import ConnectionLost, LinkError, Reply, ReplyError

PROGRAM = "ctl sentinel"
NOT_ONE = "is not a sentinel"


@dataclass(frozen=True, slots=True)
class MonitoredPrimary:
    """A primary and its sentinels. `name` may be None if they monitor only one primary."""

    sentinels: tuple[Address, ...]
    name: str | None
    server_credentials: Credentials
    sentinel_credentials: Credentials

    def party(self) -> SentinelConnections:
        return SentinelConnections(self, Fleet(self.server_credentials), Fleet(self.sentinel_credentials))


@dataclass
class SentinelConnections:
    """Connections to servers and sentinels, open while a verb runs, including sentinels discovered later."""

    watch: MonitoredPrimary
    servers: Fleet
    sentinels: Fleet
    _name: str = field(default="", init=False)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.servers.__aexit__(kind, error, trace)
        await self.sentinels.__aexit__(kind, error, trace)

    async def look(self) -> SentinelSnapshot:
        """Queries the known sentinels, all sentinels that they know, and all servers of the primary.

        Raises UnreachableError if no sentinel or no server answers, CtlError if the sentinels do not monitor
        the primary.
        """
        views, silent = await self.look_at_watchers()
        asked_ms = steady_ms()
        infos, unreachable = await self._ask_servers(views)
        if not infos:
            raise nobody_answers(unreachable, PROGRAM)
        between_ms = asked_ms, steady_ms()
        servers = servers_of(infos, unreachable, primary_address(views), DownServers.of(views), between_ms)
        return SentinelSnapshot(self._name, views, silent, servers)

    async def look_at_watchers(self) -> tuple[tuple[SentinelView, ...], dict[Address, str]]:
        """Like `look_at_sentinels`, but also raises CtlError if none of them monitors the primary."""
        views, silent = await self.look_at_sentinels()
        if not any(view.primary for view in views):
            raise CtlError(
                f"no sentinel watches a primary named {self._name}",
                "SENTINEL MASTERS lists the primaries that they watch.",
            )
        return views, silent

    async def look_at_sentinels(self) -> tuple[tuple[SentinelView, ...], dict[Address, str]]:
        """The views of the reachable sentinels, and why others are not. Raises CtlError if none answers."""
        self._name = self._name or self.watch.name or await self._only_name()
        views, silent = await self._ask_sentinels(self._name)
        peers = {peer["runid"] for view in views for peer in view.peers if peer.get("runid")}
        require_pinned(
            self.watch.sentinels, [Answer(peers | {view.sentinel_id for view in views})], "deployment"
        )
        return views, silent

    async def _only_name(self) -> str:
        """The name of the only monitored primary. Raises UsageError if there are several."""
        silent: dict[Address, str] = {}
        for address in self.watch.sentinels:
            try:
                names = sorted(each["name"] for each in _all_fields(await self._call(address, "MASTERS")))
            except (LinkError, ReplyError) as error:
                silent[address] = reason_of(error)
                continue
            if not names:
                raise CtlError(f"{address} watches no primary", "SENTINEL MONITOR gives it one.")
            if len(names) > 1:
                raise UsageError(f"the sentinels watch {', '.join(names)}", "Say which with --name.")
            return names[0]
        raise no_sentinel_answers(silent)

    async def _call(self, address: Address, *args: str) -> Reply:
        return await self.sentinels.call(address, "SENTINEL", *args)

    async def _ask_sentinels(self, name: str) -> tuple[tuple[SentinelView, ...], dict[Address, str]]:
        views: dict[str, SentinelView] = {}
        silent: dict[Address, str] = {}
        asked: set[Address] = set()
        wanted = set(self.watch.sentinels)

        async def one(address: Address) -> None:
            try:
                view = await ask_sentinel(self.sentinels, address, name)
            except (LinkError, ReplyError) as error:
                silent[address] = reason_of(error)
            else:
                views.setdefault(view.sentinel_id, view)

        while wanted:
            asked |= wanted
            await concurrently(partial(one, address) for address in wanted)
            # A sentinel that has answered is not asked again under another address that its peers use.
            known = [peer for view in views.values() for peer in view.peers if peer.get("runid") not in views]
            wanted = {peer_address(peer) for peer in known} - asked
        if not views:
            raise no_sentinel_answers(silent)
        return tuple(sorted(views.values(), key=lambda view: view.address)), silent

    async def _ask_servers(
        self, views: Sequence[SentinelView]
    ) -> tuple[dict[Address, Fields], dict[Address, str]]:
        infos: dict[Address, Fields] = {}
        unreachable: dict[Address, str] = {}

        async def one(address: Address) -> None:
            try:
                infos[address] = await info_of(self.servers, address)
            except (LinkError, ReplyError) as error:
                unreachable[address] = reason_of(error)

        await concurrently(partial(one, address) for address in server_addresses(views).values())
        return infos, unreachable


async def info_of(servers: Fleet, address: Address, *sections: str) -> Fields:
    """A server's INFO. Retries once after a lost connection, because sentinels close all of a server's
    connections when they change its role. Raises LinkError, ReplyError.
    """
    try:
        info_reply = await servers.call(address, "INFO", *sections)
    except ConnectionLost:
        info_reply = await servers.call(address, "INFO", *sections)
    return parse_info(_text(info_reply))


async def ask_sentinel(fleet: Fleet, address: Address, name: str) -> SentinelView:
    """One sentinel's view. Raises LinkError, or ReplyError if the peer is not a sentinel or refuses us."""
    my_id, info, primary, replicas, peers, quorum = await fleet.pipeline(
        address,
        [
            ("SENTINEL", "MYID"),
            ("INFO",),
            ("SENTINEL", "MASTER", name),
            ("SENTINEL", "REPLICAS", name),
            ("SENTINEL", "SENTINELS", name),
            ("SENTINEL", "CKQUORUM", name),
        ],
    )
    if isinstance(my_id, ReplyError):
        raise my_id
    watched = not isinstance(primary, ReplyError)
    return SentinelView(
        address=address.expecting(Expected("sentinel", _text(my_id))),
        sentinel_id=_text(my_id),
        info=parse_info(_text(info)),
        primary=_fields(primary) if watched else {},
        replicas=tuple(_all_fields(replicas)) if watched else (),
        peers=tuple(_all_fields(peers)) if watched else (),
        quorum_problem=quorum.text if isinstance(quorum, ReplyError) else "",
    )


def reason_of(error: LinkError | ReplyError) -> str:
    if isinstance(error, LinkError):
        return error.reason
    return NOT_ONE if "unknown command" in error.text else error.text


def no_sentinel_answers(silent: dict[Address, str]) -> CtlError:
    """The error to raise when no sentinel is usable."""
    address, reason = min(silent.items())
    if reason == NOT_ONE:
        return UsageError(f"{address} {NOT_ONE}", "Give the address of a sentinel, usually port 26379.")
    many = f"none of {len(silent)} sentinels answers ({address}: {reason})"
    hint = hint_for(reason, PROGRAM)
    return UnreachableError(many if len(silent) > 1 else f"{address}: {reason}", hint)


def watch_of(cluster: LocalCluster) -> MonitoredPrimary:
    """The `MonitoredPrimary` for the primary in a local record."""
    seeds = cluster.seeds(cluster.sentinels)
    return MonitoredPrimary(seeds, cluster.watched, cluster.credentials, cluster.sentinel_credentials)


def _all_fields(reply: Reply) -> Iterable[dict[str, str]]:
    return [_fields(each) for each in reply] if isinstance(reply, list) else []


def _fields(reply: Reply) -> dict[str, str]:
    items = [_text(item) for item in reply] if isinstance(reply, list) else []
    return dict(zip(items[::2], items[1::2], strict=True))


def _text(reply: Reply) -> str:
    if isinstance(reply, ReplyError):
        raise reply
    return reply.decode(errors="backslashreplace") if isinstance(reply, bytes) else str(reply)
