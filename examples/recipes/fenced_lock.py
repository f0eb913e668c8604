"""A lock with a fencing token: each holder gets a higher number, and the protected resource accepts writes
only with the newest one.

A lock alone is not safe. Its holder may pause until the lock has expired, and a failover may lose the lock.
Two clients then believe that they hold it. The token ensures that only one of them can write.

The resource must issue the tokens, store the newest durably, and check it atomically with each write, as
`FencedRegister` does in SQL. A counter in the cluster is safe only in the durable mode: otherwise a failover
may set it back, and two holders get the same token.

Read the resource only after `acquire`. If a write is refused, acquire the lock again and start over.
"""

import sqlite3
import uuid
from collections.abc import Callable
from contextlib import closing

from redis.cluster import RedisCluster

_EXTEND = """
if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end
return redis.call('PEXPIRE', KEYS[1], ARGV[2])
"""
_RELEASE = """
if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end
return redis.call('DEL', KEYS[1])
"""


class FencedLock:
    def __init__(
        self, redis: RedisCluster, name: str, next_token: Callable[[], int], ttl_ms: int = 10_000
    ) -> None:
        self._redis = redis
        self._key = f"lock:{name}"
        self._next_token = next_token
        self._ttl_ms = ttl_ms
        self._owner = uuid.uuid4().hex

    def acquire(self) -> int | None:
        """The fencing token, or None when another holds the lock."""
        if not self._redis.set(self._key, self._owner, px=self._ttl_ms, nx=True):
            return None
        token = self._next_token()
        # A client that lost the lock before it got its token must not use that token: it may be the newest.
        return token if self.extend() else None

    def extend(self) -> bool:
        """Holds it for another `ttl_ms`; False: it was lost."""
        return bool(self._redis.eval(_EXTEND, 1, self._key, self._owner, self._ttl_ms))

    def release(self) -> bool:
        """False: it was lost before, and perhaps another holds it now."""
        return bool(self._redis.eval(_RELEASE, 1, self._key, self._owner))


class FencedRegister:
    """A value in a database, which only the newest holder may change."""

    def __init__(self, database: sqlite3.Connection, name: str) -> None:
        self._database = database
        self._name = name
        with database:
            database.execute("CREATE TABLE IF NOT EXISTS registers (name TEXT PRIMARY KEY, token INT, value)")
            database.execute("INSERT OR IGNORE INTO registers VALUES (?, 0, NULL)", (name,))

    def next_token(self) -> int:
        """Issues a token, which makes all earlier ones invalid."""
        with self._database:
            self._database.execute("UPDATE registers SET token = token + 1 WHERE name = ?", (self._name,))
            rows = self._database.execute("SELECT token FROM registers WHERE name = ?", (self._name,))
            return int(rows.fetchone()[0])

    def write(self, value: bytes, token: int) -> bool:
        with self._database:
            update = "UPDATE registers SET value = ? WHERE name = ? AND token = ?"
            return self._database.execute(update, (value, self._name, token)).rowcount == 1

    def read(self) -> bytes | None:
        rows = self._database.execute("SELECT value FROM registers WHERE name = ?", (self._name,))
        value: bytes | None = rows.fetchone()[0]
        return value


def main() -> None:
    redis = RedisCluster(host="127.0.0.1", port=7000)
    with closing(sqlite3.connect(":memory:")) as database:  # stands for the application's database
        register = FencedRegister(database, "billing")
        first = FencedLock(redis, "billing", register.next_token)
        second = FencedLock(redis, "billing", register.next_token)
        old = first.acquire()
        print("first holds it with token", old, "and second gets", second.acquire())
        first.release()
        new = second.acquire()
        assert old is not None
        assert new is not None
        print("second writes:", register.write(b"by second", new))
        print("first, too late:", register.write(b"by first", old))
        second.release()


if __name__ == "__main__":
    main()
