"""A spool returns its bytes in order, wherever they have waited."""

import random
from pathlib import Path

import pytest
import trio

from node.persistence.spool import Spool


@pytest.mark.parametrize("seed", range(5))
async def test_lanes_are_read_in_order_while_bytes_move_to_disk(seed: int, tmp_path: Path) -> None:
    rng, spool = random.Random(seed), Spool(str(tmp_path), 5000)
    lanes, disk_bytes = [b"", b"", b""], 0
    async with trio.open_nursery() as nursery:
        nursery.start_soon(spool.spill)
        for _ in range(500):
            lane, choice = rng.randrange(3), rng.random()
            if choice < 0.5:
                data = rng.randbytes(rng.randrange(3000))
                spool.append(data, lane)
                lanes[lane] += data
            elif choice < 0.7 and lane:
                spool.promote(lane)
                lanes[lane - 1], lanes[lane] = lanes[lane - 1] + lanes[lane], b""
            elif choice > 0.98:
                while spool.memory_bytes > 5000:
                    await trio.lowlevel.checkpoint()
            elif lanes[0]:
                data = await spool.read()
                assert data == lanes[0][: max(len(data), 1)]
                lanes[0] = lanes[0][len(data) :]
            await trio.lowlevel.checkpoint()
            assert spool.readable_bytes == len(lanes[0])
            assert spool.memory_bytes + spool.disk_bytes == sum(map(len, lanes))
            disk_bytes += spool.disk_bytes
        nursery.cancel_scope.cancel()
    spool.close()
    assert disk_bytes
    assert not list(tmp_path.iterdir())
