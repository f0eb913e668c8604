"""Short sessions about the state of connections and of the server, which random data commands do not reach.

Each probe runs on the single server and on the proxy port, and must observe the same on both.
"""

import os
import time
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from hashlib import sha1

from ctl.snapshot import parse_info
from gossip.slots import key_slot
from waiting import wait_until
from whole_cluster.connection import Connection, Request, parsed
from whole_cluster.deployment import MAXMEMORY_BYTES, Deployment

PROBES: dict[str, Callable[[Single], object]] = {}
_POOL = 24
"""Enough connections to reach several nodes."""
_PATIENCE_S = 3.0


class Single:
    """The single server. What happens to a cluster's nodes does not happen to it."""

    def __init__(self, deployment: Deployment, stack: ExitStack) -> None:
        self.keys = deployment.key_of_each_shard()
        self._deployment, self._stack = deployment, stack

    def connect(self, *greeting: Request) -> Connection:
        return self._stack.enter_context(self._deployment.connect_single(*greeting))

    def pool(self, *greeting: Request) -> list[Connection]:
        return [self.connect(*greeting) for _ in range(_POOL)]

    def administer(self, *request: str | bytes | int) -> list:
        """Sends the request to each process."""
        return [self._deployment.single.call(*request)]

    def configure(self, name: str, value: str | int) -> None:
        """Until the probe ends."""
        self._stack.callback(self.administer, "CONFIG", "SET", *self.administer("CONFIG", "GET", name)[0])
        self.administer("CONFIG", "SET", name, value)

    def key_of_first_shard(self) -> bytes:
        """That of the replica which the next methods concern."""
        slots = self._deployment.shard(0).slots
        return next(key for key in self.keys if key_slot(key) in slots)

    def configure_replica(self, name: str, value: str | int) -> None:
        """Call after `configure`, which restores the directive."""

    def wait_for_replica(self, condition: Callable[[Mapping[str, str]], bool]) -> None:
        """The condition is given a replica's INFO."""

    def fail_over(self, *, restart: bool = False) -> None:
        """Promotes a replica, after a restart if asked."""

    def lose_replica(self) -> None:
        """Pauses a replica until the probe ends."""


class Proxied(Single):
    def connect(self, *greeting: Request) -> Connection:
        deployment = self._deployment
        return self._stack.enter_context(
            deployment.connect(deployment.proxy_port, *greeting, timeout_s=10 * _PATIENCE_S)
        )

    def administer(self, *request: str | bytes | int) -> list:
        return [self._deployment.call(server, *request) for server in self._deployment.servers.values()]

    def configure_replica(self, name: str, value: str | int) -> None:
        for replica in self._deployment.shard(0).replicas[:1]:
            self._deployment.call(replica, "CONFIG", "SET", name, value)

    def wait_for_replica(self, condition: Callable[[Mapping[str, str]], bool]) -> None:
        if replicas := self._deployment.shard(0).replicas:
            wait_until(lambda: condition(parse_info(self._deployment.call(replicas[0], "INFO").decode())))

    def fail_over(self, *, restart: bool = False) -> None:
        for replica in self._deployment.shard(0).replicas[:1]:
            if restart:
                replica.restart()
            self._deployment.cluster.failover(replica)

    def lose_replica(self) -> None:
        for replica in self._deployment.shard(0).replicas[:1]:
            self._stack.callback(self._deployment.cluster.heal)
            replica.pause()


def observe(name: str, kind: type[Single], deployment: Deployment) -> object:
    deployment.note(f"probe {name}")
    with ExitStack() as stack:
        server = kind(deployment, stack)
        server.connect(("FLUSHALL",))
        return PROBES[name](server)


def probe(function: Callable[[Single], object]) -> None:
    PROBES[function.__name__.replace("_", "-")] = function


def _subscribed(connection: Connection, *request: str) -> Connection:
    connection.send(request)
    connection.next_message()
    return connection


def _messages(subscriber: Connection, count: int) -> list[bytes]:
    subscriber.socket.settimeout(_PATIENCE_S)
    return [subscriber.next_message()[-1] for _ in range(count)]


# Scripts


@probe
def evalsha_after_eval(server: Single):
    script = b"return 1 -- %d" % time.monotonic_ns()
    client = server.connect(("EVAL", script, 1, server.keys[0]))
    return client.exchange(*(("EVALSHA", sha1(script).hexdigest(), 1, key) for key in server.keys))


@probe
def script_without_keys(server: Single):
    """An error is as good as the whole answer."""
    client = server.connect(*(("SET", key, 1) for key in server.keys))
    [reply] = client.exchange(("EVAL", "return #redis.call('KEYS', 'key:*')", 0))
    return reply.startswith(b"-") or parsed(reply) == len(server.keys)


@probe
def script_kill(server: Single):
    server.configure("busy-reply-threshold", 10)
    loop = "local start = redis.call('TIME')[1] while redis.call('TIME')[1] - start < 2 do end"
    pool = server.pool()
    for client, killer in zip(pool[::2], pool[1::2], strict=True):
        client.send(("EVAL", loop, 1, server.keys[0]))
        while (reply := killer.exchange(("SCRIPT", "KILL"))[0]).startswith(b"-NOTBUSY") and not client.pushes:
            client.poll()
        if b"killed" not in str(client.pushes or client.replies()).encode() or reply != b"+OK\r\n":
            return reply
    return None


# Messages


@probe
def subscriber_counts(server: Single):
    for number, client in enumerate(server.pool()):
        _subscribed(_subscribed(client, "PSUBSCRIBE", "news" + "*" * number), "SSUBSCRIBE", f"shard{number}")
    client = server.connect()
    counts = client.ask([("PUBLISH", "news", ""), ("PUBSUB", "NUMPAT"), ("PUBSUB", "SHARDNUMSUB", "shard1")])
    return counts, sorted(client.call("PUBSUB", "SHARDCHANNELS"))


@probe
def subscriber_counts_in_scripts(server: Single):
    for client in server.pool():
        _subscribed(_subscribed(client, "SUBSCRIBE", "counted"), "PSUBSCRIBE", "counte?")
    script = "return 10 * redis.call('PUBLISH', 'counted', '')"
    return server.connect().exchange(*(("EVAL", script, 1, key) for key in server.keys))


@probe
def message_order(server: Single):
    pool, count = server.pool(), 1000
    subscribers = [_subscribed(server.connect(), "SUBSCRIBE", "order") for _ in range(4)]
    for number in range(count):
        pool[number % _POOL].call("PUBLISH", "order", number)
    return [list(map(int, _messages(each, count))) == list(range(count)) for each in subscribers]


@probe
def message_while_blocked(server: Single):
    pool = [_subscribed(client, "SUBSCRIBE", "blocked") for client in server.pool(("HELLO", 3))]
    for client in pool:
        client.send(("BLPOP", "nothing", 0))

    def blocked() -> int:
        infos = server.administer("INFO", "clients")
        return sum(int(parse_info(info.decode())["blocked_clients"]) for info in infos)

    wait_until(lambda: blocked() >= _POOL, "all are blocked")
    server.connect(("PUBLISH", "blocked", "hello"))
    return [_messages(client, 1) for client in pool]


@probe
def opt_in_tracking(server: Single):
    client = server.connect(("HELLO", 3), ("CLIENT", "TRACKING", "ON", "OPTIN"), ("MGET", *server.keys))
    cached = [b"{%b}" % key for key in server.keys]
    client.ask([("CLIENT", "CACHING", "YES"), ("MGET", *cached), ("SELECT", 1), ("GET", "other")])
    target = server.connect()
    redirect = ("CLIENT", "TRACKING", "ON", "REDIRECT", target.call("CLIENT", "ID"))
    _subscribed(target, "SUBSCRIBE", "__redis__:invalidate")
    server.connect(("HELLO", 2), redirect, ("MGET", *cached))
    server.connect(*(("SET", key, 1) for key in [*server.keys, *cached]))
    redirected: list[bytes] = []
    while len(redirected) < len(cached):
        redirected += _messages(target, 1)[0]
    return sorted(_messages(client, len(cached))), sorted(redirected)


def _key_events(server: Single, subscribers: list[Connection]):
    server.connect(*(("SET", key, 1) for key in server.keys))
    return [sorted(_messages(each, len(server.keys))) for each in subscribers]


@probe
def events_after_restart(server: Single):
    server.configure("notify-keyspace-events", "")
    server.connect(("CONFIG", "SET", "notify-keyspace-events", "E$"))
    server.fail_over(restart=True)
    return _key_events(server, [_subscribed(server.connect(), "SUBSCRIBE", "__keyevent@0__:set")])


@probe
def login_outlives_password(server: Single):
    server.administer("ACL", "SETUSER", "probe", "reset", "on", ">old", "~*", "&*", "+@all")
    pool = server.pool(("AUTH", "probe", "old"))
    subscribers = [_subscribed(client, "PSUBSCRIBE", "__keyspace@0__:key:*") for client in pool[:6]]
    server.administer("ACL", "SETUSER", "probe", "resetpass", ">new")
    server.fail_over()
    return [client.call("MGET", *server.keys) for client in pool[6:]], _key_events(server, subscribers)


# Connections and statistics


@probe
def fieldsets(server: Single):
    client = server.connect(("HIMPORT", "PREPARE", "pair", "a", "b"))
    imports = [("HIMPORT", "SET", key, "pair", 1, 2) for key in server.keys]
    before = client.exchange(*(("DEL", key) for key in server.keys), *imports)[len(imports) :]
    server.fail_over()
    return before, client.exchange(*imports, *(("HGETALL", key) for key in server.keys))


@probe
def client_list(server: Single):
    pool = server.pool(("CLIENT", "SETNAME", "listed"))
    ids = [client.call("CLIENT", "ID") for client in pool]
    listed = pool[0].call("CLIENT", "LIST").count(b"name=listed")
    return len(set(ids)), listed, listed == _POOL and pool[0].call("CLIENT", "KILL", "ID", ids[-1])


@probe
def info_counters(server: Single):
    infos = [parse_info(client.call("INFO", "stats").decode()) for client in server.pool()]
    counts = [int(info["total_commands_processed"]) for info in infos]
    return counts == sorted(counts)


@probe
def info_in_transaction_and_script(server: Single):
    script = ("EVAL", "return {redis.call('INFO'):match('redis_mode:(%a+).*role:(%a+)')}", 0)
    return server.connect(("SELECT", 1)).exchange(("MULTI",), ("INFO", "keyspace"), script, ("EXEC",), script)


@probe
def transaction_across_shards(server: Single):
    return server.connect().exchange(("MULTI",), *(("INCR", key) for key in server.keys), ("EXEC",))


@probe
def paused_node(server: Single):
    server.lose_replica()
    return [server.connect().call("PING") for _ in range(5 * _POOL)]


# Limits


@probe
def unread_replies(server: Single):
    """Reads evict nothing, however many of their replies wait."""
    server.configure("maxmemory", MAXMEMORY_BYTES // 4)
    server.configure("maxmemory-policy", "allkeys-lru")
    server.configure("client-output-buffer-limit", "normal 0 0 0")
    other = server.connect(*(("SET", key, bytes(1 << 20)) for key in server.keys))
    for client in server.pool()[:8]:
        client.send(*[("GET", key) for key in server.keys] * 30)
        client.next_message()
        for key in server.keys * 10:
            other.call("SET", b"{%b}" % key, "")
        client.close()
    return other.call("EXISTS", *server.keys)


@probe
def queue_beside_a_full_cache(server: Single):
    """Eviction spares the protected database, before and after a failover."""
    limit_bytes, value = MAXMEMORY_BYTES // 4, os.urandom(100_000)
    server.configure("maxmemory", limit_bytes)
    server.configure("maxmemory-policy", "allkeys-lru")
    server.configure("maxmemory-protected-databases", 1)
    queue, cache = server.connect(("SELECT", 1), ("RPUSH", "jobs", *range(100))), server.connect()

    def overfill() -> None:
        for tag in server.keys:
            keys = [b"{%b}%d" % (tag, at) for at in range(limit_bytes // len(value) + 10)]
            for key in keys:
                cache.call("SET", key, value)
            assert 0 < cache.call("EXISTS", *keys) < len(keys)

    overfill()
    server.fail_over()
    overfill()
    assert queue.call("LLEN", "jobs") == 100


@probe
def larger_copy_takes_over(server: Single):
    """A replica that needs more than the limit for its primary's keys evicts none when it is promoted."""
    server.configure("maxmemory", MAXMEMORY_BYTES // 4)
    server.configure("maxmemory-policy", "allkeys-lru")
    server.configure("zset-max-listpack-entries", 128)
    server.configure_replica("zset-max-listpack-entries", 0)
    tag = server.key_of_first_shard()
    client = server.connect(("ZADD", tag, *(word for number in range(100) for word in (number, number))))
    keys = [b"{%b}%d" % (tag, at) for at in range(8000)]
    client.exchange(*(("COPY", tag, key) for key in keys))
    server.wait_for_replica(lambda info: _is_excused(info, len(keys) + 1))
    server.fail_over()
    client.call("SET", tag, os.urandom(100_000))
    assert client.call("EXISTS", *keys) == len(keys)


def _is_excused(info: Mapping[str, str], keys: int) -> bool:
    """Whether a node with so many keys has an allowance, which leaves free memory for writes."""
    over_bytes = int(info["used_memory"]) - int(info["maxmemory"])
    has_room = over_bytes + (256 << 10) < int(info["mem_not_counted_for_evict"])
    return info.get("db0", "").startswith(f"keys={keys},") and has_room and "mem_copy_deferred" in info


@probe
def neighbour_over_its_limit(server: Single):
    server.configure("client-output-buffer-limit", "normal 1mb 0 0")
    server.connect(("SET", "{a}long", bytes(2 << 20)))
    greedy, others, replies = server.pool(), server.pool(), set()
    for client in greedy:
        client.send(("GET", "{a}long"))
        for other in others:
            other.send(("SET", "{a}short", ""))
        replies.update(other.replies()[0] for other in others)
    return replies


# Permissions


@probe
def tenant_permissions(server: Single):
    """Here the single server is no judge, since it has the same code."""
    for index in ("theirs", "tenant"):
        owner = server.connect(("FT.CREATE", index, "PREFIX", 1, index, "SCHEMA", "t", "TEXT"))
    owner.call("FT.ALIASADD", "taken", "theirs")
    server.administer("ACL", "SETUSER", "reader", "on", "nopass", "~tenant*", "+@read", "+@write")
    requests = ("FT.CONFIG", "SET", "TIMEOUT", 500), ("FT.ALIASUPDATE", "taken", "tenant")
    replies = server.connect(("AUTH", "reader", "")).exchange(*requests)
    assert all(reply.startswith(b"-NOPERM") for reply in replies), replies
    [reply] = server.connect(("AUTH", "reader", "")).exchange(("FT._MERGE", ""))
    assert reply.startswith(b"-NOPERM") or b"not available on a proxy port" in reply, reply
