"""The commands of vector sets. tests/compat compares their replies and errors with those of Redis."""

import struct
from collections.abc import Callable
from typing import Any

SETS = [
    ["VADD", "v", "VALUES", 3, 1, 2, 3, "a", "SETATTR", '{"year": 1984}'],
    ["VADD", "v", "VALUES", 3, 1, 2, 2.5, "b", "CAS"],
    ["VADD", "v", "VALUES", 3, -1, 0.5, 3, "c", "EF", 10, "Q8"],
    ["VADD", "f", "FP32", struct.pack("3f", 0.25, -2, 8), "a", "NOQUANT"],
    ["VADD", "f", "FP32", struct.pack("3f", 1, 1, 1), "b", "NOQUANT", "M", 16],
    ["VADD", "bits", "VALUES", 3, 1, -2, 3, "a", "BIN"],
    ["VADD", "r", "REDUCE", 2, "VALUES", 3, 1, 0, 3, "a"],
    ["SET", "text", "x"],
]


def test_info(client: Any) -> None:
    for args in SETS:
        client.call(*args)
    reported = client.call("VINFO", "r")
    assert dict(zip(reported[::2], reported[1::2], strict=True)) == {
        b"quant-type": b"int8",
        b"hnsw-m": 16,
        b"vector-dim": 2,
        b"projection-input-dim": 3,
        b"size": 1,
        b"max-level": 0,
        b"attributes-count": 0,
        b"vset-uid": reported[15],
        b"hnsw-max-node-uid": 1,
    }


def test_a_refused_request_changes_nothing(client: Any) -> None:
    for args in SETS:
        client.call(*args)
    before = [client.call("DUMP", key) for key in ("v", "f", "bits", "r")]
    for args in ("VADD v VALUES 2 1 2 a", "VADD v VALUES 3 1 2 3 a SETATTR", "VADD new VALUES 2 1 2 a M 1"):
        client.error(*args.split())
    assert [client.call("DUMP", key) for key in ("v", "f", "bits", "r")] == before
    assert client.call("EXISTS", "new") == 0


def test_no_number_is_as_far_from_all_as_a_right_angle(client: Any) -> None:
    for name, first in (("nan", float("nan")), ("inf", float("inf")), ("zero", 0.0), ("one", 1.0)):
        client.call("VADD", "v", "FP32", struct.pack("3f", first, 0, 0), name)
    assert client.call("VSIM", "v", "ELE", "one", "WITHSCORES")[:2] == [b"one", b"1"]
    assert client.call("VSIM", "v", "ELE", "one", "WITHSCORES")[3::2] == [b"0.5"] * 3


def test_a_client_that_watches_a_set_learns_of_changes(client: Any, new_client: Callable[[], Any]) -> None:
    client.call("VADD", "v", "VALUES", 2, 1, 2, "a")
    for args in ("VADD v VALUES 2 2 2 a", "VSETATTR v a {}", "VREM v a"):
        client.call("WATCH", "v")
        new_client().call(*args.split())
        client.call("MULTI")
        client.call("PING")
        assert client.call("EXEC") is None


def test_a_reduction_too_large_to_be_saved_is_refused(client):
    """Files hold its matrix, and one of more than 512 MB could not be loaded again."""
    vector = bytes(4 * 65536)
    assert "at most" in client.error("VADD", "wide", "REDUCE", 2049, "FP32", vector, "member")
    assert client.call("EXISTS", "wide") == 0
    assert client.call("VADD", "wide", "REDUCE", 2048, "FP32", vector, "member") == 1
