"""Asks nodes for their views; only this module builds a `ClusterSnapshot`."""

import math
from collections.abc import Callable, Container, Iterable, Mapping, Set
from contextlib import suppress
from dataclasses import replace
from functools import partial
from ipaddress import ip_address

import trio

from ctl.core.execute.connect.fleet import Fleet, concurrently
from ctl.core.execute.connect.steady_time import steady_ms
from ctl.core.execute.connect.tls import CLUSTER, Side, tls_hint
from ctl.core.plan.clusters import clusters_in
from ctl.errors import CtlError, UnreachableError
from ctl.pin import Answer
from ctl.snapshot import (
    OTHER_NODE,
    Address,
    ClockOffset,
    ClusterSnapshot,
    Expected,
    Member,
    NodeView,
    other_node,
    parse_cluster_nodes,
    parse_info,
    poll_period_s,
    require_pinned,
)
from ctl.text import listed
from node.resp.client import LinkError, Reply, ReplyError

MISSED_SHARE = 0.2
PING_LATE_MS = 500
PAUSE_MIN_S = 0.05
PAUSE_MAX_S = 2.0

HINTS = {
    "NOAUTH": "Give --password (and --user), or set SHOAL_PASSWORD.",
    "WRONGPASS": "Check --user and --password (or SHOAL_USER and SHOAL_PASSWORD).",
    "NOPERM": "The user needs the commands CLUSTER and INFO.",
    "DENIED": "The node is in protected mode: give it a password (requirepass), or protected-mode no.",
}
NO_CLUSTER = "cluster support disabled"
NO_PASSWORD = "called without any password configured"
NO_COMMAND = "unknown command 'CLUSTER'"
STRANGER = "it has no CLUSTER command"
NOT_JOINED = "it has not joined a cluster"
PROXY = "it is the proxy port of"


async def ask(fleet: Fleet, address: Address, *info_sections: str) -> NodeView:
    """One node's view; for a proxy port, that of the node which serves it.

    INFO's cluster section is always read, because it names the voters. Raises LinkError, or ReplyError for
    what the node refused.
    """
    infos = [("INFO", *info_sections), *([("INFO", "cluster")] if info_sections else [])]
    asked_ms = steady_ms()
    replies = await fleet.pipeline(address, [("CLUSTER", "NODES"), ("CLUSTER", "INFO"), *infos])
    if isinstance(replies[0], ReplyError) and (
        node := behind_proxy(address, replies[-1], secure=fleet.secure)
    ):
        try:
            return await ask(fleet, node, *info_sections)
        except LinkError as error:
            raise LinkError(str(address), f"{PROXY} {error}") from error
    if isinstance(replies[-1], ReplyError) and replies[-1].code == "NOPERM" and not fleet.needs_info:
        del replies[2:]
    nodes, state, *info = map(reply_text, replies)
    view = NodeView(address, parse_cluster_nodes(nodes), parse_info(state), parse_info("\n".join(info)))
    clock = ClockOffset.of(view.info, asked_ms, steady_ms())
    return replace(view, address=address.of_node(view.myself.node_id), clock=clock)


def behind_proxy(address: Address, info: Reply, *, secure: bool) -> Address | None:
    """The node's own address, if `info` comes from its proxy port."""
    text = parse_info(info.decode(errors="replace")).get("proxy_node") if isinstance(info, bytes) else None
    if text is None:
        return None
    node = dict(pair.partition("=")[::2] for pair in text.split(","))
    port = int(node["tls_port" if secure else "port"])
    return Address(node["ip"] or address.host, port).of_node(node["id"])


async def past_proxy(fleet: Fleet, address: Address) -> Address:
    """For a proxy port, the node's own address if that answers. Otherwise `address`, as a single server."""
    with suppress(LinkError, ReplyError):
        info = await fleet.call(address, "INFO", "cluster")
        if node := behind_proxy(address, info, secure=fleet.secure):
            await fleet.client(node)
            return node
    return address


async def gather(
    fleet: Fleet, seeds: Iterable[Address], *, patience_s: float | None = None, with_outsiders: bool = False
) -> ClusterSnapshot:
    """The views of the seeds and of every node that they know, and that those know. A member is unreachable
    if another node answers at its address. For `patience_s` see `gather_only`.

    A seed that has not joined the others may claim slots and hold old keys. So it is left out, except
    `with_outsiders`, for the verbs that report it or make it join.

    Raises UnreachableError when none answers, or the seeds are in different clusters or not in that of
    their pin.
    """
    seeds = list(seeds)
    found = await _explore(fleet, seeds, patience_s, lambda address: address)
    cluster = _one_cluster(found, {seed.expected.id for seed in seeds if seed.expected}, with_outsiders)
    require_pinned(seeds, (Answer(view.by_id, view.owners()) for view in cluster.views))
    return cluster


async def survey(
    fleet: Fleet, seeds: Iterable[Address], *, patience_s: float | None = None
) -> ClusterSnapshot:
    """Like `gather`, but with whoever answers at each address. `clusters_in` tells them apart."""
    return await _explore(fleet, seeds, patience_s, lambda address: address.expecting(None))


async def _explore(
    fleet: Fleet, seeds: Iterable[Address], patience_s: float | None, to_ask: Callable[[Address], Address]
) -> ClusterSnapshot:
    views: dict[str, NodeView] = {}
    unreachable: dict[Address, str] = {}
    named: dict[tuple[Address, str], Address] = {}
    asked: dict[Address, set[Expected | None]] = {}

    def is_open(address: Address) -> bool:
        """Whether to ask there: for the first time, or again for a member that took over the address."""
        is_refused = unreachable.get(address, "").startswith(OTHER_NODE)
        return address not in asked or (is_refused and address.expected not in asked[address])

    wanted = set(map(to_ask, seeds))
    while wanted:
        for address in wanted:
            asked.setdefault(address, set()).add(address.expected)
            unreachable.pop(address, None)
        found = await gather_only(fleet, wanted, patience_s=patience_s, known=list(views.values()))
        unreachable.update(found.unreachable)
        for view in found.views:
            views.setdefault(view.myself.node_id, view)
            lines = (line for line in view.others if not line.in_handshake)
            named.update(((line.address, line.node_id), line.address) for line in lines if line.address)
        # A node that answered under one address is not asked again under the one that others know it by.
        missing = {key: address for key, address in named.items() if key[1] not in views}
        swapped = [
            address.of_node(node_id)
            for address, reason in unreachable.items()
            if reason.startswith(OTHER_NODE)
            for _, node_id in missing
            if reason.startswith(other_node(node_id, ""))
        ]
        # A member that has lost its address to another may have got one that a third has given up.
        displaced = [node for at, node in missing if unreachable.get(at, "").startswith(OTHER_NODE)]
        vacated = [
            at.of_node(displaced[0]) for at, node in named if displaced and at not in asked and node in views
        ]
        wanted = set(filter(is_open, map(to_ask, [*swapped, *missing.values(), *vacated])))
    if not views:
        raise nobody_answers(unreachable)
    return ClusterSnapshot(tuple([await _by_ip(fleet, view) for view in views.values()]), unreachable)


def _one_cluster(found: ClusterSnapshot, known: Set[str], with_outsiders: bool) -> ClusterSnapshot:
    """Keeps the cluster with the `known` nodes, if the seeds have led to several. Raises UnreachableError."""
    if all(view.myself.node_id in found.views[0].by_id for view in found.views):
        return found
    # A lone node that starts with old keys claims their slots, but that does not make it a cluster.
    clusters = [each for each in clusters_in(found) if len(each.members) > 1 or not each.uncovered]
    if len(clusters) < 2:
        return clusters[0] if clusters and not with_outsiders else found
    ours = [each for each in clusters if not each.identities.isdisjoint(known)]
    if len(ours) == 1:
        return ours[0]
    nodes = sorted(str(each.views[0].address) for each in clusters)
    raise UnreachableError(f"{listed(nodes)} are in different clusters", "Name the nodes of only one.")


def require_joined(snapshot: ClusterSnapshot) -> ClusterSnapshot:
    """Raises UnreachableError if only new nodes answer, which must not pass for the silent seeds' cluster."""
    if snapshot.unreachable and not any(view.has_joined for view in snapshot.views):
        silent = some_are_silent(snapshot.unreachable)
        raise UnreachableError(f"{snapshot.views[0].address}: {NOT_JOINED}; {silent.text}", silent.hint)
    return snapshot


def require_own_addresses(members: Iterable[Member]) -> None:
    """Raises UnreachableError if ctl finds another node at the address of a member that the cluster has not
    lost. ctl's addresses lead elsewhere then, so it must not take that member for dead.
    """
    misled = {
        member.address: member.reason
        for member in members
        if member.address and member.reason.startswith(OTHER_NODE)
        if not (member.failed_by or member.suspected_by)
    }
    if misled:
        raise some_are_silent(misled)


async def _by_ip(fleet: Fleet, view: NodeView) -> NodeView:
    """Replaces the view's host name with an IP address, because CLUSTER MEET takes no names.

    With TLS the name stays beside the `ip`, since the certificate may be issued for it. It also stays if it
    resolves to several hosts and the node does not say which one it is.
    """
    host, port = view.address.host, view.address.port
    if _is_ip(host):
        return view
    found = await trio.socket.getaddrinfo(host, port, type=trio.socket.SOCK_STREAM)
    hosts = {str(entry[4][0]): entry[0] for entry in found}
    own = view.myself.address
    if own is not None and own.host in hosts:
        host = own.host
    elif len(hosts) == len(set(hosts.values())):
        host = min(hosts, key=lambda ip: hosts[ip] != trio.socket.AF_INET)
    if fleet.secure:
        return replace(view, ip=host)
    return replace(view, address=Address(host, port).expecting(view.address.expected))


def _is_ip(host: str) -> bool:
    try:
        ip_address(host)
    except ValueError:
        return False
    return True


async def gather_only(
    fleet: Fleet,
    addresses: Iterable[Address],
    *info_sections: str,
    patience_s: float | None = None,
    known: Iterable[NodeView] = (),
) -> ClusterSnapshot:
    """The views of exactly these nodes, queried concurrently.

    Once a node has answered, here or earlier (`known`), the others are given up when no answer has come for
    `patience_s`; those that some node cannot reach either, after a fraction of that. With None, the fleet's
    own timeout applies.
    """
    views: list[NodeView] = []
    unreachable: dict[Address, str] = {}
    patience = _ReplyDeadlines(addresses, patience_s)

    async def one(address: Address) -> None:
        with patience.waits[address] as wait:
            try:
                views.append(await ask(fleet, address, *info_sections))
                patience.answered(views[-1])
            except LinkError as error:
                unreachable[address] = error.reason
            except ReplyError as error:
                unreachable[address] = error.text
            except ValueError as error:
                unreachable[address] = str(error)
        if wait.cancelled_caught:
            unreachable[address] = f"no answer within {patience.allowed_s[address]:g} s"
        patience.ended(address)

    for view in known:
        patience.answered(view)
    await concurrently([patience.watch, *(partial(one, address) for address in patience.waits)])
    return ClusterSnapshot(tuple(sorted(views, key=lambda view: view.address)), unreachable)


class _ReplyDeadlines:
    """Cancels the waits for silent nodes. The time counts from the latest answer, because ctl itself needs a
    while to read those of hundreds of nodes.
    """

    def __init__(self, addresses: Iterable[Address], patience_s: float | None) -> None:
        self.waits = {address: trio.CancelScope() for address in addresses}
        self.allowed_s: dict[Address, float] = {}
        self._patience_s = patience_s
        self._missed: set[Address | None] = set()
        self._answered_at = math.inf
        self._sleep = trio.CancelScope()

    def answered(self, view: NodeView) -> None:
        if self._patience_s is not None:
            self._missed |= _missed_by(view)
            self._answered_at = trio.current_time()

    def ended(self, address: Address) -> None:
        del self.waits[address]
        self._sleep.cancel()

    async def watch(self) -> None:
        """Returns when all waits have ended."""
        while self.waits and self._patience_s is not None:
            with trio.CancelScope() as self._sleep:
                await self._give_up_after(self._patience_s * MISSED_SHARE, self._missed)
                await self._give_up_after(self._patience_s, self.waits)
                await trio.sleep_forever()

    async def _give_up_after(self, limit_s: float, late: Container[object]) -> None:
        while trio.current_time() < self._answered_at + limit_s:
            await trio.sleep_until(self._answered_at + limit_s)
        for address, wait in self.waits.items():
            if address in late:
                self.allowed_s.setdefault(address, limit_s)
                wait.cancel()


async def pause_after(views: Iterable[NodeView], least_s: float = PAUSE_MIN_S) -> None:
    """Sleeps between two polls; the longer, the more there was to read, so that the nodes can work."""
    await trio.sleep(min(max(poll_period_s(views), least_s), PAUSE_MAX_S))


def _missed_by(view: NodeView) -> set[Address | None]:
    """The nodes that this one cannot reach. Its latest PONG stands in for its clock."""
    now_ms = max(line.pong_received_ms for line in view.lines)
    return {
        line.address
        for line in view.others
        if line.failed or line.suspected or not line.link_up or 0 < line.ping_sent_ms < now_ms - PING_LATE_MS
    }


def nobody_answers(unreachable: dict[Address, str], program: str = "ctl cluster") -> UnreachableError:
    """The error when no node answers, with a hint that fits the reason."""
    address, reason = min(unreachable.items())
    reason = _first_sentence(reason)
    if len(unreachable) == 1:
        return UnreachableError(f"{address}: {reason}", hint_for(reason, program))
    return UnreachableError(
        f"none of {len(unreachable)} nodes answers ({address}: {reason})", hint_for(reason, program)
    )


def some_are_silent(unreachable: Mapping[Address, str]) -> UnreachableError:
    """The error when all nodes must answer but some do not; groups them by reason."""
    silent: dict[str, list[str]] = {}
    for address, reason in sorted(unreachable.items()):
        silent.setdefault(_first_sentence(reason), []).append(str(address))
    reasons = [f"{', '.join(addresses)}: {reason}" for reason, addresses in silent.items()]
    return UnreachableError("; ".join(reasons), hint_for(next(iter(silent))))


def refused(address: Address, what: str, error: ReplyError) -> CtlError:
    """The error for a command that a node answered with an error."""
    return CtlError(f"{address} refused {what}: {_first_sentence(error.text)}", hint_for(error.text))


def hint_for(reason: str, program: str = "ctl cluster") -> str:
    """A hint for this failure; `program` is the command that precedes the verbs in it."""
    if reason.startswith(PROXY) or OTHER_NODE in reason:
        return "ctl must reach each node at the address that it announces. Is there a tunnel or NAT between?"
    if NO_CLUSTER in reason:
        return (
            "Start it with --cluster-enabled yes. If sentinels watch it, use `ctl sentinel`. "
            "If it is a proxy port that denies INFO, give a node's own port."
        )
    if STRANGER in reason or NO_COMMAND in reason:
        return "Is it a sentinel? Then use `ctl sentinel`."
    if NO_PASSWORD in reason:
        return "It has no password: leave --password out, unset SHOAL_PASSWORD, and put none in a URL."
    if reason == "connection refused":
        return f"Is it running? `{program} start` starts the nodes of a local cluster."
    side = CLUSTER if program == "ctl cluster" else Side("server")
    if reason == "closed the connection":
        return f"Is this the {side.name}'s TLS port? Then give --tls."
    return tls_hint(reason, side) or HINTS.get(reason.partition(" ")[0], "")


def _first_sentence(text: str) -> str:
    """Shortens a refusal to one line. Redis explains protected mode over many sentences."""
    if NO_COMMAND in text:
        return STRANGER
    sentence = text.split(". ", 1)[0].rstrip(".")
    return sentence if len(sentence) < 200 else sentence[:199] + "…"


def reply_text(reply: Reply) -> str:
    """Decodes a string reply. Raises the reply if it is an error, and ValueError for another type."""
    if isinstance(reply, ReplyError):
        raise reply
    if not isinstance(reply, bytes):
        raise ValueError(f"does not answer like a cluster node ({reply!r:.40})")
    return reply.decode(errors="replace")


async def view_of(fleet: Fleet, address: Address, *, login_hint: str = "") -> NodeView:
    """The view of a node that need not be a member yet. Raises CtlError."""
    try:
        return await ask(fleet, address)
    except ReplyError as error:
        if login_hint and (error.code in ("NOAUTH", "WRONGPASS") or NO_PASSWORD in error.text):
            raise CtlError(f"{address} does not accept the cluster's login", login_hint) from error
        raise refused(address, "CLUSTER NODES", error) from error
    except LinkError as error:
        raise UnreachableError(str(error), "Start it first.") from error
