"""Steps that move the slot of the key "b" between two shards with records."""

from functools import partial

from gossip.slots import key_slot
from shoal.testing import Cluster, Error, Server
from waiting import TIMEOUT_S, wait_until
from whole_cluster.connection import Connection, parsed

SLOT = key_slot(b"b")
eventually = partial(wait_until, not_yet=Error)


def set_voters(cluster: Cluster, voters: list[Server]) -> None:
    ids = sorted(node.node_id.encode() for node in voters)
    if (now := voters[0].call("CLUSTER", "VOTERS"))[3] != ids:
        voters[0].call("CLUSTER", "VOTERS", "SET", now[1], *ids)
    wait_until(lambda: all(node.call("CLUSTER", "VOTERS")[3::2] == [ids, None] for node in cluster.nodes))


def export(source: Server, target: Server) -> None:
    source.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", target.node_id)


def open_slot(source: Server, target: Server) -> None:
    target.call("CLUSTER", "SETSLOT", SLOT, "IMPORTING", source.node_id)
    source.call("CLUSTER", "SETSLOT", SLOT, "MIGRATING", target.node_id)


def follow(node: Server, target: Server, *request: object) -> object:
    """The reply of a slot's source, or that of its target after ASK."""
    try:
        return node.call(*request)
    except Error as error:
        if not str(error).startswith("ASK "):
            raise
    with Connection(target.port, None, {}, TIMEOUT_S) as connection:
        return parsed(connection.exchange(("ASKING",), request)[-1])


def move_key(source: Server, target: Server) -> None:
    open_slot(source, target)
    source.call("MIGRATE", target.host, target.port, "b", 0, 60_000)
    assert follow(source, target, "INCR", "b") == 2


def own_line(node: Server) -> bytes:
    return next(line for line in node.call("CLUSTER", "NODES").splitlines() if b"myself" in line)
