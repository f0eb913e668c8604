"""What an import cannot bring is named and counted, and the exit status says so."""

import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from redis import Redis
from redis.cluster import RedisCluster

from ctl.importing.execute import live as import_live
from programs import program
from waiting import wait_until

pytestmark = pytest.mark.costly

CODE = """#!lua name=greetings
redis.register_function('greet', function(keys) return 'hello' end)
"""


def cluster(target: Any) -> RedisCluster:
    return RedisCluster(host="127.0.0.1", port=target.cluster.nodes[0].port)


def code_in(target: Any) -> list[list[Any]]:
    """The code of the libraries of each primary."""
    replies = target.json("call", "--node", "primaries", "FUNCTION", "LIST", "WITHCODE").values()
    return [
        [dict(zip(each[::2], each[1::2], strict=True))["library_code"] for each in reply] for reply in replies
    ]


@pytest.mark.slow
@pytest.mark.parametrize("way", [[], ["--scan"]])
def test_existing_functions_do_not_count_as_keys(way: list[str], start: Any, target: Any) -> None:
    source = start("valkey-9/valkey-server")
    source.function_load(CODE)
    done = target.json("import", source.address, "--yes", *way)
    assert (done["functions"], done["keys"], done["conflict_count"]) == (1, 0, 0)
    assert code_in(target) == [[CODE]] * 3
    done = target.json("import", source.address, "--yes", *way)  # the same again: nothing to say
    assert (done["functions"], done["refused_libraries"]) == (0, {})

    other = CODE.replace("hello", "bye")
    source.function_load(other, replace=True)
    said = target("import", source.address, "--yes", *way, status=1)
    assert "library greetings: Library 'greetings' already exists" in said
    assert "1 function library was left out" in said
    assert code_in(target) == [[CODE]] * 3
    target("import", source.address, "--yes", "--replace", *way)
    assert code_in(target) == [[other]] * 3


def test_functions_missing_on_some_nodes_are_copied_to_them(start: Any, target: Any) -> None:
    source = start("valkey-9/valkey-server")
    source.function_load(CODE)
    with Redis(port=target.cluster.nodes[1].port) as node:
        node.function_load(CODE)
    assert target.json("import", source.address, "--yes")["functions"] == 1
    assert code_in(target) == [[CODE]] * 3


def following(source: Any, target: Any, write: Callable[[], object], *options: str, status: int = 0) -> str:
    """What `import --live` said of writes that came while it followed. It is ended when they are done."""

    def work() -> None:
        wait_until(
            lambda: source.info("replication").get("slave0", {}).get("state") == "online", "somebody follows"
        )
        write()

    writer = threading.Thread(target=work)
    writer.start()
    said: str = target("import", source.address, "--live", "--yes", *options, status=status)
    writer.join()
    return said


def test_a_write_to_another_database_stops_a_live_import(start: Any, target: Any) -> None:
    source = start("valkey-9/valkey-server")
    source.set("a", 1)

    def write() -> None:
        with Redis(port=source.port, db=3) as three:
            three.set("three", 3)

    said = following(source, target, write, status=1)
    assert "the source received SET in database 3, and a cluster has only database 0" in said
    assert "--db N" in said


@pytest.mark.slow
def test_other_databases_are_counted_when_one_was_chosen(
    start: Any, target: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    source = start("valkey-9/valkey-server")
    with Redis(port=source.port, db=3) as three:
        three.set("three", 3)
    cut_over = import_live.SyncSession.cut_over

    async def late(*args: Any) -> None:
        """Writes while ctl follows."""
        with Redis(port=source.port, db=3) as three:
            three.incr("three")
        source.set("a", 1)
        await cut_over(*args)

    monkeypatch.setattr(import_live.SyncSession, "cut_over", late)
    done = target.json("import", source.address, "--cutover", "--yes", "--db", "0")
    assert {"Not imported: 1 key in database 3.", "Not imported: 1 command in database 3."} <= set(
        done["notes"]
    )
    with cluster(target) as client:
        assert (client.get("a"), client.get("three")) == (b"1", None)


@pytest.fixture
def older(shared_target: Any, tmp_path: Path, free_run: Callable[[int], int]) -> Iterator[Any]:
    """A cluster of Redis 7.0, where fields of hashes do not expire."""
    ctl = type(shared_target)(tmp_path / "older")
    server = program("redis-server")
    ctl("create", "--server", server, "--nodes", "3", "--replicas", "0", "--base-port", str(free_run(3)))
    yield ctl
    ctl("destroy", "--yes", "--timeout", "0.5")


def test_a_dry_run_says_what_it_cannot_check_for_redis(start: Any, older: Any) -> None:
    source = start("shoal")
    source.function_load(CODE)
    source.execute_command("ACL SETUSER", "app")
    assert older.json("import", source.address, "--users", "--dry-run")["risks"] == [
        "The code of function libraries was not checked: the cluster does not run Shoal.",
        "The rules of ACL users were not checked: the cluster does not run Shoal.",
    ]


def test_rejected_values_are_reported_and_the_rest_is_imported(start: Any, older: Any) -> None:
    """From an append-only file, with the commands that follow for them; from a server; and in a cut-over."""
    source = start("valkey-9/valkey-server", "--appendonly", "yes", "--appendfsync", "no")
    source.mset({"a": 1, "b": 1})
    source.hset("hash", "f", 1)
    source.hexpire("hash", 1000, "f")
    source.bgrewriteaof()
    increment = source.directory / "appendonlydir" / "appendonly.aof.2.incr.aof"
    wait_until(lambda: increment.exists() and not source.info("persistence")["aof_rewrite_in_progress"])
    source.incr("a")
    source.hset("hash", "g", 1)
    source.copy("hash", "copy")
    source.delete("hash", "b")
    document = older.json("import", str(source.directory / "appendonlydir"), "--yes", status=1)
    assert set(document["refused"]) == {"copy"}
    with cluster(older) as client:
        assert (client.get("a"), client.exists("b"), client.exists("copy")) == (b"2", 0, 0)

    said = older("import", source.address, "--yes", "--replace", status=1)
    why = "DUMP payload version or checksum are wrong (type hash with fields that expire)"
    assert f"  copy: {why}" in said
    assert "1 key was refused and left out" in said
    said = older("import", source.address, "--yes", "--replace", "--cutover", status=1)
    assert f"The cut-over did not happen: {source.address} still accepts writes." in said
    assert source.set("a", 3)
