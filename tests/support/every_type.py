"""A data set with every type in every encoding, and what a server holds as values to compare.

    fill(client)
    assert contents(other) == contents(client)

Works with any server that a `redis.Redis` (without decode_responses) speaks to. What Redis 7.0 lacks is asked
for: fields that expire, and what only Redis 8.8 has.
"""

import random
from typing import Any

import redis

FAR_MS = 4_102_444_800_000  # the year 2100


def fill(client: redis.Redis, *, dialect: bool = True, newest: bool = False) -> None:
    """Some fifty keys. `newest`: streams with what Redis 8.8 keeps in them."""
    rng = random.Random(5)
    args = [rng.randbytes(rng.randrange(1, 40)) for _ in range(600)]
    numbered = [arg for number, name in enumerate(args) for arg in (name, number)]
    pipe = client.pipeline(transaction=False)
    ask = pipe.execute_command
    for number, value in enumerate((0, 7, -7, 127, -129, 40_000, 1 << 31, -(1 << 40), (1 << 63) - 1)):
        ask("SET", f"int:{number}", value)
    ask("MSET", "", "an empty key", "empty", "", "embstr", "x" * 44, "compressible", "text " * 300)
    ask("SET", "long", rng.randbytes(70_000))
    ask("SETBIT", "bits", 4000, 1)
    ask("PFADD", "hll:sparse", *range(10))
    ask("PFADD", "hll:dense", *range(5000))
    ask("RPUSH", "list:small", *args[:5])
    ask("RPUSH", "list:big", *args, *range(300), b"z" * 9000)
    ask("SADD", "set:ints", *range(50))
    ask("SADD", "set:small", *args[:20])
    ask("SADD", "set:big", *args, *range(500))
    ask("HSET", "hash:small", *numbered[:40])
    ask("HSET", "hash:big", *numbered)
    ask("ZADD", "zset:small", 0.5, "a", -3.25, "b", 1e300, "c", "inf", "d", "-inf", "e", 17, "f")
    ask("ZADD", "zset:big", *[arg for name in args for arg in (rng.randrange(-4000, 4000) / 8, name)])
    ask("GEOADD", "geo", 13.4, 52.5, "berlin")
    _streams(ask, args)
    for number in range(9):
        ask("SET", f"expiring:{number}", number, "PXAT", FAR_MS + number)
    ask("PEXPIREAT", "hash:big", FAR_MS)
    if dialect:
        _expiring_fields(ask, args, numbered)
    if newest:
        ask("XADD", "producer", "IDMP", "p", "1", "*", "f", "v")
        ask("XNACK", "stream", "readers", "FATAL", "IDS", 1, "11-2")
    pipe.execute()


def _streams(ask: Any, args: list[bytes]) -> None:
    for number in range(300):
        id = f"{number // 3}-{number % 3 + 1}"
        ask("XADD", "stream", id, "field", number, f"own{number % 7}", args[number])
    ask("XDEL", "stream", "5-1", "99-3")
    ask("XGROUP", "CREATE", "stream", "readers", "10-1")
    ask("XREADGROUP", "GROUP", "readers", "alice", "COUNT", 7, "STREAMS", "stream", ">")
    ask("XACK", "stream", "readers", "10-2")
    ask("XGROUP", "CREATECONSUMER", "stream", "readers", "bob")
    ask("XADD", "stream:empty", "7-7", "a", 1)
    ask("XTRIM", "stream:empty", "MAXLEN", 0)


def _expiring_fields(ask: Any, args: list[bytes], numbered: list[Any]) -> None:
    ask("HSET", "fields:few", "f", "v", "g", "w", "h", 1)
    ask("HPEXPIREAT", "fields:few", FAR_MS, "FIELDS", 1, "f")
    ask("HPEXPIREAT", "fields:few", FAR_MS + 1, "FIELDS", 1, "g")
    ask("PEXPIREAT", "fields:few", FAR_MS + 2)
    ask("HSET", "fields:many", *numbered)
    for number, name in enumerate(args):
        if number % 3:
            ask("HPEXPIREAT", "fields:many", FAR_MS + number, "FIELDS", 1, name)


def contents(client: redis.Redis) -> dict[bytes, Any]:
    """Type, value and expiry time of each key."""
    found = {}
    for key in client.scan_iter(count=1000):
        kind = client.type(key)
        found[key] = (kind, _value(client, kind, key), client.pexpiretime(key))
    return found


def _value(client: redis.Redis, kind: bytes, key: bytes) -> Any:
    if kind == b"string":
        return client.get(key)
    if kind == b"list":
        return client.lrange(key, 0, -1)
    if kind == b"set":
        return client.smembers(key)
    if kind == b"zset":
        return client.zrange(key, 0, -1, withscores=True)
    if kind == b"hash":
        return _hash(client, key)
    assert kind == b"stream", kind
    reported = client.xinfo_stream(key)
    ids = [reported[name] for name in ("last-generated-id", "max-deleted-entry-id", "entries-added")]
    groups = [
        (
            group["name"],
            group["last-delivered-id"],
            group["entries-read"],
            _pending(client, key, group["name"]),
        )
        for group in client.xinfo_groups(key)
    ]
    return client.xrange(key), ids, groups


def _hash(client: redis.Redis, key: bytes) -> Any:
    fields = client.hgetall(key)
    if not key.startswith(b"fields:"):
        return fields
    return fields, dict(zip(fields, client.hpexpiretime(key, *fields), strict=True))


def _pending(client: redis.Redis, key: bytes, group: bytes) -> Any:
    entries = client.xpending_range(key, group, "-", "+", 1000)
    return [(entry["message_id"], entry["consumer"], entry["times_delivered"]) for entry in entries]
