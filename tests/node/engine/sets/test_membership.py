"""SISMEMBER's XX, which no peer has yet."""

from typing import Any


def test_xx_tells_a_missing_key_from_a_missing_member(client: Any) -> None:
    client.call("SADD", "k", "a")
    client.call("SET", "text", "v")
    requests = ("k a XX", "k b xx", "none a XX", "none XX")
    assert [client.call("SISMEMBER", *each.split()) for each in requests] == [1, 0, -1, 0]
    assert client.error("SISMEMBER", "text", "a", "XX").startswith("WRONGTYPE")
    for rest in ("NX", "XX XX"):
        assert "wrong number of arguments" in client.error("SISMEMBER", "k", "a", *rest.split())
