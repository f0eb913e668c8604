"""docs/backups.md: its lines are run on a cluster that clients write to, and what they made is restored."""

import re
from collections.abc import Callable
from pathlib import Path

import pytest

CLIENT = """
import sys
from redis.cluster import RedisCluster

port, what = int(sys.argv[1]), sys.argv[2]
with RedisCluster(host="127.0.0.1", port=port) as client:
    if what == "fill":
        for n in range(2000):
            client.set(f"kept:{n}", n)
            client.hset(f"hash:{n % 50}", n, "value")
    while what == "write":
        for n in range(100):
            client.incr(f"count:{n}")
    if what == "check":
        assert [client.get(f"kept:{n}") for n in range(2000)] == [b"%d" % n for n in range(2000)]
        assert sum(client.hlen(f"hash:{n}") for n in range(50)) == 2000
        print("all is there")
"""
BEFORE = """
ip link set lo up
ctl cluster create --nodes 3 --replicas 0
python client.py 7000 fill
python client.py 7000 write & writer=$!
"""
AFTER = """
kill -0 $writer  # no write has failed
latest=$(ls data/backups | tail -1)
printf damage | dd of=data/backups/$latest/shard-01.rdb bs=1 seek=200 conv=notrunc status=none
! ctl cluster backup --verify data/backups
ctl cluster create --dir data/second --nodes 2 --replicas 0
ctl cluster restore data/backups --dir data/second --yes
python client.py "$(ls data/second | head -1)" check
"""


@pytest.mark.slow
def test_every_line_works_as_typed_under_load(
    typed: Callable[..., str], run_typed: Callable[..., str], tmp_path: Path, private_network: list[str]
) -> None:
    (tmp_path / "client.py").write_text(CLIENT)
    script = typed("docs/backups.md")
    [nightly] = (line for line in script.splitlines() if "--keep-daily" in line)
    nights = "\n".join([nightly.replace(" --test-restore", "")] * 4)
    reported = run_typed(f"{BEFORE}{script}\n{nights}\n{AFTER}", tmp_path, private_network)
    assert len(re.findall("^test restore: ", reported, re.MULTILINE)) == 1
    # All are of one day: the last three stay, and the one that was tested.
    assert len(re.findall("^removed ", reported, re.MULTILINE)) == 1
    assert "damaged: shard-01.rdb was changed" in reported
    assert "all is there" in reported
