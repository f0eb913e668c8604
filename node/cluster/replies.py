"""Encodes the replies of the CLUSTER subcommands that describe the cluster; `views.py` has their content."""

from collections.abc import Callable

from gossip.errors import ClusterError
from gossip.member import Member
from gossip.settings import Host
from node.base.errors import CommandError
from node.client.client import Client
from node.cluster import views
from node.cluster.endpoints import EndpointPreference, audience
from node.cluster.routing import copy_error
from node.cluster.service import Cluster
from node.config.config import Config
from node.resp.encode import array, bulk, bulks
from node.resp.encode import integer as number


class ClusterReplies:
    """One method for each subcommand. They may raise CommandError."""

    def __init__(self, config: Config, cluster: Cluster, host: Host, is_loading: Callable[[], bool]) -> None:
        self._config = config
        self._cluster = cluster
        self._host = host
        self._is_loading = is_loading

    def info(self, client: Client) -> bytes:
        return client.reply.verbatim(_lines(views.info_lines(self._cluster)))

    def info_fields(self) -> dict[str, str]:
        """Returns the fields of CLUSTER INFO, for INFO and the metrics."""
        return dict(line.split(":", 1) for line in views.info_lines(self._cluster))

    def nodes(self, client: Client) -> bytes:
        cluster = self._cluster
        cluster.publish_slots()
        members, audience = cluster.core.state.members.values(), self._audience(client)
        key = ("nodes", audience, cluster.core.copies.original)
        lines = cluster.cached(key, lambda: views.node_lines(cluster, members, audience))
        return client.reply.verbatim("\n".join([*views.completed(cluster, lines), ""]).encode())

    def slots(self, client: Client) -> bytes:
        cluster = self._cluster
        _check_not_copy(cluster)
        audience, offset = self._audience(client), self._host.offset()
        key = ("slots", audience, client.reply.null, bool(offset))
        return cluster.cached(key, lambda: _slots(cluster, client, audience, offset))

    def shards(self, client: Client) -> bytes:
        cluster = self._cluster
        _check_not_copy(cluster)
        audience, offset, is_loading = self._audience(client), self._host.offset(), self._is_loading()
        key = ("shards", audience, client.reply.null, is_loading)
        members, template = cluster.cached(key, lambda: _shards(cluster, client, audience, is_loading))
        return template % tuple([offset if member.myself else member.offset for member in members])

    def links(self, client: Client) -> bytes:
        entries = []
        for link in views.links(self._cluster):
            facts = [
                (b"direction", bulk(b"to" if link.outbound else b"from")),
                (b"node", bulk(link.node_id.encode())),
                (b"create-time", number(link.created_ms)),
                (b"events", bulk(link.events.encode())),
                (b"send-buffer-allocated", number(link.send_buffer_bytes)),
                (b"send-buffer-used", number(link.send_buffer_bytes)),
            ]
            entries.append(client.reply.map([(bulk(name), value) for name, value in facts]))
        return array(entries)

    def replicas(self, client: Client, node_id: bytes) -> bytes:
        cluster = self._cluster
        try:
            members = cluster.core.replicas(node_id.decode("latin-1"))
        except ClusterError as refused:
            raise CommandError(f"{refused.code} {refused}".encode()) from None
        lines = views.node_lines(cluster, members, self._audience(client))
        return bulks(line.encode() for line in views.completed(cluster, lines))

    def _audience(self, client: Client) -> EndpointPreference:
        return audience(self._config, client.address, over_tls=client.over_tls)


def _lines(lines: list[str]) -> bytes:
    return "".join(f"{line}\r\n" for line in lines).encode()


def _check_not_copy(cluster: Cluster) -> None:
    """Raises CommandError on a copied node: its view would send clients to the original's cluster."""
    if cluster.core.copies.original:
        raise CommandError(copy_error(cluster.core))


def _slots(cluster: Cluster, client: Client, audience: EndpointPreference, own_offset: int) -> bytes:
    entries = []
    shards: dict[str, bytes] = {}  # each shard's nodes, encoded once for all of its ranges
    for first, last, members in views.slot_ranges(cluster, own_offset):
        primary_id = members[0].node_id
        if primary_id not in shards:
            shards[primary_id] = b"".join(
                _endpoint(client, views.endpoint(each, audience)) for each in members
            )
        entries.append(b"*%d\r\n:%d\r\n:%d\r\n%b" % (2 + len(members), first, last, shards[primary_id]))
    return array(entries)


def _endpoint(client: Client, endpoint: views.Endpoint) -> bytes:
    host = client.reply.null if endpoint.host is None else bulk(endpoint.host.encode())
    metadata = [(bulk(name.encode()), bulk(value.encode())) for name, value in endpoint.metadata]
    return array([host, number(endpoint.port), bulk(endpoint.node_id.encode()), client.reply.map(metadata)])


def _shards(
    cluster: Cluster, client: Client, audience: EndpointPreference, is_loading: bool
) -> tuple[list[Member], bytes]:
    """The members in the order of the reply, and the reply with a `%d` for each one's replication offset."""
    entries = []
    shards = views.shards(cluster)
    for members in shards:
        ranges = [number(bound) for pair in members[0].slots.ranges() for bound in pair]
        described = [_shard_node(client, audience, member, is_loading) for member in members]
        shard = [
            (bulk(b"slots"), array(ranges)),
            (bulk(b"nodes"), array(described)),
            (bulk(b"id"), bulk(members[0].shard_id.encode())),
        ]
        entries.append(client.reply.map(shard))
    template = array(entries).replace(b"%", b"%%").replace(b"\0", b"%d")
    return [member for members in shards for member in members], template


def _shard_node(client: Client, audience: EndpointPreference, member: Member, is_loading: bool) -> bytes:
    host = audience.host(member)
    plain_port, tls_port = audience.ports(member)
    facts: list[tuple[bytes, bytes]] = [(b"id", bulk(member.node_id.encode()))]
    if plain_port:
        facts.append((b"port", number(plain_port)))
    if tls_port:
        facts.append((b"tls-port", number(tls_port)))
    facts += [
        (b"ip", bulk(audience.ip(member).encode())),
        (b"endpoint", client.reply.null if host is None else bulk(host.encode())),
    ]
    if member.hostname:
        facts.append((b"hostname", bulk(member.hostname.encode())))
    facts += [
        (b"role", bulk(b"replica" if member.is_replica else b"master")),
        (b"replication-offset", b":\0\r\n"),  # no name contains a zero byte
        (b"health", bulk(views.health(member, is_loading).encode())),
    ]
    if member.availability_zone:
        facts.append((b"availability-zone", bulk(member.availability_zone.encode())))
    return client.reply.map([(bulk(name), value) for name, value in facts])
