"""A query stays within its memory budget, and neither it nor its reply evicts a key."""

import re
import resource
import socket
from collections.abc import Iterator

import hiredis
import psutil
import pytest

from connections import RawClient, raw_client
from rare_words import FILL_WITH_RARE_WORDS
from shoal.testing import Node
from waiting import wait_until

COUNT = 5000
EVERYTHING = ("FT.SEARCH", "i", "*", "LIMIT", 0, COUNT)


@pytest.fixture(scope="module")
def filled() -> Iterator[Node]:
    with Node(config={"maxmemory-policy": "allkeys-lru", "maxmemory": "1gb"}) as node:
        schema = "n NUMERIC t TAG pad TEXT NOINDEX v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2"
        node.call("FT.CREATE", "i", "SCHEMA", *schema.split())
        fields = "'n', n, 't', ('tag%099d'):format(n), 'pad', ARGV[2], 'v', struct.pack('f', n)"
        script = f"for n = 1, ARGV[1] do redis.call('HSET', n, {fields}) end"
        node.call("EVAL", script, 0, COUNT, "x" * 4000)
        node.call("FT.SEARCH", "i", "*")
        node.call("FT.AGGREGATE", "i", "*", "LIMIT", 0, 1)  # the first of each kind imports modules
        yield node


@pytest.fixture
def full(filled: Node) -> Iterator[RawClient]:
    """A client of a cache with room only for a few connections."""
    client = raw_client(filled)
    measure(client)
    of_index = figure(client, "mem_not_counted_for_evict")
    limit = figure(client, "used_memory") - of_index + 600_000
    client.call("CONFIG", "SET", "maxmemory", limit, "search-max-query-memory", "80mb")
    yield client
    wait_until(lambda: figure(client, "mem_not_counted_for_evict") <= of_index, "all budgets are released")
    assert (figure(client, "evicted_keys"), client.call("DBSIZE")) == (0, COUNT)


def measure(client: RawClient) -> None:
    """Makes the node count Python's small objects now, as it does for a new limit."""
    client.call("CONFIG", "SET", "maxmemory", figure(client, "maxmemory") + 1)


def figure(client: RawClient, name: str) -> int:
    return int(re.findall(rf"\n{name}:(\d+)", client.call("INFO").decode())[0])


def test_the_last_page_loads_only_its_rows(full: RawClient) -> None:
    full.call("CONFIG", "SET", "search-max-query-memory", "1mb")
    total, *rows = full.call("FT.SEARCH", "i", "*", "SORTBY", "n", "LIMIT", COUNT - 2, 10)
    assert (total, rows[::2]) == (COUNT, [b"4999", b"5000"])


def test_a_cursor_loads_only_its_page(full: RawClient) -> None:
    full.call("CONFIG", "SET", "search-max-query-memory", "4mb")
    rows, cursor = full.call("FT.AGGREGATE", "i", "*", "LOAD", "*", "WITHCURSOR", "COUNT", 10)
    measure(full)
    assert len(rows) == len(full.call("FT.CURSOR", "READ", "i", cursor)[0]) == 11
    full.call("FT.CURSOR", "DEL", "i", cursor)


def test_knn_loads_only_its_page(full: RawClient) -> None:
    full.call("CONFIG", "SET", "search-max-query-memory", "4mb")
    query = f"*=>[KNN {COUNT} @v $q]", "PARAMS", 2, "q", bytes(4)
    total, *rows = full.call("FT.SEARCH", "i", *query, "LIMIT", 8, 2)
    assert (total, rows[::2]) == (COUNT, [b"9", b"10"])


def test_tag_values_have_a_budget(full: RawClient) -> None:
    assert full.call("FT.TAGVALS", "i", "t") == [b"tag%099d" % n for n in range(1, COUNT + 1)]
    full.call("CONFIG", "SET", "search-max-query-memory", "1mb")
    assert "raise search-max-query-memory" in str(full.call("FT.TAGVALS", "i", "t"))[:200]


@pytest.mark.parametrize(
    "query",
    [
        "* LIMIT 0 1000",
        "* SORTBY pad LIMIT 4000 1 NOCONTENT",
        "@t:{ta*} NOCONTENT",
        "* RETURN 3000 " + " ".join(f"pad AS a{n}" for n in range(1000)),
    ],
    ids=["rows", "sorting", "terms", "fields"],
)
def test_a_query_beyond_its_budget_is_refused(full: RawClient, query: str) -> None:
    full.call("CONFIG", "SET", "search-max-query-memory", "2mb")
    assert "raise search-max-query-memory" in str(full.call("FT.SEARCH", "i", *query.split()))


@pytest.mark.parametrize(
    "options", ["NOCONTENT WITHSCORES", "RETURN 2 n t", "SORTBY pad NOCONTENT LIMIT 4000 9", ""]
)
def test_queries_beside_each_other_evict_nothing(filled: Node, full: RawClient, options: str) -> None:
    readers = [raw_client(filled) for _ in range(2)]
    for reader in readers:
        reader.send(hiredis.pack_command((*EVERYTHING, *options.split())))
    while figure(full, "blocked_clients"):
        measure(full)
    assert [reader.reply()[0] for reader in readers] == [COUNT] * 2


def test_unread_replies_are_bounded_and_leave_room_for_small_queries(filled: Node, full: RawClient) -> None:
    readers = [raw_client(filled) for _ in range(12)]
    for reader in readers:
        reader.send(hiredis.pack_command(EVERYTHING))
        assert reader.socket.recv(1, socket.MSG_PEEK)
        wait_until(lambda: not figure(full, "blocked_clients"), "the query is answered")
    assert figure(full, "mem_not_counted_for_evict") < 160 << 20
    assert full.call("FT.SEARCH", "i", "*")[0] == COUNT
    assert "try again later" in str(readers[-1].reply())
    assert len(readers[0].reply()) == 1 + 2 * COUNT
    for reader in readers:
        reader.close()


@pytest.mark.skipif(not hasattr(resource, "prlimit"), reason="needs prlimit")
def test_a_query_that_the_system_has_no_memory_for_is_refused(filled: Node, full: RawClient) -> None:
    limits = resource.prlimit(filled.pid, resource.RLIMIT_AS)
    size = psutil.Process(filled.pid).memory_info().vms
    resource.prlimit(filled.pid, resource.RLIMIT_AS, (size + (26 << 20), limits[1]))
    reply = full.call(*EVERYTHING)
    resource.prlimit(filled.pid, resource.RLIMIT_AS, limits)
    assert "OOM The system has too little memory" in str(reply)[:100]


CREATE = ("FT.CREATE", "i", "SCHEMA", "t", "TEXT", "state", "TAG")
COUNT_ALL = ("FT.SEARCH", "i", "*", "LIMIT", 0, 0, "TIMEOUT", 0)


@pytest.fixture
def rare_words() -> Iterator[Node]:
    """Its index is most of its memory."""
    with Node(config={"maxmemory-policy": "allkeys-lru", "maxmemory": "10mb"}) as node:
        node.call(*CREATE)
        node.call("EVAL", FILL_WITH_RARE_WORDS, 1, "", COUNT)
        node.call(*COUNT_ALL)
        yield node


def leave_room(client: RawClient, size_bytes: int) -> None:
    measure(client)
    used_bytes = figure(client, "used_memory") - figure(client, "mem_not_counted_for_evict")
    client.call("CONFIG", "SET", "maxmemory", used_bytes + size_bytes)


def test_a_dropped_index_is_freed_before_any_key(rare_words: Node) -> None:
    leave_room(client := raw_client(rare_words), 400_000)
    client.send(b"".join(map(hiredis.pack_command, [("FT.DROPINDEX", "i"), CREATE, COUNT_ALL])))
    assert [client.reply() for _ in range(3)] == [b"OK", b"OK", [COUNT]]
    assert client.call("DBSIZE") == COUNT


@pytest.mark.slow
def test_a_restart_evicts_nothing_for_terms_that_were_taken_for_dead(rare_words: Node) -> None:
    rare_words.call("EVAL", "for key = 1, 600 do redis.call('HSET', key, 'state', 'old') end", 0)
    leave_room(raw_client(rare_words), 250_000)
    rare_words.call("CONFIG", "REWRITE")
    rare_words.call("SAVE")
    rare_words.restart()
    assert rare_words.call(*COUNT_ALL) == [COUNT]
    rare_words.call("SET", "new", 1)
    assert rare_words.call("DBSIZE") == COUNT + 1

    client = raw_client(rare_words)
    client.call("CONFIG", "SET", "maxmemory-policy", "volatile-lru")
    client.call("FT.DROPINDEX", "i")
    for number in range(1500):
        client.call("SET", f"cached:{number}", bytes(10_000), "EX", 1000)
    wait_until(lambda: figure(client, "mem_not_counted_for_evict") < 100_000, "the excess counts")
