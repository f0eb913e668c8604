"""The one address of a cluster: the directives that provide it, and where running nodes serve it."""

from __future__ import annotations

from collections.abc import Mapping

from ctl.slots.plan.one_shard import ONE_SHARD
from ctl.snapshot import Address, ClusterSnapshot

PORT = "cluster-proxy-port"
TLS_PORT = "cluster-proxy-tls-port"
TRANSACTIONS = "cluster-proxy-transactions"
DATABASES = 16


def proxy_directives(port: int, *, tls: bool, durable: bool, one_shard: bool = False) -> Mapping[str, str]:
    """The directives for nodes on one machine, which share `port`.

    A transaction across shards can run in part, which the user of a durable cluster would not expect.
    With `one_shard` every database takes any keys, so all keep their real slots, as Redis and Valkey need.
    """
    return {
        TLS_PORT if tls else PORT: str(port),
        "cluster-proxy-reuse-port": "yes",
        "cluster-databases": str(DATABASES),
        ONE_SHARD if one_shard else "cluster-unsharded-databases": "yes",
        **({} if durable else {TRANSACTIONS: "yes"}),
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


def proxy_urls(snapshot: ClusterSnapshot) -> list[str]:
    return sorted(f"{scheme}://{address}" for address, scheme in proxy_addresses(snapshot).items())
