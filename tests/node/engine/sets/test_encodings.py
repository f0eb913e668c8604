"""What a command leaves behind has the encoding that it has on the newest servers of others."""

from collections.abc import Callable
from typing import Any

import pytest
import redis


def args(count: int, first: int = 0) -> list[str]:
    return [f"m{number}" for number in range(first, first + count)]


Argv = list[Any]
HISTORIES: dict[str, list[Argv]] = {
    "most of a table is popped": [["SADD", "s", *args(300)], ["SPOP", "s", 295]],
    "most is popped and many stay": [["SADD", "s", *args(3000)], ["SPOP", "s", 2700]],
    "integers of a table stay": [["SADD", "s", *range(1000)], ["SPOP", "s", 995]],
    "few of a table are popped": [["SADD", "s", *args(300)], ["SPOP", "s", 250]],
    "only integers are left": [["SADD", "s", "a", *range(6)], ["SREM", "s", "a"], ["SPOP", "s", 4]],
    "a popped set keeps its deadline": [
        ["SADD", "s", *args(300)],
        ["EXPIRE", "s", 1000],
        ["SPOP", "s", 295],
        ["TTL", "s"],
    ],
    "the same members many times": [["SADD", "s", *args(10)], ["SADD", "s", *args(10) * 13]],
    "a union of integers": [
        ["SADD", "a", *range(300)],
        ["SADD", "b", *range(200, 400)],
        ["SUNIONSTORE", "s", "a", "b"],
    ],
    "a union of too many": [
        ["SADD", "a", *range(300)],
        ["SADD", "b", *range(300, 600)],
        ["SUNIONSTORE", "s", "a", "b"],
    ],
    "a mixed union": [["SADD", "a", *range(100)], ["SADD", "b", *args(100)], ["SUNIONSTORE", "s", "a", "b"]],
    "integers that strings have in common": [
        ["SADD", "a", "x", 1, 2],
        ["SADD", "b", "y", 1, 2],
        ["SINTERSTORE", "s", "a", "b"],
    ],
    "little that tables have in common": [
        ["SADD", "a", *args(300)],
        ["SADD", "b", *args(150, 250)],
        ["SINTERSTORE", "s", "a", "b"],
    ],
    "few are left of many": [
        ["SADD", "a", *args(300)],
        ["SADD", "b", *args(290)],
        ["SDIFFSTORE", "s", "a", "b"],
    ],
    "few are left when several were taken away": [
        ["SADD", "a", *args(300)],
        ["SADD", "b", *args(100)],
        ["SDIFFSTORE", "s", "a", *"bbbbb"],
    ],
    "a string comes to integers": [["SADD", "s", "1" * 17, 5], ["SADD", "s", "x"]],
}


@pytest.mark.parametrize("name", ["valkey-9/valkey-server", "redis-8/redis-server"])
def test_encodings_are_those_of_others(client: Any, start_peer: Callable[..., Any], name: str) -> None:
    server = start_peer(name)
    with redis.Redis(server.host, server.port) as peer:
        for what, history in HISTORIES.items():
            found = []
            for call in (client.call, peer.execute_command):
                call("FLUSHALL")
                for request in history:
                    last = call(*request)
                found.append(
                    [
                        call("OBJECT", "ENCODING", "s"),
                        call("SCARD", "s"),
                        last if isinstance(last, int) else 0,
                    ]
                )
            assert found[0] == found[1], what
