"""A refusal that only a cluster has begins with Redis's words, and names a way out that works."""

import shlex

import pytest
import redis

from shoal import testing

pytestmark = pytest.mark.costly

ANY_KEYS = "(SELECT 1, with cluster-unsharded-databases yes) or a cluster made with --one-shard."
NO_CLUSTER = "EVAL '#!lua flags=no-cluster\nreturn 1' 0"


@pytest.mark.parametrize(
    ("refused", "beginning", "tagged"),
    [
        ("SORT c BY w*", "ERR BY option of SORT denied in Cluster mode", "SORT {c}ids BY {c}w*"),
        ("SORT_RO c GET w*", "ERR GET option of SORT denied in Cluster mode", "SORT_RO {c}ids GET {c}w*"),
        ("SUNION a c", "CROSSSLOT", "SUNION {c}a c"),
        ("EVAL \"redis.call('GET', 'a')\" 1 c", "ERR Script", "EVAL \"redis.call('GET', '{c}a')\" 1 c"),
        ("EVAL \"redis.call('DBSIZE')\" 0", "ERR A script runs on one shard", None),
        (NO_CLUSTER, "ERR Can not run script on cluster, 'no-cluster' flag is set.", None),
    ],
)
def test_keys_of_several_slots(cluster, refused, beginning, tagged):
    client = cluster.connect(0)
    error = client.ask(*shlex.split(refused))
    assert error.startswith(f"-{beginning}")
    assert ANY_KEYS in error
    assert ("the same hash tag" in error) == (tagged is not None)
    assert tagged is None or not isinstance(client.ask(*shlex.split(tagged)), str)
    assert not isinstance(client.pipeline(("SELECT", 1), shlex.split(refused))[1], str)


@pytest.mark.parametrize(
    ("script", "beginning"),
    [
        ("redis.call('GET', 'a')", "Script attempted to access a non local key in a cluster node"),
        ("redis.call('MGET', 'c', 'g')", "Command 'mget' in script attempted to access keys that don't hash"),
        ("#!lua\nredis.call('GET', 'g')", "Script attempted to access keys that do not hash to the same"),
    ],
)
def test_scripts_on_a_nodes_own_port(cluster, script, beginning):
    error = cluster.direct(1).ask("EVAL", script, 1, "c")
    assert error.startswith(f"-ERR {beginning}")
    assert ANY_KEYS in error


def test_swapdb_is_not_sent_to_another_port(cluster):
    error = cluster.connect(0).ask("SWAPDB", 1, 2)
    assert error == cluster.direct(0).ask("SWAPDB", 1, 2)
    assert error.endswith("use a server with cluster-enabled no.")


def test_select_keeps_its_whole_text_on_a_nodes_own_port():
    config = {"cluster-databases": 1, "cluster-unsharded-databases": "no"}
    with testing.Cluster(shards=1, replicas=0, proxy=True, config=config) as single:
        for url, ending in ((single.url, "$"), (single.proxy_url, ".*cluster-unsharded-databases yes")):
            text = f"^SELECT is not allowed in cluster mode{ending}"
            with redis.from_url(url) as client, pytest.raises(redis.ResponseError, match=text):
                client.select(1)
