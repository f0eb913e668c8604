"""`import` of files as people have them: complete, in parts, cut by a crash, copied from a running server."""

import gzip
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from redis import Redis
from redis.cluster import RedisCluster

from connections import shut_down
from seeded import slow_after
from waiting import wait_until

pytestmark = pytest.mark.costly

SERVERS = ["shoal", "redis-8/redis-server", "valkey-9/valkey-server", "redis-server"]


def rewrite(source: Any) -> None:
    """Begins a new base, so that all that is there stands in it."""
    source.bgrewriteaof()
    wait_until(lambda: not source.info("persistence")["aof_rewrite_in_progress"])
    wait_until(lambda: not source.info("persistence")["aof_rewrite_scheduled"])


def values(client: Redis | RedisCluster) -> dict[bytes, Any]:
    """All keys, with what DUMP cannot compare between servers."""
    found = {}
    for key in client.scan_iter(count=1000):
        kind = client.type(key)
        if kind == b"string":
            found[key] = client.get(key)
        elif kind == b"hash":
            found[key] = client.hgetall(key)
        else:
            found[key] = client.zrange(key, 0, -1, withscores=True)
    return found


def in_cluster(target: Any) -> dict[bytes, Any]:
    with RedisCluster(host="127.0.0.1", port=target.cluster.nodes[0].port) as client:
        return values(client)


@pytest.fixture
def written(start: Callable[..., Any]) -> Callable[..., Any]:
    """A server whose append-only file has 50 keys in its base, and 29 more with other changes behind it."""

    def make(name: str = "redis-server", *arguments: str) -> Any:
        unsynced = ("--appendfsync", "no")  # during a slow fsync a server would postpone its writes
        source = start(name, "--appendonly", "yes", "--aof-timestamp-enabled", "yes", *unsynced, *arguments)
        for number in range(50):
            source.set(f"k:{number}", number)
        rewrite(source)
        for number in range(50, 79):
            source.set(f"k:{number}", number)
        source.incr("k:1")
        source.delete("k:2", "k:3")
        source.hset("h", mapping={"a": 1, "b": 2})
        source.zadd("z", {"one": 1})
        with source.pipeline(transaction=True) as pipe:
            pipe.set("t:1", 1).set("t:2", 2).execute()
        return source

    return make


@pytest.mark.parametrize("name", slow_after(2, SERVERS))
@pytest.mark.parametrize("named", slow_after(1, ["folder", "manifest"]))
def test_an_append_only_file_is_imported_completely(name: str, named: str, written: Any, target: Any) -> None:
    source = written(name)
    folder = source.directory / "appendonlydir"
    path = folder if named == "folder" else next(folder.glob("*.manifest"))
    assert "50 keys, then" in target("import", str(path), "--dry-run")
    assert target.json("import", str(path), "--yes")["keys"] == source.dbsize()
    assert in_cluster(target) == values(source)


def test_importing_part_of_an_aof_points_to_the_complete_one(written: Any, target: Any) -> None:
    folder = written().directory / "appendonlydir"
    for part in (*folder.glob("*.base.*"), *folder.glob("*.incr.*")):
        said = target("import", str(part), "--yes", status=2)
        assert "is only a part of an append-only file" in said
        assert f"{folder}/appendonly.aof.manifest" in said


def test_a_directory_without_an_aof_gives_a_hint(written: Any, target: Any, tmp_path: Path) -> None:
    directory = written().directory
    assert f"{directory}/appendonlydir/appendonly.aof.manifest" in target("import", str(directory), status=2)
    target("backup", str(tmp_path / "b"))
    assert f"`ctl cluster restore {tmp_path}/b`" in target("import", str(tmp_path / "b"), status=2)
    (tmp_path / "empty").mkdir()
    assert "has no AOF manifest" in target("import", str(tmp_path / "empty"), status=2)
    (directory / "appendonlydir" / "other.manifest").write_text("")
    assert "has 2 manifests" in target("import", str(directory / "appendonlydir"), status=2)


@pytest.mark.slow
def test_keys_written_before_a_flush_are_skipped(written: Any, target: Any) -> None:
    source = written()
    source.flushall()
    source.set("after", 1)
    with Redis(port=source.port, db=3) as three:  # nor is anything left of this
        three.set("other", 1)
        three.flushdb()
    assert "from 2 files; the result is 1 key" in target(
        "import", str(source.directory / "appendonlydir"), "--dry-run"
    )
    target("import", str(source.directory / "appendonlydir"), "--yes")
    assert in_cluster(target) == {b"after": b"1"}


@pytest.mark.slow
@pytest.mark.parametrize(
    "tail",
    [
        pytest.param(b"*3\r\n$3\r\nSET\r\n$4\r\nlost\r\n$1\r\n", id="half a command"),
        pytest.param(b"*1\r\n$5\r\nMULTI\r\n*3\r\n$3\r\nSET\r\n$4\r\nlost\r\n$1\r\n1\r\n", id="no exec"),
        pytest.param(b"\0" * 4096, id="zeros"),
    ],
)
def test_a_truncated_aof_is_imported_up_to_its_last_complete_command(
    tail: bytes, written: Any, target: Any
) -> None:
    source = written()
    before = values(source)
    shut_down(source, nosave=True)
    folder = source.directory / "appendonlydir"
    [increment] = folder.glob("*.incr.*")
    increment.write_bytes(increment.read_bytes() + tail)
    assert f"its end is left out ({len(tail):,} bytes)" in target(
        "import", str(folder), "--dry-run", status=1
    )
    said = target("import", str(folder), "--yes", status=1)
    assert "ends in the middle of a command" in said
    assert "To continue" not in said, "there is nothing more to be had"
    assert in_cluster(target) == before


@pytest.mark.slow
def test_unusable_files_are_reported_before_anything_is_written(
    written: Any, target: Any, tmp_path: Path
) -> None:
    source = written()
    folder = source.directory / "appendonlydir"

    def refused(name: str, harm: Callable[[Path], object]) -> str:
        copy = tmp_path / name
        shutil.copytree(folder, copy)
        harm(next(copy.glob("*.incr.*")))
        said: str = target("import", str(copy), "--yes", status=1)
        assert in_cluster(target) == {}
        return said

    def append(*args: bytes) -> Callable[[Path], object]:
        data = b"*%d\r\n" % len(args) + b"".join(b"$%d\r\n%b\r\n" % (len(arg), arg) for arg in args)
        return lambda path: path.write_bytes(path.read_bytes() + data)

    def damage(path: Path) -> None:
        data = bytearray(path.read_bytes())
        data[len(data) // 2 : len(data) // 2 + 30] = b"x" * 30
        path.write_bytes(data)

    assert "is listed in appendonly.aof.manifest, but missing" in refused("missing", Path.unlink)
    assert "is damaged at byte" in refused("damaged", damage)
    assert "has NEWCMD (1 time), which the cluster does not know" in refused("new", append(b"NEWCMD", b"k"))
    assert "has SHUTDOWN (1 time), which cannot be imported" in refused("admin", append(b"SHUTDOWN"))
    packed = tmp_path / "dump.rdb.gz"
    packed.write_bytes(gzip.compress(b"REDIS0011"))
    assert f"gunzip {packed}" in target("import", str(packed), "--yes", status=1)


@pytest.mark.slow
def test_databases_in_an_append_only_file_are_chosen(written: Any, target: Any) -> None:
    source = written()
    with Redis(port=source.port, db=3) as three:
        three.set("three", 3)
        three.incr("three")
    folder = str(source.directory / "appendonlydir")
    assert "keys in database 3, and a cluster has only database 0" in target("import", folder, status=1)
    done = target.json("import", folder, "--yes", "--db", "0")
    assert "Not imported: 1 key in database 3." in done["notes"]
    assert in_cluster(target) == values(source)
    target("call", "--node", "primaries", "FLUSHALL")
    done = target.json("import", folder, "--yes", "--db", "3")
    assert "Not imported: 81 keys in database 0." in done["notes"]
    assert in_cluster(target) == {b"three": b"4"}


def test_plain_command_lines_are_imported(target: Any, tmp_path: Path) -> None:
    path = tmp_path / "commands.txt"
    path.write_bytes(
        b'\xef\xbb\xbfSET quoted "a b\\x00\\n"\r\n\r\n  \n# a comment\n'
        b"*3\r\n$3\r\nSET\r\n$4\r\nresp\r\n$2\r\n\r\n\r\n"
        b"multi\nhset\th f 'it\\'s'\nexec\nSET gone 1\nPEXPIREAT gone 1\nAPPEND gone new\n"
        b"SET long " + b"x" * 60_000 + b"\nSET last caf\xc3\xa9"
    )
    target("import", str(path), "--yes")
    assert in_cluster(target) == {
        b"quoted": b"a b\0\n",
        b"resp": b"\r\n",
        b"h": {b"f": b"it's"},
        b"gone": b"new",
        b"long": b"x" * 60_000,
        b"last": "café".encode(),
    }
    assert "6 keys compared: equal" in target("verify", str(path))
    path.write_bytes(b"SET text a\nINCR text\n")
    assert "INCR text" in target("import", str(path), "--yes", status=1)


def test_a_bad_line_is_named_and_damage_is_not_taken_for_one(target: Any, tmp_path: Path) -> None:
    resp = b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1\r\n1\r\n"
    for name, data, expected in (
        ("quote.txt", b'SET a 1\n\nSET b "2\n', "at line 3: unbalanced quotes"),
        ("nul.txt", b"SET a 1\nSET b 2\0003\n", "at line 2: expected a command"),
        ("long.txt", b"SET a " + b"x" * 70_000 + b"\n", "at line 1: too big"),
        ("mac.txt", b"RPUSH l a\rRPUSH l b\r", "carriage return"),
        ("wide.txt", "SET a 1\n".encode("utf-16"), "UTF-16"),
        ("table.csv", b"id,name\n1,Ada\n", "one command a line"),
        ("copy.bak", resp + b"X" + resp[1:], "expected a command, found '$3'"),
        ("start.aof", b"X" + resp[1:] + resp, "is damaged at byte 0"),
        ("end.aof", resp + b"DEL a\r\n", "is damaged at byte 27"),
    ):
        (tmp_path / name).write_bytes(data)
        assert expected in target("import", str(tmp_path / name), "--yes", status=1)
    assert in_cluster(target) == {}
