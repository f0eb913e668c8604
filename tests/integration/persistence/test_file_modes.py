"""Only the node's user can read the files that hold its data."""

import os

from waiting import wait_until


def test_snapshots_and_aofs_are_private(ready_node, tmp_path):
    (data := tmp_path / "data").mkdir()
    before = os.umask(0o022)
    try:
        client = ready_node("--dir", str(data)).connect()
    finally:
        os.umask(before)
    client.call("SET", "secret", "value")
    client.call("SAVE")
    client.call("BGREWRITEAOF")
    wait_until(lambda: not list(data.glob("*/*.1.*")), "the rewrite has removed the first files")
    files = [data / "dump.rdb", *(data / "appendonlydir").iterdir()]
    assert [file.stat().st_mode & 0o777 for file in files] == [0o600] * 4
