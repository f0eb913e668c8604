"""Access times and frequencies of keys are recorded the same, whether or not requests are pipelined."""

import random
from collections.abc import Callable

import pytest

from peers import lru_data_of

ONE_KEY = [
    "GET {}", "SET {} 1", "INCR {}", "GETBIT {} 1", "STRLEN {}", "TTL {}", "TYPE {}", "EXPIRE {} 100",
    "LPUSH l{} a", "RPOP l{}", "LLEN l{}", "HSET h{} f v", "HGET h{} f", "HGETALL h{}",
    "SADD s{} a",
    "SISMEMBER s{} a", "ZADD z{} 1 a", "ZSCORE z{} a", "ZPOPMIN z{}", "XADD x{} * f v", "XLEN x{}",
    "EVAL return(redis.call('GET',KEYS[1])) 1 {}", "EVAL redis.call('SET',KEYS[1],1) 2 {} other",
    "OBJECT IDLETIME {}", "OBJECT FREQ {}", "TOUCH {}",
]  # fmt: skip
SEVERAL = ["MGET", "EXISTS", "DEL", "UNLINK", "TOUCH", "PFCOUNT"]


def _requests(*first: str) -> Callable[[random.Random], list[bytes]]:
    """What makes random requests, behind these."""
    begin = [line.encode().split() for line in reversed(first)]

    def request(rng: random.Random) -> list[bytes]:
        if begin:
            return begin.pop()
        keys = [b"k%d" % rng.randrange(12) for _ in range(rng.randrange(1, 4))]
        chosen = rng.random()
        if chosen < 0.1:
            return [rng.choice(SEVERAL).encode(), *keys]
        if chosen < 0.15:
            return [b"MSET", *(arg for key in keys for arg in (key, b"1"))]
        if chosen < 0.2:
            return [b"CLIENT", b"NO-TOUCH", rng.choice([b"ON", b"OFF"])]
        if chosen < 0.22:
            return [rng.choice([b"MULTI", b"EXEC"])]
        return rng.choice(ONE_KEY).encode().replace(b"{}", keys[0]).split()

    return request


@pytest.mark.parametrize("seed", range(6))
def test_times_are_recorded_alike(compare, seed):
    node = compare(seed, _requests("CONFIG SET maxmemory-policy allkeys-lru"))
    assert lru_data_of(node.databases[0])


@pytest.mark.parametrize("seed", range(6))
def test_frequencies_are_recorded_alike(compare, seed):
    """With a factor of 0 each use counts, so nothing depends on chance."""
    first = "CONFIG SET maxmemory-policy allkeys-lfu lfu-log-factor 0"
    assert lru_data_of(compare(seed, _requests(first)).databases[0])


def test_use_is_recorded_once_the_policy_needs_it(new_peer):
    peer = new_peer()
    peer.exchange([b"CONFIG SET maxmemory-policy allkeys-lru\r\n", b"SET k v\r\nGET k\r\n"])
    assert set(lru_data_of(peer.node.databases[0])) == {b"k"}


ASKED = b"*3\r\n$6\r\nOBJECT\r\n$8\r\nIDLETIME\r\n$1\r\nk\r\n"
SCRIPT = b"return{redis.call('OBJECT','IDLETIME','k')}"


@pytest.mark.parametrize(
    ("requests", "answer"),
    [
        (ASKED, b":0\r\n"),
        (b"MULTI\r\n" + ASKED + b"EXEC\r\n", b"+OK\r\n+QUEUED\r\n*1\r\n:0\r\n"),
        (b"*3\r\n$4\r\nEVAL\r\n$%d\r\n%b\r\n$1\r\n0\r\n" % (len(SCRIPT), SCRIPT), b"*1\r\n:0\r\n"),
    ],
)
def test_the_first_question_begins_the_observation(new_peer, requests, answer):
    """It changes how commands run, while one does: the requests behind it are recorded."""
    peer = new_peer()
    stored, read = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n", b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n"
    assert peer.exchange([stored + requests + read]) == b"+OK\r\n" + answer + b"$1\r\nv\r\n"
    assert set(lru_data_of(peer.node.databases[0])) == {b"k"}
