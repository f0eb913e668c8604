"""Parts are packed and unpacked in steps."""

from __future__ import annotations

import msgpack
import pytest

from node.base.steps import at_once
from node.proxy.packing import packed_bulk, unpacked_bulk
from node.resp.encode import bulk


@pytest.mark.parametrize("rows", [0, 15, 16, 70_000])
def test_a_part_is_plain_msgpack(rows):
    part = [b"x" * rows, {1: "node"}, [], [7, [[number, b"key", None] for number in range(rows)]]]
    frame = at_once(packed_bulk(part))
    assert frame == bulk(msgpack.packb(part))
    assert at_once(unpacked_bulk(frame)) == part
    assert min(len(list(packed_bulk(part))), len(list(unpacked_bulk(frame)))) >= rows // 2000
