"""A value's size does not depend on how it was built, and reading it adds nothing."""

import pytest


def size(client, key: str) -> int:
    return client.call("MEMORY", "USAGE", key, "SAMPLES", 0)


def copy(client) -> None:
    client.call("RESTORE", "b", 0, client.call("DUMP", "a"))


@pytest.mark.parametrize("count", [520, 600, 1030, 2100])
@pytest.mark.parametrize(("command", "repeats"), [("SADD", 1), ("HSET", 2), ("ZADD", 2)])
def test_a_collection_is_as_large_from_commands_as_from_a_payload(client, command, repeats, count):
    client.call(command, "a", *(f"{number}.5" for number in range(count) for _ in range(repeats)))
    copy(client)
    assert size(client, "a") == pytest.approx(size(client, "b"), rel=0.02)


@pytest.mark.parametrize("count", [1, 8, 300, 609, 700])
def test_reading_a_digest_takes_no_memory(client, count):
    client.call("TDIGEST.CREATE", "a")
    client.call("TDIGEST.ADD", "a", *range(count))
    copy(client)
    before = [size(client, key) for key in "ab"]
    for name, *args in [("QUANTILE", 0.5, 0.9), ("TRIMMED_MEAN", 0.1, 0.8), ("RANK", 5), ("CDF", 1)]:
        first, second = (client.call(f"TDIGEST.{name}", key, *args) for key in "ab")
        assert first == second
        assert [size(client, key) for key in "ab"] == before
    client.call("TDIGEST.MERGE", "c", 2, "a", "b")
    assert [size(client, key) for key in "ab"] == before


@pytest.mark.parametrize("encoding", ["COMPRESSED", "UNCOMPRESSED"])
def test_deleting_a_sample_adds_only_its_gap(client, encoding):
    client.call("TS.CREATE", "a", "ENCODING", encoding)
    client.call("TS.MADD", *(each for number in range(150) for each in ("a", number * 1000, number / 7)))
    copy(client)
    before = size(client, "b")
    assert client.call("TS.DEL", "b", 5000, 5000) == 1
    assert size(client, "b") <= before + 4
    client.call("TS.ADD", "b", 150_000, 1)
    assert client.call("TS.RANGE", "b", 6000, "+")[:-1] == client.call("TS.RANGE", "a", 6000, "+")


@pytest.mark.parametrize("encoding", ["COMPRESSED", "UNCOMPRESSED"])
def test_deleting_a_sample_does_not_apply_a_lowered_chunk_size(client, encoding):
    client.call("TS.CREATE", "a", "ENCODING", encoding)
    client.call("TS.MADD", *(each for number in range(400) for each in ("a", number * 1000, number / 7)))
    client.call("TS.ALTER", "a", "CHUNK_SIZE", 128)
    before = size(client, "a")
    assert client.call("TS.DEL", "a", 0, 0) == 1
    assert size(client, "a") <= before


@pytest.mark.parametrize("chunk_bytes", [1024, 4096])
@pytest.mark.parametrize("has_source", [False, True])
def test_deleting_a_sample_does_not_widen_the_later_values(client, chunk_bytes, has_source):
    """Without the second 0, the window that 600 needs would stay in use."""
    samples = [
        [10 * at, value] for at, value in enumerate([0, 1000, 1001, 600, 1000, 0, *[1000, 1001] * 1000])
    ]
    client.call("TS.CREATE", "a", "CHUNK_SIZE", chunk_bytes)
    key = "source" if has_source else "a"
    if has_source:
        client.call("TS.CREATE", key)
        client.call("TS.CREATERULE", key, "a", "AGGREGATION", "min", 10)
    for time, value in sorted(samples + [[51, 1000], [10**6, 0]] * has_source):
        client.call("TS.ADD", key, time, value)
    before = size(client, "a")
    assert client.call("TS.DEL", key, 50, 50) == 1
    assert size(client, "a") <= before + 150
    samples[5:6] = [[50, 1000]] * has_source
    copy(client)
    assert [[time, int(value)] for time, value in client.call("TS.RANGE", "b", "-", "+")] == samples


@pytest.mark.parametrize("prefix", ["", "member"])
def test_popping_does_not_apply_lowered_limits(client, prefix):
    client.call("SADD", "a", *(f"{prefix}{number}" for number in range(100)))
    client.call("CONFIG", "SET", "set-max-intset-entries", 8, "set-max-listpack-entries", 8)
    before = size(client, "a")
    assert len(client.call("SPOP", "a", 15)) == 15
    assert size(client, "a") < before
