"""With default timeouts, requests wait for a node that is overloaded or briefly out of touch."""

import select
import socket

import pytest

from waiting import standing_still, wait_until

pytestmark = pytest.mark.linux

STALL_S = 7
"""By then the kernel has not probed a closed window for longer than a dark machine takes to be found."""


@pytest.mark.slow
def test_writes_wait_for_an_owner_that_neither_reads_nor_accepts(start_cluster):
    cluster = start_cluster("--tcp-backlog", "4")
    clients = [cluster.connect(0, ("SET", "c", "")) for _ in range(40)]
    with standing_still(cluster.nodes[1].pid), socket.socket() as last:
        for _ in range(5):
            cluster.direct(1)
        last.setblocking(False)
        last.connect_ex(("127.0.0.1", cluster.nodes[1].port))
        for client in clients:
            client.post(("SET", "c", bytes(1 << 20)))
        answered, connected, _ = select.select([each.socket for each in clients], [last], [], STALL_S)
        assert not connected, "the accept queue is full"
        assert not answered, answered[0].recv(100)
    assert {client.next() for client in clients} == {b"OK"}


def test_a_primary_that_is_briefly_cut_off_holds_requests_and_refuses_them_only_later(start_cluster):
    cluster = start_cluster("--enable-debug-command", "yes")
    admin, client = cluster.admins[1], cluster.direct(1)
    others = [cluster.ids[number] for number in (0, 2, 3)]

    def cut_off():
        assert admin.ask("DEBUG", "FAULT", "CUT-OFF", 60_000, "DARK", *others) == b"OK"
        wait_until(lambda: admin.info("clients")["paused_reason"] == "out_of_touch", "the primary stops")

    cut_off()
    admin.post(("DEBUG", "FAULT", "HEAL"), ("INCR", "c"), ("GET", "c"))
    assert [admin.next() for _ in range(3)] == [b"OK", 1, b"1"]
    assert admin.ask("CONFIG", "SET", "min-replicas-to-write", 2) == b"OK"  # no reason to give up the write
    cut_off()
    assert client.pipeline(("INCR", "c"), ("GET", "c")) == ["-CLUSTERDOWN The cluster is down"] * 2
