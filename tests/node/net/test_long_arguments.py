"""Long arguments are stored as they were sent, in whatever pieces they arrive."""

import random
from itertools import pairwise
from typing import Any

import pytest

from gossip.slots import key_slot
from node.resp.encode import command

SIZES = [60_000, 65_536, 65_537, 100_000, 300_000, 524_288, 524_289, 2_000_000]


def _exchange(peer: Any, data: bytes, piece_bytes: int) -> bytes:
    positions = [*range(0, len(data), piece_bytes), len(data)]
    answer: bytes = peer.exchange([data[start:end] for start, end in pairwise(positions)])
    return answer


@pytest.mark.parametrize("piece_bytes", [3_000, 50_000, 150_000])
@pytest.mark.parametrize("size", SIZES)
def test_an_argument_arrives_in_full(new_peer: Any, size: int, piece_bytes: int) -> None:
    peer = new_peer()
    values = [random.Random(size + number).randbytes(size) for number in range(3)]
    requests = [command([b"SET", b"k%d" % number, value]) for number, value in enumerate(values)]
    requests.append(command([b"APPEND", b"k0", values[1]]) + command([b"STRLEN", b"k0"]))
    answer = _exchange(peer, b"".join(requests), piece_bytes)
    assert answer == b"+OK\r\n" * 3 + b":%d\r\n" % (2 * size) * 2
    database = peer.node.databases[0]
    assert database.peek(b"k0", key_slot(b"k0"), 0) == values[0] + values[1]
    assert database.peek(b"k2", key_slot(b"k2"), 0) == values[2]


def test_a_pipeline_of_long_arguments(new_peer: Any) -> None:
    assert _exchange(new_peer(), command([b"SET", b"k", bytes(100_000)]) * 20, 150_000) == b"+OK\r\n" * 20
