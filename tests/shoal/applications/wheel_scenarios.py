"""What an installed wheel must do.

test_installation.py, .ci/smoke and cibuildwheel run this outside the clone.
"""

import redis
import trustme

from shoal.testing import Node, Tls


def test_api():
    with Node() as node:
        assert redis.Redis.from_url(node.url).ping()


def test_fixtures(shoal_node, shoal_cluster, shoal_sentinel):
    assert redis.Redis.from_url(shoal_node.url).ping()
    assert redis.Sentinel(shoal_sentinel.addresses).master_for(shoal_sentinel.name).ping()
    redis.RedisCluster.from_url(shoal_cluster.url).set("user:1", "Ada")
    shoal_cluster.primary_of("user:1").kill()
    shoal_cluster.settle()
    assert redis.RedisCluster.from_url(shoal_cluster.url).get("user:1") == b"Ada"


def test_lua_over_tls(tmp_path):
    """Both call C functions that the node looks up in other packages' libraries."""
    authority, tls = trustme.CA(), Tls(tmp_path / "ca.crt", tmp_path / "node.crt", tmp_path / "node.key")
    issued = authority.issue_cert("127.0.0.1")
    for pem, path in zip(
        (authority.cert_pem, issued.cert_chain_pems[0], issued.private_key_pem), tls, strict=True
    ):
        pem.write_to_path(path)
    files = {"ssl_ca_certs": tls.ca_cert, "ssl_certfile": tls.cert, "ssl_keyfile": tls.key}
    with Node(tls=tls) as node, redis.Redis.from_url(node.url, **files) as client:
        assert node.url.startswith("rediss://")
        assert client.eval("return cjson.encode({redis.call('INCR', KEYS[1])})", 1, "counter") == b"[1]"
