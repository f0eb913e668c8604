"""A dry run refuses the libraries, users and amounts of data that the run refuses, and changes nothing."""

from collections.abc import Iterator
from pathlib import Path
from random import Random
from typing import Any

import pytest
from redis import Redis

from node.formats.rdb.file import RdbWriter
from shoal.testing import Cluster

pytestmark = pytest.mark.costly

MODULE = str(Path(__file__).parents[3] / "deploy" / "modules" / "cas.py")
LIBRARY = "#!lua name=%s\nredis.register_function('%s', function() return 1 end)"


@pytest.fixture
def node(target: Any) -> Iterator[Redis]:
    """The primary that has the tag {a}."""
    with Redis(port=target.cluster.nodes[2].port) as client:
        yield client
        client.config_set("maxmemory", 0, "maxmemory-policy", "noeviction")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("code", "why"),
    [
        ("#!js name=new\n", "Engine 'js' not found"),
        ("#!lua name=new\nnot lua", "Error compiling"),
        (LIBRARY % ("new", "taken"), "Function taken already exists"),
        (LIBRARY % ("new", "first"), "Function first already exists"),
    ],
    ids=["engine", "syntax", "name in the cluster", "name in the source"],
)
def test_libraries(target: Any, node: Redis, tmp_path: Path, code: str, why: str) -> None:
    node.function_load(LIBRARY % ("own", "taken"))
    writer, path = RdbWriter(), tmp_path / "dump.rdb"
    pieces = [writer.begin(created_at_s=0, used_memory_bytes=0)]
    pieces += [writer.function(each.encode()) for each in (LIBRARY % ("good", "first"), code)]
    path.write_bytes(b"".join([*pieces, writer.end()]))
    assert why in target("import", str(path), "--replace", "--dry-run", status=1)
    assert len(node.function_list()) == 1
    assert why in target("import", str(path), "--replace", "--yes", status=1)


def test_users(target: Any, node: Redis, start: Any) -> None:
    source = start("shoal", "--loadmodule", MODULE)
    unknown = min(set(source.command_list()) - set(node.command_list()))
    source.execute_command("ACL SETUSER", "good", "on", ">p", "+get", "(~a* +set)")
    source.execute_command("ACL SETUSER", "bad", b"+" + unknown)
    [line] = target.json("import", source.address, "--users", "--dry-run", status=1)["left_out"]
    assert len(node.acl_users()) == 1
    done = target.json("import", source.address, "--users", "--yes", status=1)
    assert (line, done["users"]) == (f"ACL user bad: {done['skipped']['ACL user bad']}", ["good"])
    with Cluster(shards=1, replicas=0, config={"loadmodule": MODULE}) as extended:
        said = target("import", source.address, "--addr", extended.nodes[0].address, "--users", "--dry-run")
    assert "ACL users were not checked" in said


@pytest.mark.slow
@pytest.mark.parametrize("policy", ["noeviction", "volatile-lru"])
def test_memory(target: Any, node: Redis, start: Any, policy: str) -> None:
    source = start("shoal")
    for number in range(60):
        source.set(f"{{a}}string{number}", bytes(100_000))
        source.set(f"{{a}}expiring{number}", bytes(100_000), ex=600)
        source.rpush(f"{{a}}list{number}", Random(number).randbytes(100_000))
    node.config_set("maxmemory", node.info()["used_memory"] + 2_000_000, "maxmemory-policy", policy)
    dry_run = ("import", source.address, "--dry-run")
    assert not target.json(*dry_run, "--match", "*g1")["risks"]
    assert "may not fit" in target(*dry_run, "--match", "*expiring*")
    for pattern in ("*string*", "*list*"):
        assert "keys that do not fit" in target(*dry_run, "--match", pattern, status=1)
    target(*dry_run, "--ignore-maxmemory", status=int(policy == "noeviction"))
    assert node.dbsize() == 0
    assert "maxmemory" in target("import", source.address, "--yes", "--match", "*list*", status=1)
    node.config_set("maxmemory-policy", "allkeys-lru")
    assert "will evict keys" in target(*dry_run, "--replace")
