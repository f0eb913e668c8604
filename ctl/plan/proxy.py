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


def proxy_urls(snapshot: ClusterSnapshot) -> list[str]:
    """The addresses at which nodes serve the whole cluster, each once."""
    urls = {
        f"{scheme}://{Address(view.address.host, int(view.info[field]))}"
        for view in snapshot.views
        for scheme, field in (("redis", "cluster_proxy_port"), ("rediss", "cluster_proxy_tls_port"))
        if field in view.info
    }
    return sorted(urls)
