"""A collection that is loaded as it arrives equals one that is loaded whole."""

import random
import tracemalloc

import pytest

from node.formats.rdb import file
from node.formats.rdb.errors import RdbError
from node.formats.rdb.value import dump_payload
from shoal.testing import Node

HUGE_LENGTHS = b"\x81" * 30
FILL = """
for i = 1, 3000 do
    local text = redis.sha1hex(i)
    redis.call('RPUSH', 'list', i % 100 == 0 and text:rep(500) or text)
    redis.call('SADD', 'set', text)
    redis.call('ZADD', 'zset', i / 3, text)
    redis.call('HSET', 'hash', i, text)
    redis.call('HSETEX', 'timed', 'EX', 90000 + i, 'FIELDS', 1, i, text)
    redis.call('XADD', 'stream', i, 'f', text)
    redis.call('SET', i % 20, text)
end
redis.call('EXPIRE', 'set', 90000)
redis.call('XGROUP', 'CREATE', 'stream', 'g', 0)
redis.call('XREADGROUP', 'GROUP', 'g', 'c', 'STREAMS', 'stream', '>')
"""


@pytest.fixture(scope="module", params=["redis", "valkey"])
def image(request: pytest.FixtureRequest) -> bytes:
    with Node(config={"rdb-field-expiry": request.param}) as node:
        node.call("EVAL", FILL, 0)
        node.call("SAVE")
        return (node.directory / "dump.rdb").read_bytes()


@pytest.fixture(autouse=True)
def all_are_long(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(file, "_LONG_BYTES", 100)


def outcome(image: bytes, piece_bytes: int, *, streams: bool) -> dict | None:
    """None if the file is refused."""
    reader = file.RdbReader(store_keys=(lambda _db, _data, at: (at, 0, 0)) if streams else None, check=False)
    items = []
    try:
        for at in range(0, len(image), piece_bytes):
            if not reader.ended:
                items += reader.feed(image[at : at + piece_bytes])
        items += reader.close()
    except RdbError:
        return None
    keys = [each for each in items if type(each) is file.Key]
    return {each.key: (each.expire_at_ms, dump_payload(each.value, compress=False)) for each in keys}


@pytest.mark.parametrize("piece_bytes", [7, 997, 60_000, 1 << 24])
def test_the_size_of_pieces_makes_no_difference(image: bytes, piece_bytes: int) -> None:
    expected = outcome(image, len(image), streams=False)
    assert len(expected) == 26
    assert outcome(image, piece_bytes, streams=True) == expected


def test_damage_has_the_same_effect(image: bytes) -> None:
    rng = random.Random(1)
    for _ in range(40):
        at = rng.randrange(len(image))
        assert outcome(image[:at], 9000, streams=True) is None
        damaged = image[:at] + rng.choice([rng.randbytes(30), HUGE_LENGTHS]) + image[at + 30 :]
        assert outcome(damaged, 9000, streams=True) == outcome(damaged, len(image), streams=False)


@pytest.mark.costly
@pytest.mark.parametrize("write", ["SADD k", "HSET k N", "HSETEX k EX 90000 FIELDS 1 N", "ZADD k N"])
def test_long_elements_do_not_wait_for_each_other(write: str) -> None:
    with Node() as node:
        for number in range(100):
            node.call(*write.replace("N", str(number)).split(), random.randbytes(100_000))
        node.call("SAVE")
        image = (node.directory / "dump.rdb").read_bytes()
    assert outcome(image, 60_000, streams=True) == outcome(image, len(image), streams=False)
    reader = file.RdbReader(store_keys=lambda _db, _data, at: (at, 0, 0))
    tracemalloc.start()
    try:
        for at in range(0, len(image), 60_000):
            list(reader.feed(image[at : at + 60_000]))
        assert tracemalloc.get_traced_memory()[1] < len(image) / 2
    finally:
        tracemalloc.stop()
