"""Tracking, subscriptions and the other state of a connection: a proxy port against a single server."""

import re
from functools import partial

import pytest

from seeded import slow_after

pytestmark = pytest.mark.costly

READ, WRITE = "GET a, GET b, GET c", "other: SET a 1, SET b 1, SET c 1"
SESSIONS = {
    "OPTIN": [
        "CLIENT TRACKING ON OPTIN", READ, "MGET a b c", WRITE,
        "CLIENT CACHING YES, CLIENT TRACKINGINFO, GET c, GET a, CLIENT TRACKINGINFO", WRITE,
        "CLIENT CACHING YES, MGET a b, MULTI, GET c, EXEC", WRITE,
        "CLIENT CACHING YES, MULTI, GET c, EXEC, EVAL redis.call(unpack(ARGV)) 1 a GET a", WRITE,
    ],
    "OPTOUT": [
        "CLIENT TRACKING ON OPTOUT", "CLIENT CACHING NO, GET c, GET a", WRITE,
        "CLIENT CACHING NO, MGET a b c, CLIENT CACHING YES", WRITE,
    ],
    "own writes": ["CLIENT TRACKING ON", READ, "MGET a b c", "MSET a 1 b 1 c 1", "GET c, SET c 2"],
    "NOLOOP": [
        "CLIENT TRACKING ON NOLOOP", READ, "MSET a 1 b 1 c 1", "MGET a b c", "SET a 1, SET b 1, SET c 1",
        READ, "SELECT 1, SET a 1, SET b 1, SET c 1",
    ],
    "BCAST": [
        "CLIENT TRACKING ON BCAST", "MGET a b c", WRITE, "SELECT 1, GET a", WRITE, "SET a 1",
        "CLIENT TRACKING OFF", WRITE,
    ],
    "BCAST and NOLOOP": ["CLIENT TRACKING ON BCAST NOLOOP", "MSET a 1 b 1 c 1", "SELECT 1, SET a 1", WRITE],
    "FLUSHALL": ["CLIENT TRACKING ON", READ, "other: FLUSHALL", "MGET a b c", "other: FLUSHALL, FLUSHDB"],
    "tracking outlasts other changes": [
        "CLIENT TRACKING ON", READ, "SELECT 1, GET e, CLIENT NO-TOUCH ON, CLIENT NO-EVICT ON, GET d",
        "AUTH default any, HELLO 3, GET d, CLIENT TRACKING ON", WRITE, "SET d 1, SET e 1",
    ],
    "subscriptions outlast other changes": [
        "SSUBSCRIBE a b c, SUBSCRIBE __keyevent@0__:set", "SELECT 1, AUTH guest any, SSUBSCRIBE d", WRITE,
        "other: SPUBLISH a 1, SPUBLISH b 1, SPUBLISH c 1, SPUBLISH d 1", "SUNSUBSCRIBE a d, UNSUBSCRIBE",
        "other: SPUBLISH a 1, SPUBLISH c 1, SPUBLISH d 1", WRITE,
    ],
    "WATCH outlasts other changes": [
        "WATCH a, SELECT 1, GET a, SELECT 0, AUTH default any, MULTI, INCR a, EXEC",
        "WATCH a, SELECT 1, GET a, SELECT 0", WRITE, "MULTI, INCR a, EXEC",
        "WATCH a, SELECT 1, GET a, UNWATCH, SELECT 0", WRITE, "MULTI, INCR a, EXEC",
    ],
    "RESET": [
        "CLIENT TRACKING ON, SSUBSCRIBE c, PSUBSCRIBE *", READ, "SELECT 1, RESET, HELLO 3", WRITE,
        "other: SPUBLISH c 1", "GET c, CLIENT TRACKINGINFO, SSUBSCRIBE c", "other: SPUBLISH c 2",
    ],
    "CLIENT REPLY": [
        "CLIENT TRACKING ON", "CLIENT REPLY OFF, GET a, SSUBSCRIBE c, SET a 1, SPUBLISH c 1, CLIENT REPLY ON",
        "CLIENT REPLY SKIP, MGET a b c, ECHO 1, CLIENT REPLY SKIP, SSUBSCRIBE a, ECHO 2", WRITE,
    ],
    "a pipeline of changes": [
        "SPUBLISH c 1, SSUBSCRIBE c, SUNSUBSCRIBE c, SSUBSCRIBE a, SUBSCRIBE x, SSUBSCRIBE c, SPUBLISH c 2",
        "SUNSUBSCRIBE c, SPUBLISH c 3, SUNSUBSCRIBE, SPUBLISH a 4",
    ],
}  # fmt: skip
"""Each step is a pipeline of the client, or single requests of another."""


def transcript(connect, steps, replicate=lambda: None) -> list:
    """The replies of each step, and its pushes in any order."""
    client, other, seen = connect(), connect(), []
    client.ask("HELLO", 3)
    for step in steps:
        requests = [each.split() for each in step.removeprefix("other: ").split(", ")]
        if step.startswith("other: "):
            for request in requests:
                seen.append(other.ask(*request))
                replicate()
        else:
            client.post(*requests)
        frames = []
        for _ in range(2):  # pushes may follow the replies of their turn
            client.post(("PUBSUB", "NUMSUB"), ("ECHO", "end"))  # a round trip to every node
            frames += iter(client.receive, b"$3\r\nend\r\n")
        replies = [each for each in frames if not each.startswith((b">", b"%7"))]
        seen.append((step, replies, sorted(each for each in frames if each.startswith(b">"))))
    client.ask("RESET")
    return seen


@pytest.mark.parametrize("at", slow_after(1, [0, 1, 3]))
def test_sessions_are_as_on_one_server(cluster, start_single, at):
    connect_single = start_single()
    admins = [connect_single(), *cluster.admins]
    for admin in admins:
        admin.ask("CONFIG", "SET", "notify-keyspace-events", "E$")
        admin.ask("ACL", "SETUSER", "guest", "on", "nopass", "+@all", "resetchannels", "&d")
    replicate = partial(cluster.admins[1].pipeline, ("FUNCTION", "FLUSH"), ("WAIT", 1, 0))
    for name, steps in SESSIONS.items():
        for admin in admins[:4]:
            admin.ask("FLUSHALL")
        replicate()
        expected = transcript(connect_single, steps)
        assert transcript(partial(cluster.connect, at), steps, replicate) == expected, name


def test_a_link_has_the_flags_of_its_client(cluster):
    client = cluster.connect(0, ("GET", "a"), ("CLIENT", "NO-EVICT", "ON"), ("CLIENT", "NO-TOUCH", "ON"))
    client.ask("STRLEN", "a")
    [flags] = re.findall(rb"flags=(\w+).* cmd=strlen", cluster.admins[2].ask("CLIENT", "LIST"))
    assert set(flags) >= set(b"eT")


@pytest.mark.guarantee
def test_a_subscriber_that_loses_its_permission_is_disconnected(cluster, at):
    """Even if only the node that has the messages knows of it so far."""
    for admin in cluster.admins:
        admin.ask("ACL", "SETUSER", "listener", "on", "nopass", "+@all", "resetchannels", "&c")
    subscriber = cluster.connect(at, ("AUTH", "listener", ""), ("SSUBSCRIBE", "c"))
    cluster.admins[1].ask("ACL", "SETUSER", "listener", "resetchannels")
    with pytest.raises(ConnectionError):
        subscriber.receive()
    assert cluster.connect(at, ("AUTH", "listener", "")).ask("SSUBSCRIBE", "c").startswith("-NOPERM")
