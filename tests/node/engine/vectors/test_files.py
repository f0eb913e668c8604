"""Vector sets in files and payloads: as they were, to and from Redis 8.8, and damaged ones."""

import random
import struct
from collections.abc import Callable
from typing import Any

import hiredis
import pytest
import redis

from gossip.slots import key_slot
from node.app.node import Node
from node.base.steps import at_once
from node.formats.rdb.errors import RdbError
from node.key_migration.payloads import dump_slices, load_slices

FORMS = [["Q8"], ["NOQUANT"], ["BIN"], ["M", 4], ["REDUCE", 6]]


def fill(call: Callable[..., Any], count: int, options: list[Any], *, with_attributes: bool) -> None:
    """Members come, get other vectors, and go."""
    rng = random.Random(count)
    reduced, options = (options, []) if options[0] == "REDUCE" else ([], options)
    for number in range(count * 3 // 2):
        vector = struct.pack("9f", *(rng.gauss(0, 1) for _ in range(9)))
        attributes = ["SETATTR", f'{{"n": {number}}}'] if with_attributes and number % 3 else []
        call("VADD", "v", *reduced, "FP32", vector, f"m{number % count}", *options, *attributes)
    for number in range(0, count, 5):
        call("VREM", "v", f"m{number}")


def content(call: Callable[..., Any]) -> list[Any]:
    names = sorted(call("VRANGE", "v", "-", "+"))
    links = [[sorted(layer) for layer in call("VLINKS", "v", name)] for name in names]
    vectors = [[float(each) for each in call("VEMB", "v", name)] for name in names]
    return [names, links, vectors, [call("VGETATTR", "v", name) for name in names]]


@pytest.mark.parametrize("options", FORMS)
@pytest.mark.parametrize("count", [2, 300])
def test_a_payload_brings_everything_back(client: Any, node: Node, options: list[Any], count: int) -> None:
    fill(client.call, count, options, with_attributes=count > 2)
    before = content(client.call)
    payload = client.call("DUMP", "v")
    client.call("DEL", "v")
    assert client.call("RESTORE", "v", 0, payload) == b"OK"
    assert content(client.call) == before
    assert client.call("DUMP", "v") == payload
    node.databases[0].read(b"v", key_slot(b"v"), node.clock.now_ms).check()


def test_it_is_written_in_steps(client: Any, node: Node) -> None:
    fill(client.call, 1200, ["M", 4, "EF", 4], with_attributes=True)
    steps = dump_slices(node.databases[0].read(b"v", key_slot(b"v"), node.clock.now_ms))
    assert [*steps], "others have a turn in between"
    pieces = at_once(dump_slices(node.databases[0].read(b"v", key_slot(b"v"), node.clock.now_ms)))
    client.call("CONFIG", "SET", "rdbcompression", "no")
    assert b"".join(pieces) == client.call("DUMP", "v")


def test_it_is_read_in_steps(client: Any) -> None:
    fill(client.call, 3000, ["M", 16, "EF", 4], with_attributes=True)
    client.call("CONFIG", "SET", "rdbcompression", "no")
    payload = client.call("DUMP", "v")
    assert len([*load_slices(payload)]) > 15, "others have a turn in between"
    assert b"".join(at_once(dump_slices(at_once(load_slices(payload))))) == payload
    given_up = load_slices(payload)
    for _ in range(12):
        next(given_up)
    given_up.close()


@pytest.mark.costly
@pytest.mark.parametrize("options", FORMS)
def test_redis_reads_ours_and_we_read_its(
    client: Any, node: Node, start_peer: Callable[..., Any], options: list[Any]
) -> None:
    server = start_peer("redis-8/redis-server")
    with redis.Redis(server.host, server.port, protocol=2) as peer:
        peer.response_callbacks.clear()
        fill(client.call, 300, options, with_attributes=True)
        peer.execute_command("RESTORE", "v", 0, client.call("DUMP", "v"))
        assert content(peer.execute_command) == content(client.call)
        peer.execute_command("DEL", "v")
        fill(peer.execute_command, 500, options, with_attributes=False)
        client.call("RESTORE", "v", 0, peer.execute_command("DUMP", "v"), "REPLACE")
        ours, theirs = content(client.call), content(peer.execute_command)
        assert [ours[0], ours[2:]] == [theirs[0], theirs[2:]]
        node.databases[0].read(b"v", key_slot(b"v"), node.clock.now_ms).check()


@pytest.mark.costly
def test_damaged_payloads_are_refused(client: Any, node: Node) -> None:
    """Or taken for another set that is sound: a changed byte may be one of a vector."""
    from node.formats.rdb.crc64 import crc64

    rng = random.Random(1)
    fill(client.call, 20, ["Q8"], with_attributes=True)
    payload = client.call("DUMP", "v")
    refused = 0
    for _ in range(3000):
        damaged = bytearray(payload[:-8])
        for _ in range(rng.randrange(1, 4)):
            damaged[rng.randrange(1, len(damaged) - 2)] = rng.choice(
                [0, 1, 2, 5, 7, 127, 128, 255, rng.randrange(256)]
            )
        if rng.random() < 0.1:
            del damaged[rng.randrange(1, len(damaged) - 2) : -2]
        whole = bytes(damaged) + crc64(bytes(damaged)).to_bytes(8, "little")
        try:
            client.call("RESTORE", "w", 0, whole, "REPLACE")
        except hiredis.ReplyError:
            refused += 1
            with pytest.raises(RdbError):
                at_once(load_slices(whole))
            continue
        at_once(load_slices(whole))
        for name in client.call("VRANGE", "w", "-", "+"):
            client.call("VSIM", "w", "ELE", name)
            client.call(
                "VADD", "w", "VALUES", client.call("VDIM", "w"), *[1] * client.call("VDIM", "w"), name
            )
        for name in client.call("VRANGE", "w", "-", "+"):
            client.call("VREM", "w", name)
    assert refused > 500
