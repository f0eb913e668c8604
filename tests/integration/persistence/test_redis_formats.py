"""Nodes start from Redis's files and take its slots. The records are composed from descriptions."""

import pytest

from composed import CHINESE, indexes, rdb, restoring
from node.formats.rdb.file import RdbReader
from node.formats.rdb.foreign import ModuleAux, ModuleItems
from node.formats.rdb.search import read_definitions
from node.resp.client import encode_command
from slot_moves import form, outcome, start_move
from waiting import wait_until

KEY = b"\x00\x01k\x01v"
STREAM = ("_FT._CREATEIFNX i LANGUAGE chinese SCHEMA t TEXT", "_FT._ALIASADDIFNX a i", "SET k v")
# Makes a node start a migration with the commands that Redis's search module adds.
SOURCE = '''
from node.modules.api import *
from node.slot_migration.redis_export import RedisExport

start = RedisExport.__init__
RedisExport.__init__ = lambda *args: start(*args[:-1], args[-1] + %r)


@command(b"SOURCE.PING", arity=1, group="module", since="1.0.0", flags=READONLY)
def ping(call, argv):
    """A module needs a command."""
    return OK
'''


@pytest.mark.parametrize(
    ("name", "data"),
    [
        ("dump.rdb", rdb(indexes(23, CHINESE), KEY)),
        ("appendonly.aof", rdb(indexes(23, CHINESE), KEY)),
        ("appendonly.aof", b"".join(encode_command(line.split()) for line in STREAM)),
    ],
    ids=["snapshot", "preamble", "commands"],
)
def test_an_index_that_cannot_be_kept_stops_the_start(start_node, ready_node, tmp_path, name, data):
    (tmp_path / name).write_bytes(data)
    options = ("--dir", str(tmp_path))
    node = start_node(*options)
    assert node.exit_status() == 1
    assert all(text in node.logged() for text in ("'i'", "Chinese", "rdb-skip-module-values yes"))
    node = ready_node(*options, "--rdb-skip-module-values", "yes")
    wait_until(lambda: node.connect().call("GET", "k") == b"v", "the keys are loaded")
    assert "is kept as" in node.logged()


@pytest.mark.costly
def test_the_record_for_redis_has_the_language_and_the_flags(ready_node, tmp_path):
    call = ready_node("--dir", str(tmp_path), "--loadmodule", "/opt/redisearch.so").connect().call
    texts = [arg for at in range(33) for arg in (f"t{at}", "TEXT")]
    call("FT.CREATE", "i", "LANGUAGE", "french", "NOHL", "TEMPORARY", 900, "SCHEMA", "g", "GEOSHAPE", *texts)
    call("SAVE")
    [record] = [
        each for each in RdbReader().feed((tmp_path / "dump.rdb").read_bytes()) if type(each) is ModuleAux
    ]
    items = ModuleItems(record.data)
    assert (items.integer(), items.string(), items.integer()) == (1, b"i\0", 0xCC293)
    assert {b"french", b"NOHL", b"MAXTEXTFIELDS"} < {*read_definitions(record).indexes[0].arguments}


@pytest.mark.costly
@pytest.mark.parametrize("version", [27, 28])
def test_a_slot_migration_brings_indexes_or_fails(cluster_node, tmp_path, version):
    commands = encode_command(restoring(version)) * 2 + encode_command(["_FT.DICTADD", "w", "one"])
    (tmp_path / "source.py").write_text(SOURCE % commands)
    source, target = cluster_node({"loadmodule": tmp_path / "source.py"}), cluster_node()
    form(source, target)
    source.client.hset("{b}d", "t", "Katzen")
    start_move(source, target, pulled=True)
    if version == 28:
        assert "version 28 is not known" in outcome(target)["message"]
        return
    assert outcome(target)["message"] == ""
    for node in (target, source):
        wait_until(lambda node=node: "one" in str(node.server.call("FT.DICTDUMP", "w")))
        assert "{b}d" in str(node.server.call("FT.SEARCH", "a", "Katze"))
