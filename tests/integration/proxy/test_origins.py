"""Logs and MONITOR show the real client of a forwarded request."""

import pytest

pytestmark = pytest.mark.costly


def address_of(client):
    return b"%b:%d" % (client.socket.getsockname()[0].encode(), client.socket.getsockname()[1])


@pytest.mark.slow
def test_the_logs_follow_the_clients_name(start_cluster):
    cluster = start_cluster("--slowlog-log-slower-than", "0", "--commandlog-request-larger-than", "0")
    client = cluster.connect(0)
    for name in (b"", b"shop", b"billing", b"x" * 1_000_000):
        assert client.pipeline(("CLIENT", "SETNAME", name), ("GET", "c")) == [b"OK", None]
        for request in (("SLOWLOG", "GET", -1), ("COMMANDLOG", "GET", -1, "large-request")):
            entry = next(each for each in cluster.admins[1].ask(*request) if each[3] == [b"GET", b"c"])
            assert entry[4:6] == [address_of(client), name[:256]]


def test_monitor_shows_the_clients_address(cluster, at):
    monitor, client = cluster.direct(1), cluster.connect(at)
    assert monitor.ask("MONITOR") == b"OK"
    assert client.ask("GET", "c") is None
    line = next(line for line in iter(monitor.next, None) if b'"GET"' in line)
    assert line.endswith(b' [0 %b] "GET" "c"' % address_of(client))
