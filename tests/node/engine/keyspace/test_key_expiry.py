"""Keys expire in the order of their expiry times, however these were set, moved and taken back."""

import random
from typing import Any

import pytest

from propagated import on_propagated

FAR_MS = 1 << 50


@pytest.mark.parametrize(
    ("tag", "keys", "lasting"),
    [(b"", 300, 0), (b"{tag}", 20, 0), (b"{tag}", 20, 500), (b"{tag}", 3000, 0)],
    ids=["many slots", "one slot", "few among many", "several buckets"],
)
def test_against_a_dict(node: Any, client: Any, advance: Any, tag: bytes, keys: int, lasting: int) -> None:
    rng, database = random.Random(keys), node.databases[0]
    model: dict[bytes, int | None] = {b"%blasting%d" % (tag, number): None for number in range(lasting)}
    for key in model:
        client.call("SET", key, "v")
    expired: list[bytes] = []
    on_propagated(node, lambda _db, argv: expired.append(argv[1]))
    for _ in range(10):
        now_ms = node.clock.now_ms
        for _ in range(max(keys, 500)):
            key, choice = b"%b%d" % (tag, rng.randrange(keys)), rng.random()
            expire_at_ms = rng.choice([now_ms + 500, now_ms + rng.randrange(1, 3000), FAR_MS + keys])
            if choice < 0.6:
                client.call("SET", key, "v", "PXAT", expire_at_ms)
                model[key] = expire_at_ms
            elif choice < 0.7:
                client.call("DEL", key)
                model.pop(key, None)
            elif key in model:
                client.call(*(("PERSIST", key) if choice < 0.8 else ("PEXPIREAT", key, expire_at_ms)))
                model[key] = None if choice < 0.8 else expire_at_ms
        database.check()
        timed = {key: at_ms for key, at_ms in model.items() if at_ms is not None}
        assert sorted(database.expiries) == sorted(timed)
        advance(700)
        due = sorted(at_ms for at_ms in timed.values() if at_ms <= node.clock.now_ms)
        expired.clear()
        while database.expire_due(node.clock.now_ms, 7):
            node.apply_changes()
        node.loop.end_turn()
        assert all(client.call("EXISTS", key) == 0 for key in expired)
        gone = [model.pop(key) for key in expired]
        assert gone == due
        assert client.call("DBSIZE") == len(model)


def test_an_expiry_that_is_set_again_and_again_takes_no_more_memory(node: Any, client: Any) -> None:
    for number in range(100):
        client.call("SET", b"{tag}%d" % number, "v", *(("EX", 100) if number < 2 else ()))
    before = node.databases[0].expiries.memory_bytes()
    for _ in range(1000):
        client.call("PEXPIREAT", "{tag}0", node.clock.now_ms + 5000)
    assert node.databases[0].expiries.memory_bytes() < before + 200
