"""Slots on the move, in a node and a redis-server 7.0 that are both half of a cluster: SETSLOT's rules and
errors, ASK, ASKING, TRYAGAIN. Replicas are compared with Valkey's, since Redis's know no open slots.
"""

import functools
import re
import shlex
import socket
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from typing import Any

import hiredis
import pytest
from redis.cluster import LoadBalancingStrategy

from connections import cluster_client
from gossip.slots import key_slot
from programs import program
from shoal.testing import Cluster
from waiting import wait_until

pytestmark = pytest.mark.cache_mode  # Redis and Valkey are members only of caches

SLOT = key_slot(b"tag")
OTHER = (SLOT + 1) % 16384
FOREIGN = 16383
NOBODY = "1" * 40
DEADLINE_S = 20.0

# ME and YOU stand for the ids of the node asked and of the one it knows, which has the slot FOREIGN.
SETSLOT = f"""
CLUSTER SETSLOT
CLUSTER SETSLOT {SLOT}
CLUSTER SETSLOT {SLOT} FOO
CLUSTER SETSLOT {SLOT} STABLE x
CLUSTER SETSLOT {SLOT} MIGRATING
CLUSTER SETSLOT {SLOT} NODE
CLUSTER SETSLOT 16384 STABLE
CLUSTER SETSLOT -1 STABLE
CLUSTER SETSLOT x STABLE
CLUSTER SETSLOT {SLOT} IMPORTING YOU
CLUSTER SETSLOT {SLOT} MIGRATING {NOBODY}
CLUSTER SETSLOT {FOREIGN} MIGRATING YOU
CLUSTER SETSLOT {FOREIGN} IMPORTING {NOBODY}
CLUSTER SETSLOT {SLOT} NODE {NOBODY}
SET {{tag}} v
CLUSTER SETSLOT {SLOT} NODE YOU
CLUSTER COUNTKEYSINSLOT {SLOT}
CLUSTER GETKEYSINSLOT {SLOT} 10
CLUSTER GETKEYSINSLOT {SLOT} 0
CLUSTER GETKEYSINSLOT {SLOT} -1
CLUSTER GETKEYSINSLOT x 1
CLUSTER COUNTKEYSINSLOT 16384
CLUSTER SETSLOT {SLOT} MIGRATING YOU
CLUSTER SETSLOT {SLOT} NODE YOU
CLUSTER SETSLOT {SLOT} NODE ME
DEL {{tag}}
CLUSTER SETSLOT {SLOT} STABLE
CLUSTER SETSLOT {OTHER} STABLE
OPEN
"""

MIGRATING = f"""
MSET {{tag}}1 a {{tag}}2 b
CLUSTER SETSLOT {SLOT} MIGRATING YOU
OPEN
GET {{tag}}1
GET {{tag}}3
SET {{tag}}3 x
SET {{tag}}1 x
MGET {{tag}}1 {{tag}}2
MGET {{tag}}1 {{tag}}3
MGET {{tag}}3 {{tag}}4
MSET {{tag}}1 a {{tag}}3 b
ASKING
GET {{tag}}3
EXISTS {{tag}}3
BLPOP {{tag}}3 1
MULTI
GET {{tag}}1
SET {{tag}}3 x
EXEC
MULTI
GET {{tag}}1
GET {{tag}}2
EXEC
WATCH {{tag}}1
WATCH {{tag}}3
UNWATCH
MIGRATE 127.0.0.1 1 {{tag}}3 0 100
MIGRATE 127.0.0.1 1 "" 0 100 KEYS {{tag}}3 {{tag}}4
CLUSTER SETSLOT {SLOT} STABLE
OPEN
GET {{tag}}3
DEL {{tag}}1 {{tag}}2
"""

IMPORTING = f"""
CLUSTER SETSLOT {FOREIGN} IMPORTING YOU
OPEN
GET F1
SET F1 v
ASKING
SET F1 v
GET F1
ASKING
GET F1
GET F1
ASKING
MGET F1 F2
ASKING
MGET F1 F1
ASKING
MSET F2 a F3 b
ASKING
LMOVE F5 F5 LEFT RIGHT
ASKING
PING
GET F1
ASKING
MULTI
GET F1
SET F2 v
EXEC
GET F1
MULTI
ASKING
SET F4 v
EXEC
GET F1
ASKING
MULTI
DISCARD
GET F1
ASKING
MULTI
FOO
EXEC
GET F1
ASKING
FOO
GET F1
ASKING
GET
GET F1
RESTORE F6 0 x
RESTORE-ASKING F6 0 x
MIGRATE 127.0.0.1 1 F7 0 100
READONLY
GET F1
READWRITE
ASKING
DEL F1
ASKING
DEL F2
CLUSTER COUNTKEYSINSLOT {FOREIGN}
CLUSTER SETSLOT {FOREIGN} STABLE
OPEN
"""

DELETED = f"""
CLUSTER SETSLOT {OTHER} MIGRATING YOU
CLUSTER DELSLOTS {OTHER}
OPEN
CLUSTER ADDSLOTS {OTHER}
OPEN
CLUSTER SETSLOT {OTHER} STABLE
CLUSTER SETSLOT {OTHER} MIGRATING YOU
CLUSTER SETSLOT {OTHER} NODE YOU
OPEN
CLUSTER SETSLOT {OTHER} IMPORTING YOU
OPEN
CLUSTER SETSLOT {OTHER} NODE ME
OPEN
"""


class Connection:
    """To one server; errors come as values."""

    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=DEADLINE_S)
        self._reader = hiredis.Reader()

    def call(self, *args: str | int) -> Any:
        self.socket.sendall(hiredis.pack_command(tuple(args)))
        while (reply := self._reader.gets()) is False:
            data = self.socket.recv(1 << 16)
            assert data, "the server has closed the connection"
            self._reader.feed(data)
        return reply


@dataclass
class Half:
    """A server that has all slots but one, and what it knows of the rest of the world."""

    call: Callable[..., Any]
    me: str
    you: str

    def run(self, line: str) -> str:
        if line == "OPEN":
            nodes = self.call("CLUSTER", "NODES").decode()
            own = next(row for row in nodes.splitlines() if "myself" in row)
            return self._plain(" ".join(own.split()[8:]))
        args = [_key(arg) for arg in shlex.split(line)]
        return self._plain(repr(self.call(*[{"ME": self.me, "YOU": self.you}.get(w, w) for w in args])))

    def _plain(self, text: str) -> str:
        return text.replace(self.me, "ME").replace(self.you, "YOU")


def _key(arg: str) -> str:
    """F1 and the like stand for keys of the slot FOREIGN."""
    if arg[:1] == "F" and arg[1:].isdigit():
        return f"{{{_tag_of(FOREIGN)}}}{arg[1:]}"
    return arg


@functools.cache
def _tag_of(slot: int) -> str:
    return next(f"t{number}" for number in range(10**6) if key_slot(b"t%d" % number) == slot)


@pytest.fixture
def halves() -> Iterator[list[Half]]:
    """A node and a redis-server; each knows a redis-server of its own, which has the slot FOREIGN."""
    servers, config = [None, *[program("redis-8/redis-server")] * 3], {"cluster-node-timeout": 15_000}
    with (
        Cluster(shards=4, replicas=0, server=servers, config=config, joined=False) as cluster,
        ExitStack() as stack,
    ):
        halves = []
        for me, you in (cluster.nodes[:2], cluster.nodes[2:]):
            cluster.form(me, you, slots=[(0, FOREIGN - 1), (FOREIGN, FOREIGN)])
            stack.enter_context((wire := Connection(me.port)).socket)
            halves.append(Half(wire.call, me.node_id, you.node_id))
        yield halves


_SCRIPTS = {"setslot": SETSLOT, "migrating": MIGRATING, "importing": IMPORTING, "deleted": DELETED}


@pytest.mark.parametrize("script", _SCRIPTS.values(), ids=_SCRIPTS)
def test_both_answer_the_same(halves: list[Half], script: str) -> None:
    ours, theirs = halves
    done = []
    for line in filter(None, script.split("\n")):
        done.append(line)
        assert _portless(ours.run(line)) == _portless(theirs.run(line)), done[-6:]


_GET = "return redis.call('GET', KEYS[1])"
_AT_A_REPLICA = [
    (["GET", "{tag}here"], "b'1'"),
    (["GET", "{tag}gone"], "ASK"),
    (["GET", "{tag}expired"], "ASK"),
    (["MGET", "{tag}here", "{tag}gone"], "TRYAGAIN"),
    (["MGET", "{tag}gone", "{tag}never"], "ASK"),
    (["SET", "{tag}here", 2], "MOVED"),
    (["EVAL_RO", _GET, 1, "{tag}here"], "b'1'"),
    (["EVAL_RO", _GET, 1, "{tag}gone"], "ASK"),
    (["EVAL", _GET, 1, "{tag}here"], "b'1'"),
    (["EVAL", _GET, 1, "{tag}gone"], "ASK"),
    (["EVAL_RO", "return redis.call('GET', '{tag}gone')", 1, "{tag}here"], "ERR"),
    (["XREAD", "BLOCK", 0, "STREAMS", "{tag}stream", 0], "ASK"),
    (["WATCH", "{tag}gone"], "ASK"),
    (["WATCH", "{tag}here"], "b'OK'"),
    (["MULTI"], "b'OK'"),
    (["GET", "{tag}here"], "b'QUEUED'"),
    (["EXEC"], "[b'1']"),
    (["MULTI"], "b'OK'"),
    (["GET", "{tag}here"], "b'QUEUED'"),
]


@pytest.mark.parametrize("server", [None, "valkey-9/valkey-server"], ids=["shoal", "valkey"])
def test_a_replica_redirects_reads_of_keys_that_have_moved(server: str | None) -> None:
    config = {"cluster-node-timeout": 15_000}
    with (
        Cluster(shards=2, replicas=1, server=server and program(server), config=config) as cluster,
        ExitStack() as stack,
    ):
        source, (replica,) = cluster.primary_of("tag"), cluster.replicas_of("tag")
        (target,) = (node for node in cluster.primaries if node.port != source.port)
        writer, reader = Connection(source.port), Connection(replica.port)
        stack.enter_context(writer.socket)
        stack.enter_context(reader.socket)

        def move(*keys: str) -> None:
            assert writer.call("MIGRATE", target.host, target.port, "", 0, 60_000, "KEYS", *keys) == b"OK"
            offset = source.call("ROLE")[1]
            wait_until(lambda: replica.call("ROLE")[4] >= offset, "the replica has caught up")

        writer.call("DEBUG", "SET-ACTIVE-EXPIRE", 0)
        writer.call("MSET", "{tag}here", 1, "{tag}gone", 2)
        writer.call("SET", "{tag}expired", 3, "PX", 1)
        writer.call("XADD", "{tag}stream", "*", "field", "value")
        reader.call("READONLY")
        wait_until(lambda: reader.call("EXISTS", "{tag}stream", "{tag}expired") == 1)
        target.call("CLUSTER", "SETSLOT", SLOT, "IMPORTING", source.node_id)
        writer.call("CLUSTER", "SETSLOT", SLOT, "MIGRATING", target.node_id)
        move("{tag}gone", "{tag}stream")
        strategy = LoadBalancingStrategy.ROUND_ROBIN_REPLICAS
        with cluster_client(cluster, load_balancing_strategy=strategy) as client:
            assert [client.get("{tag}gone"), client.get("{tag}here")] == ["2", "1"]
        for request, reply in _AT_A_REPLICA:
            assert str(reader.call(*request)).split()[0] == reply, request

        move("{tag}here", "{tag}expired")
        assert str(reader.call("EXEC")) == f"ASK {SLOT} {target.address}"
        for node in (target, source):
            node.call("CLUSTER", "SETSLOT", SLOT, "NODE", target.node_id)
            assert re.fullmatch(f"(ASK|MOVED) {SLOT} {target.address}", str(reader.call("GET", "{tag}here")))
        wait_until(lambda: str(reader.call("GET", "{tag}here")).startswith("MOVED"))


def _portless(text: str) -> str:
    """Each half knows another server: ports differ."""
    return re.sub(r"127\.0\.0\.1:\d+", "HOST", text)
