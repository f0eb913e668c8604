"""Where a drill's clients get their slot map: from cluster nodes, or from sentinels."""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass

from ctl.core.execute.connect.fleet import Credentials
from ctl.sentinel.execute.gather import MonitoredPrimary
from ctl.sentinel.snapshot import SentinelSnapshot, server_addresses
from ctl.snapshot import Address, Expected
from gossip.slots import SLOT_COUNT
from node.resp.client import Client

type Owners = Sequence[tuple[int, int, Address]]
"""Ranges of slots: first slot, last slot, and the node that serves them."""


@dataclass(frozen=True, slots=True)
class Discovery:
    """How clients fetch the slot map.

    `ask` queries one of `seeds`; its result is empty if no owner is known. It raises LinkError,
    ReplyError.
    """

    seeds: tuple[Address, ...]
    credentials: Credentials
    ask: Callable[[Client, Address], Awaitable[Owners]]


def nodes_guide(nodes: Sequence[Address], credentials: Credentials) -> Discovery:
    """A guide that asks any node of a cluster for the map."""
    return Discovery(tuple(nodes), credentials, _cluster_slots)


async def _cluster_slots(client: Client, node: Address) -> Owners:
    ranges = await client.call("CLUSTER", "SLOTS")
    owners = []
    for each in ranges if isinstance(ranges, list) else []:
        assert isinstance(each, list), "a range of CLUSTER SLOTS"
        first, last, [host, port, node_id, *_] = each[0], each[1], each[2]  # type: ignore[misc]
        owner = Address(host.decode() if host else node.host, port).of_node(node_id.decode())  # type: ignore[union-attr, arg-type]
        owners.append((first, last, owner))
    return owners  # type: ignore[return-value]


def sentinels_guide(watch: MonitoredPrimary, snapshot: SentinelSnapshot) -> Discovery:
    """A guide that asks sentinels; their primary owns all slots."""
    sentinel_ids = frozenset(view.sentinel_id for view in snapshot.sentinels)
    servers = server_addresses(snapshot.sentinels)

    async def ask(client: Client, _sentinel: Address) -> Owners:
        match await client.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", snapshot.name):
            case [bytes(host), bytes(port)]:
                named = Address(host.decode(), int(port))
                # A server that has joined since is recognised by the sentinels among its clients.
                newcomer = named.expecting(Expected("watched", "unknown", sentinel_ids))
                return [(0, SLOT_COUNT - 1, servers.get(named, newcomer))]
        return []

    return Discovery(tuple(view.address for view in snapshot.sentinels), watch.sentinel_credentials, ask)
