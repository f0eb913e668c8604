"""One SCAN on a proxy port goes on through the shards until COUNT is used up."""

import pytest
import redis

from shoal import testing

pytestmark = pytest.mark.costly


def fill(client, count):
    client.ask("MSET", *[arg for number in range(count) for arg in (number, 1)])


def steps_of(cluster, client, *request):
    for admin in cluster.admins:
        admin.ask("CONFIG", "RESETSTAT")
    reply = client.ask(*request)
    stats = [admin.info("commandstats").get("cmdstat_clusterscan", "calls=0") for admin in cluster.admins]
    return reply, sum(int(each.split(",")[0].removeprefix("calls=")) for each in stats)


def test_a_few_keys_take_one_call(cluster, at):
    client = cluster.connect(at)
    assert client.ask("SCAN", 0) == [b"0", []]
    client.pipeline(("MSET", "a", 1, "b", 2, "c", 3), ("SADD", "{a}set", 1), ("DEL", "a"), ("SET", "d", 1))
    assert client.ask("SCAN", 0) == [b"0", [b"b", b"c", b"d", b"{a}set"]]
    assert client.ask("SCAN", 0, "TYPE", "set") == [b"0", [b"{a}set"]]
    assert client.ask("SCAN", 0, "MATCH", "{a}*") == [b"0", [b"{a}set"]]
    assert client.ask("SCAN", 0, "MATCH", "count") == [b"0", []]


def test_count_is_shared_by_the_shards(cluster):
    client = cluster.connect(0)
    fill(client, 90)
    cursor, first = client.ask("SCAN", 0, "COUNT", 1, "count", 70)
    end, rest = client.ask("SCAN", cursor, "COUNT", 70)
    assert (len(first), end, sorted(map(int, first + rest))) == (70, b"0", list(range(90)))


@pytest.mark.parametrize("option", [("MATCH", "none*"), ("TYPE", "set")])
def test_keys_that_a_filter_drops_use_up_count(cluster, option):
    client = cluster.connect(0)
    fill(client, 3000)
    (cursor, keys), steps = steps_of(cluster, client, "SCAN", 0, *option)
    assert (cursor != b"0", keys, steps) == (True, [], 1)


@pytest.mark.slow
def test_scattered_slots_take_several_calls():
    with testing.Cluster(shards=2, replicas=0, proxy=True) as scattered:
        scattered.reshard(range(1, 41, 2), to=scattered.primary_of("a"))
        with redis.from_url(scattered.proxy_url) as client:
            assert (client.scan(0), client.scan(32)) == ((32, []), (0, []))
