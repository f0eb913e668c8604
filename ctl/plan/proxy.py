"""The one address of a cluster: the directives that provide it, and where running nodes serve it."""

from __future__ import annotations

from collections.abc import Mapping

from ctl.snapshot import Address, ClusterSnapshot

PORT = "cluster-proxy-port"
TLS_PORT = "cluster-proxy-tls-port"
DATABASES = 16


def proxy_directives(port: int, *, tls: bool) -> Mapping[str, str]:
    """The directives for nodes on one machine, which share `port`."""
    return {
        TLS_PORT if tls else PORT: str(port),
        "cluster-proxy-reuse-port": "yes",
        "cluster-databases": str(DATABASES),
        "cluster-unsharded-databases": "yes",
    }


def proxy_addresses(snapshot: ClusterSnapshot) -> dict[Address, str]:
    """Where nodes serve the whole cluster, with the scheme of each address's URL."""
    return {
        Address(view.address.host, int(view.info[field])): scheme
        for view in snapshot.views
        for scheme, field in (("rediss", "cluster_proxy_tls_port"), ("redis", "cluster_proxy_port"))
        if field in view.info
    }


def proxy_urls(snapshot: ClusterSnapshot) -> list[str]:
    return sorted(f"{scheme}://{address}" for address, scheme in proxy_addresses(snapshot).items())
