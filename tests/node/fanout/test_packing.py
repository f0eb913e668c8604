"""Parts are packed and unpacked in steps."""

import msgpack
import pytest

from node.base.steps import at_once
from node.fanout.packing import packed_bulk, unpacked_bulk
from node.resp.encode import bulk


@pytest.mark.parametrize("rows", [0, 15, 16, 70_000])
def test_a_part_is_plain_msgpack(rows):
    part = [b"x" * rows, {1: "node"}, [], [7, [[number, b"key", None] for number in range(rows)]]]
    charges = []
    frame = at_once(packed_bulk(part, charges.append))
    assert frame == bulk(msgpack.packb(part))
    assert at_once(unpacked_bulk(frame, charges.append)) == part
    assert sum(charges) >= 200 * (rows - 16)
    assert (
        min(len(list(packed_bulk(part, charges.append))), len(list(unpacked_bulk(frame, charges.append))))
        >= rows // 2000
    )
