"""The one address of a cluster: the directives that provide it, and where running nodes serve it."""

from collections.abc import Mapping
from typing import NamedTuple

from ctl.slots.plan.one_shard import ONE_SHARD
from ctl.snapshot import Address, ClusterSnapshot, Member

PORT = "cluster-proxy-port"
TLS_PORT = "cluster-proxy-tls-port"
DATABASES = 16
MAY_SPLIT = "This can split a transaction across shards: the other shards keep their parts of it."


class UndecidedPart(NamedTuple):
    """A primary's part of a transaction. `awaited` has the IDs of the primaries that have not answered."""

    name: str
    age_ms: int
    slots: list[int]
    awaited: list[str]


def proxy_directives(port: int, *, tls: bool, one_shard: bool = False) -> Mapping[str, str]:
    """The directives for nodes on one machine, which share `port`.

    With `one_shard` every database takes any keys, so all keep their real slots, as Redis and Valkey need.
    """
    return {
        TLS_PORT if tls else PORT: str(port),
        "cluster-proxy-reuse-port": "yes",
        "cluster-databases": str(DATABASES),
        ONE_SHARD if one_shard else "cluster-unsharded-databases": "yes",
    }


def proxy_addresses(snapshot: ClusterSnapshot) -> dict[Address, str]:
    """Where nodes serve the whole cluster, with the scheme of each address's URL."""
    return {
        Address(view.address.host, int(view.info[field])): scheme
        for view in snapshot.views
        for scheme, field in (("rediss", "cluster_proxy_tls_port"), ("redis", "cluster_proxy_port"))
        if field in view.info
    }


def has_transactions(snapshot: ClusterSnapshot) -> bool:
    """Whether transactions on the proxy port may span shards."""
    return any("cluster_proxy_transactions" in view.info for view in snapshot.views)


def undecided_parts(member: Member) -> list[UndecidedPart]:
    """The oldest ones, with their first slots."""
    parts: list[UndecidedPart] = []
    while member.view and (text := member.view.info.get(f"undecided_transaction{len(parts)}")):
        fields = dict(each.split("=") for each in text.split(","))
        slots = [int(slot) for slot in fields["slots"].split(";")]
        awaited = fields["awaits"].split(";")
        parts.append(UndecidedPart(fields["name"], int(fields["age_ms"]), slots, awaited))
    return parts


def may_split_transactions(snapshot: ClusterSnapshot) -> bool:
    """Whether a shard that loses data may lose a part of a transaction."""
    return has_transactions(snapshot) and len(snapshot.slot_owners) > 1


def proxy_urls(snapshot: ClusterSnapshot) -> list[str]:
    return sorted(f"{scheme}://{address}" for address, scheme in proxy_addresses(snapshot).items())
