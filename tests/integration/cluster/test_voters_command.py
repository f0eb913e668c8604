"""CLUSTER VOTERS on real nodes. tests/gossip/test_voters.py has the protocol."""

import hiredis
import pytest

from programs import server_program
from waiting import wait_until


def test_one_node_reports_changes_and_refuses(ready_node):
    client = ready_node("--cluster-enabled", "yes").connect()
    me = client.call("CLUSTER", "MYID")
    for arguments, error in [
        (["SET"], "syntax error"),
        (["GET"], "syntax error"),
        (["SET", "x"], "not an integer"),
        (["SET", "-1", me], "version of the voters is 0, not -1"),
        (["SET", "0", b"no\r\n\xffbody"], "Unknown node"),
        (["SET", "0", me, me], "multiple times"),
        (["SET", "0", *[me] * 8], "at most 7"),
        (["FORCE", me], "No voters are named"),
    ]:
        reply = client.call("CLUSTER", "VOTERS", *arguments)
        assert isinstance(reply, hiredis.ReplyError)
        assert error in str(reply)
    assert client.call("CLUSTER", "VOTERS") == [b"version", 0, b"voters", [], b"next", None]
    assert client.call("CLUSTER", "VOTERS", "set", "0", me) == b"OK"
    assert b"cluster_voters_version:1\r\ncluster_voters:%b\r\n" % me in client.call("INFO", "cluster")
    assert client.call("CLUSTER", "VOTERS", "FORCE") == b"OK"
    assert b"cluster_voters:primaries\r\n" in client.call("INFO", "cluster")


@pytest.mark.parametrize("server", ["redis-8/redis-server", "valkey-9/valkey-server"])
def test_other_servers_join_only_while_the_primaries_vote(new_cluster, server):
    program = server_program(server)
    cluster = new_cluster(1)
    (node,) = cluster.nodes
    node.call("CLUSTER", "VOTERS", "SET", 0, node.node_id)
    peer = cluster.start_node(server=program)
    peer.call("CLUSTER", "MEET", "127.0.0.1", node.port)
    wait_until(lambda: "which that server does not support" in node.log)
    assert peer.node_id not in str(node.call("CLUSTER", "NODES"))
    peer.call("CLUSTER", "RESET")
    node.call("CLUSTER", "VOTERS", "SET", 1)
    cluster.join(peer, replica_of=node)
