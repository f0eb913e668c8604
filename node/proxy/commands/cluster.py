"""Answers cluster clients as a cluster of one node: the proxy port that they have reached.

**Who is answered.** Some libraries try a CLUSTER command to choose their mode. As cluster clients they would
refuse other databases and keys of several slots, so they must go on seeing one server. They are known by
name, and a client outside database 0 is refused like them. But ctl and old versions of StackExchange.Redis
try CLUSTER NODES without naming a library. So that command and MYID are only for connections that name one,
or have asked for the slots first, as redis-rb does.

**Which address.** Behind a forwarder, the node cannot see the address that a client has used. An empty host
means just that host, but only some libraries understand it. The others get the best guess:
cluster-announce-proxy-endpoint, the server name of the TLS handshake, or the connection's local address.
Nothing means "the same port", so another port number must be announced, or mapped by the client.
"""

import re
from collections.abc import Callable

from gossip.slots import SLOT_COUNT
from node.base.errors import CommandError
from node.client.client import Client
from node.cluster.endpoints import audience
from node.config import checks
from node.config.table import CLUSTER_ANNOUNCE_PROXY_ENDPOINT
from node.proxy.sessions.errors import NO_CLUSTER
from node.proxy.sessions.handlers import serves
from node.proxy.sessions.session import Plan, Session
from node.registry.command import Command
from node.resp.encode import OK, array, bulk, integer
from node.tls.openssl import SslHandle
from node.tls.socket import TlsSocket

# Frameworks add to the names of libraries, as in redis-py(django). valkey-go calls itself valkey.
_DETECTS_THE_MODE = re.compile(rb".*se\.redis|nredisstack|rueidis|valkey(?![-\w])").match
_TAKES_AN_EMPTY_HOST = (b"redis-py", b"valkey-py", b"glide", b"redis-rs", b"predis", b"lettuce")
_ON_NODE_JS = (b"ioredis", b"iovalkey", b"node-redis")  # their server name is an option, not what they dial


def _library(client: Client) -> bytes:
    """Older versions only name the connection, as in lettuce#ClusterTopologyRefresh."""
    return (client.lib_name or client.name).lower()


def _endpoint(session: Session) -> tuple[bytes, int]:
    """The host and port that the client is to use."""
    client, config = session.client, session.server.config
    library, is_inside = _library(client), audience(config, client.address).inside
    host, port = checks.split_endpoint("" if is_inside else config[CLUSTER_ANNOUNCE_PROXY_ENDPOINT])
    local_host, local_port = checks.split_endpoint(client.local_address.decode())
    port = port or local_port
    if library.startswith(_TAKES_AN_EMPTY_HOST):
        return b"", port
    server_name = b""
    if isinstance(client.socket, TlsSocket) and not library.startswith(_ON_NODE_JS):
        server_name = SslHandle(client.socket.ssl).server_name
    return host.encode() or server_name or local_host.encode(), port


def _node_id(session: Session) -> bytes:
    """The run ID, which is the same at every node behind a load balancer."""
    return session.server.shared.run[1].encode()


def _require_shown_as_cluster_client(session: Session) -> None:
    client = session.client
    if not (client.lib_name or _library(client).startswith(b"lettuce") or session.has_asked_for_slots):
        raise CommandError(NO_CLUSTER)


def _slots(session: Session) -> bytes:
    session.has_asked_for_slots = True
    host, port = _endpoint(session)
    node = array([bulk(host), integer(port), bulk(_node_id(session)), session.client.reply.map([])])
    return array([array([integer(0), integer(SLOT_COUNT - 1), node])])


def _shards(session: Session) -> bytes:
    client, (host, port) = session.client, _endpoint(session)
    node = {
        b"id": bulk(_node_id(session)),
        b"tls-port" if client.over_tls else b"port": integer(port),
        b"ip": bulk(host),
        b"endpoint": bulk(host),
        b"role": bulk(b"master"),
        b"replication-offset": integer(0),
        b"health": bulk(b"online"),
    }
    slots = array([integer(0), integer(SLOT_COUNT - 1)])
    nodes = array([client.reply.map([(bulk(name), value) for name, value in node.items()])])
    return array([client.reply.map([(bulk(b"slots"), slots), (bulk(b"nodes"), nodes)])])


def _nodes(session: Session) -> bytes:
    _require_shown_as_cluster_client(session)
    line = b"%b %b:%d@0 myself,master - 0 0 1 connected 0-%d\n"
    return session.client.reply.verbatim(line % (_node_id(session), *_endpoint(session), SLOT_COUNT - 1))


def _myid(session: Session) -> bytes:
    _require_shown_as_cluster_client(session)
    return bulk(_node_id(session))


def _info(session: Session) -> bytes:
    """It has no `cluster_state`, which tools take as the sign of a cluster."""
    return session.client.reply.verbatim(
        b"cluster_slots_assigned:%d\r\ncluster_slots_ok:%d\r\ncluster_slots_pfail:0\r\n"
        b"cluster_slots_fail:0\r\ncluster_known_nodes:1\r\ncluster_size:1\r\n" % (SLOT_COUNT, SLOT_COUNT)
    )


_DESCRIPTIONS: dict[bytes, Callable[[Session], bytes]] = {
    b"CLUSTER|SLOTS": _slots,
    b"CLUSTER|SHARDS": _shards,
    b"CLUSTER|NODES": _nodes,
    b"CLUSTER|MYID": _myid,
    b"CLUSTER|INFO": _info,
}


@serves(*_DESCRIPTIONS)
def _describe(session: Session, cmd: Command, _argv: list[bytes]) -> Plan:
    if session.client.db.index or _DETECTS_THE_MODE(_library(session.client)):
        raise CommandError(NO_CLUSTER)
    return _replying(_DESCRIPTIONS[cmd.name](session))


@serves(b"READONLY", b"READWRITE")
def _choose_reads(_session: Session, _cmd: Command, _argv: list[bytes]) -> Plan:
    """As on any primary, they change nothing."""
    return _replying(OK)


def _replying(reply: bytes) -> Plan:
    async def work() -> bytes:
        return reply

    return work, False
