"""Streams of producers that name themselves go to Redis 8 and come from there."""

from collections.abc import Callable
from typing import Any

import pytest
import redis

from node.formats.rdb.value import dump_payload, load_payload


@pytest.fixture
def newest(start_peer: Callable[..., Any]) -> Any:
    return start_peer("redis-8/redis-server")


def test_what_a_producer_sends_again_is_known_on_either_side(client: Any, newest: Any) -> None:
    """Even when its fields make the ID, and after the stream went there or came from there."""
    args = ["f", "v", "g", "w" * 300, "f", "v", "", ""]
    with redis.Redis(host=newest.host, port=newest.port) as peer:
        for number, (fields, given) in enumerate(
            [(args, ("IDMPAUTO", "p")), (["f", "v"], ("IDMP", "p", "i"))]
        ):
            ours, theirs = f"ours{number}", f"theirs{number}"
            id = client.call("XADD", ours, *given, "*", *fields)
            peer.restore(ours, 0, dump_payload(client.server_side.peek(ours.encode())))
            assert peer.execute_command("XADD", ours, *given, "*", *fields) == id
            id = peer.execute_command("XADD", theirs, *given, "*", *fields[2:], *fields[:2])
            client.call("RESTORE", theirs, 0, peer.dump(theirs))
            assert client.call("XADD", theirs, *given, "*", *fields) == id
            assert load_payload(peer.dump(theirs)).producers.added == 1  # type: ignore[union-attr]
