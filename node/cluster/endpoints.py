"""How clients are directed to other nodes: by IP address, by host name, or to the host they already used.

cluster-preferred-endpoint-type decides, with one value for all clients. The address given is the one that the
node announces for clients of that IP version (cluster-announce-client-ipv4, -ipv6), or else the one the nodes
use among themselves. The same goes for the port (cluster-announce-client-port, -tls-port). That is not enough
when nodes are reachable in two ways: by internal addresses in a container network, and from outside by
published ports under another name. So clients in cluster-inside-networks always get the addresses and ports
that the nodes use among themselves.

A TLS client gets TLS ports, and any other client gets plain ones.

Source: redis.conf on cluster-preferred-endpoint-type, valkey.conf on cluster-announce-client-ipv4;
cluster-inside-networks is our own.
"""

from ipaddress import IPv6Address, ip_address
from typing import NamedTuple

from gossip.member import Member
from node.config.config import Config
from node.config.special_kinds import Network
from node.config.table import CLUSTER_INSIDE_NETWORKS, CLUSTER_PREFERRED_ENDPOINT_TYPE, TLS_CLUSTER

BY_ADDRESS = "ip"


class EndpointPreference(NamedTuple):
    """A class of clients that get the same endpoints. `kind` is `ip`, `hostname` or `unknown-endpoint`.
    `inside`: they are in the nodes' own network. `over_ipv6` and `over_tls`: how they connected. `tls_first`:
    nodes announce their TLS ports first.
    """

    kind: str
    inside: bool = False
    over_ipv6: bool = False
    over_tls: bool = False
    tls_first: bool = False

    def host(self, member: Member) -> str | None:
        """The host; "?" for a host name that is not known, None for the host that the client used already."""
        if self.kind == "hostname":
            return member.hostname or "?"
        return self.ip(member) if self.kind == BY_ADDRESS else None

    def port(self, member: Member) -> int:
        """The TLS port or the plain port, matching the client's connection."""
        announced = self.announced_ports(member)[self.over_tls]
        return announced or member.port_of(second=self.over_tls != self.tls_first)

    def ports(self, member: Member) -> tuple[int, int]:
        """The plain port and the TLS port; 0 is none."""
        plain, tls = member.port, member.plain_port
        if self.tls_first:
            plain, tls = tls, plain
        announced, announced_tls = self.announced_ports(member)
        return announced or plain, announced_tls or tls

    def announced_ports(self, member: Member) -> tuple[int, int]:
        """The plain and TLS ports that the member announces specially for these clients; 0 is none."""
        return (0, 0) if self.inside else (member.client_port, member.client_tls_port)

    def ip(self, member: Member) -> str:
        """The member's IP address for these clients."""
        if self.inside:
            return member.ip
        return (member.client_ipv6 if self.over_ipv6 else member.client_ipv4) or member.ip


def audience(config: Config, client_address: bytes, *, over_tls: bool = False) -> EndpointPreference:
    """The audience of a client at `host:port` (`[v6]:port`)."""
    networks, tls_first = config[CLUSTER_INSIDE_NETWORKS], config[TLS_CLUSTER]
    if networks and _is_in(networks, client_address):
        return EndpointPreference(BY_ADDRESS, inside=True, over_tls=over_tls, tls_first=tls_first)
    kind = config[CLUSTER_PREFERRED_ENDPOINT_TYPE]
    return EndpointPreference(
        kind, over_ipv6=client_address.startswith(b"["), over_tls=over_tls, tls_first=tls_first
    )


def _is_in(networks: tuple[Network, ...], client_address: bytes) -> bool:
    host = client_address.decode(errors="replace").rpartition(":")[0].strip("[]")
    try:
        address = ip_address(host)
    except ValueError:  # a client of a unix socket
        return False
    if isinstance(address, IPv6Address) and address.ipv4_mapped:
        address = address.ipv4_mapped
    return any(address in network for network in networks)
