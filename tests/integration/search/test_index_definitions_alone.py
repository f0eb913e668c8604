"""Defining indexes on a node outside a cluster."""

import socket

import pytest
import redis

from waiting import wait_until

VECTOR = "SCHEMA v VECTOR HNSW 8 TYPE FLOAT32 DISTANCE_METRIC L2"
REFUSED = {
    "ON HASH PREFIX 1 p": "No schema found",
    "ON HASH NOHL SCHEMA": "Fields arguments are missing",
    "WHAT SCHEMA a TEXT": "Unknown argument `WHAT`",
    "PREFIX 9 a SCHEMA a TEXT": "Bad arguments for PREFIX",
    "SCORE 2 SCHEMA a TEXT": "Bad arguments for SCORE",
    "LANGUAGE klingon SCHEMA a TEXT": "No such language",
    "FILTER @a> SCHEMA a TEXT": "Syntax error",
    "ON JSON SCORE_FIELD $.[ SCHEMA $.a TEXT": "Invalid JSONPath",
    "SCHEMA a TEXT b": "Field `b` does not have a type",
    "SCHEMA a TEXT WEIGHT inf": "Bad arguments for WEIGHT",
    "SCHEMA a TEXT PHONETIC dm:xx": "The matcher of PHONETIC must be",
    "SCHEMA a TAG SEPARATOR ab": "single character",
    "SCHEMA a TAG NOINDEX INDEXMISSING": "both `NOINDEX` and `INDEXMISSING`",
    "SCHEMA v VECTOR SVS-VAMANA 2 DIM 2": "SVS-VAMANA is not supported",
    "SCHEMA v VECTOR FLAT 2 M 8": "Bad arguments for algorithm FLAT: M",
    f"{VECTOR} DIM 32769 M 8": "`DIM`: Value is outside",
    f"{VECTOR} DIM 2 M 1": "`M`: Value is outside",
    "SCHEMA " + " ".join(f"f{n} TEXT" for n in range(129)): "128 TEXT fields",
    "SCHEMA " + " ".join(f"f{n} TAG" for n in range(1025)): "1024 fields",
    "SCHEMA " + "f" * 600_000 + " TAG": "limited to 1048576 bytes",
}


def connect(node):
    client = redis.Redis(port=node.port, protocol=2, decode_responses=True, socket_timeout=60)
    client.response_callbacks.clear()
    return lambda line: client.execute_command(*line.split())


def pairs(reply: list) -> dict:
    return dict(zip(reply[::2], reply[1::2], strict=True))


@pytest.fixture
def ask(ready_node):
    return connect(ready_node())


def test_a_bad_definition_is_refused(ask):
    for arguments, error in REFUSED.items():
        with pytest.raises(redis.ResponseError, match=error):
            ask(f"FT.CREATE i {arguments}")
    assert ask("FT._LIST") == []


def test_clients_recognize_the_errors_for_a_missing_index(ask):
    with pytest.raises(redis.ResponseError, match=r"^Unknown index name$"):
        ask("FT.DROPINDEX i")
    with pytest.raises(redis.ResponseError, match=r"^Unknown index name.*not found"):
        ask("FT.INFO i")


def test_info_has_the_definition_by_position(ask):
    ask("FT.CREATE i PREFIX 1 p: STOPWORDS 0 SCHEMA t AS title TEXT NOSTEM weight NUMERIC SORTABLE")
    ask("FT.ALTER i SCHEMA ADD v VECTOR HNSW 8 TYPE float32 DIM 2 DISTANCE_METRIC cosine INITIAL_CAP 9")
    ask("HSET p:1 t kettle weight 1")
    ask("HSET p:2 weight heavy")
    info = wait_until(lambda: (info := pairs(ask("FT.INFO i")))["indexing"] == 0 and info, "the scan ends")
    assert info["index_definition"][:4] == ["key_type", "HASH", "prefixes", ["p:"]]
    assert [" ".join(map(str, field)) for field in info["attributes"]] == [
        "identifier t attribute title type TEXT WEIGHT 1 NOSTEM",
        "identifier weight attribute weight type NUMERIC SORTABLE UNF",
        "identifier v attribute v type VECTOR algorithm HNSW data_type FLOAT32 dim 2 distance_metric COSINE "
        "M 16 ef_construction 200",
    ]
    assert (info["num_docs"], info["percent_indexed"], info["stopwords_list"]) == (1, "1", [])
    assert pairs(info["Index Errors"])["last indexing error key"] == "p:2"
    assert "search_number_of_indexes:1" in ask("INFO search")


def test_aliases_move_and_go_with_their_index(ask):
    for line in (
        "FT.CREATE i SCHEMA t TEXT",
        "FT.CREATE j SCHEMA t TEXT",
        "FT.ALIASADD a i",
        "FT.ALIASUPDATE a j",
    ):
        assert ask(line) == "OK"
    for line in ("FT.ALIASADD j i", "FT.ALIASADD b a", "FT.CREATE a SCHEMA t TEXT"):
        with pytest.raises(redis.ResponseError):
            ask(line)
    ask("FT.DROPINDEX i")
    assert ask("FT.INFO a")[1] == "j"
    ask("FT.DROPINDEX j")
    ask("FT.CREATE j SCHEMA t TEXT")
    with pytest.raises(redis.ResponseError, match="Alias does not exist"):
        ask("FT.ALIASDEL a")


def test_skipinitialscan_ignores_existing_keys(ask):
    ask("HSET old t kettle")
    ask("FT.CREATE i SKIPINITIALSCAN SCHEMA t TEXT")
    ask("HSET new t kettle")
    assert ask("FT.SEARCH i kettle NOCONTENT") == [1, "new"]


def test_config_changes_the_directives(ask):
    assert ask("FT.CONFIG SET default_dialect 2") == "OK"
    assert ask("CONFIG GET search-default-dialect")[1] == "2"
    assert ["DEFAULT_DIALECT", "2"] in ask("FT.CONFIG GET *")
    for line in ("FT.CONFIG SET DEFAULT_DIALECT 9", "FT.CONFIG SET WHAT 1", "FT.CONFIG HELP TIMEOUT"):
        with pytest.raises(redis.ResponseError):
            ask(line)


def test_a_replica_follows_every_change(ready_node):
    node = ready_node("--repl-diskless-sync-delay", "0")
    ask, replica = connect(node), connect(ready_node("--replicaof", f"127.0.0.1 {node.port}"))
    wait_until(lambda: "master_link_status:up" in replica("INFO replication"), "the replica follows")

    def run(*lines: str) -> None:
        for line in lines:
            ask(line)
        assert ask("WAIT 1 0") == 1

    run("HSET p:1 t kettle", "HSET q:1 t kettle", "FT.CREATE i PREFIX 1 p: SCHEMA t TEXT", "FT.ALIASADD a i")
    run("FT.SYNUPDATE a g Kettle boiler", "FT.DICTADD d x y", "FT.DICTDEL d x", "FT.CREATE j SCHEMA t TEXT")
    assert replica("FT.SEARCH a boiler NOCONTENT") == [1, "p:1"]
    assert replica("FT.DICTDUMP d") == ["y"]
    run("FT.DROP j KEEPDOCS", "FT.DROPINDEX a DD")
    assert (replica("FT._LIST"), replica("KEYS *"), ask("KEYS *")) == ([], ["q:1"], ["q:1"])

    run("FT.CREATE brief TEMPORARY 1 SCHEMA t TEXT", "FT.CREATE kept SCHEMA t TEXT", "SELECT 1", "FLUSHDB")
    wait_until(lambda: replica("FT._LIST") == ["kept"], "the idle index is dropped")
    assert replica("KEYS *") == ["q:1"]
    run("FLUSHALL")
    assert ask("FT._LIST") == replica("FT._LIST") == replica("FT.DICTDUMP d") == []


def test_documents_are_deleted_in_batches_between_other_requests(ready_node):
    node = ready_node("--enable-debug-command", "yes")
    ask = connect(node)
    with (
        redis.Redis(port=node.port) as client,
        socket.create_connection(("127.0.0.1", node.port)) as dropping,
        dropping.makefile("rb") as replies,
    ):
        client.eval("for n = 1, 10000 do redis.call('HSET', 'p:' .. n, 't', 'x') end", 0)
        for line in ("HSET q:1 t x", "FT.CREATE i PREFIX 1 p: SCHEMA t TAG", "FT.CREATE j SCHEMA t TAG"):
            ask(line)
        ask("FT.ALIASADD a i")

        def interrupted(name: str, command: str) -> bytes:
            """Worker threads resume clients in any order, so the other one polls for the first batch."""
            ask(f"FT.SEARCH {name} *")  # waits for the scan
            script = f"if redis.call('DBSIZE') < {ask('DBSIZE')} then redis.pcall(unpack(ARGV)) end"
            ask("CLIENT PAUSE 60000 WRITE")
            dropping.sendall(f"FT.DROPINDEX {name} DD\r\n".encode())
            with socket.create_connection(("127.0.0.1", node.port)) as other:
                other.sendall(f'BLPOP none 0.001\r\nEVAL "{script}" 0 {command}\r\n'.encode() * 500)
                wait_until(lambda: client.info()["blocked_clients"] == 2, "both requests wait")
                ask("DEBUG FAULT SLOW-SYNC 50 60000")  # the batches must outlast a worker's wait for a core
                ask("CLIENT UNPAUSE")
                reply = replies.readline()
                ask("CLIENT KILL ADDR {}:{}".format(*other.getsockname()))
                ask("DEBUG FAULT HEAL")
            return reply

        assert interrupted("a", "FT.ALIASUPDATE a j").startswith(b"-The index was replaced")
        assert interrupted("i", "FT.DROPINDEX i").startswith(b"-")
        ask("FT.CREATE i PREFIX 1 p: SCHEMA t TAG")
        dropping.sendall(b"FT.DROPINDEX i DD\r\nDBSIZE\r\n")
        assert (replies.readline(), replies.readline()) == (b"+OK\r\n", b":1\r\n")
    assert ask("FT.SEARCH j * NOCONTENT") == [1, "q:1"]
    ask("DEBUG LOADAOF")
    assert (ask("FT._LIST"), ask("KEYS *")) == (["j"], ["q:1"])


@pytest.mark.parametrize("rebuild", [["DEBUG RELOAD"], ["FT.DROPINDEX i", "FT.CREATE i SCHEMA n NUMERIC"]])
def test_info_counts_the_documents_of_a_small_database_at_once(ready_node, rebuild):
    ask = connect(ready_node("--enable-debug-command", "yes"))
    ask("FT.CREATE i SCHEMA n NUMERIC")
    for number in range(30):
        ask(f"HSET {number} n {number}")
    for line in ("MULTI", *rebuild, "FT.INFO i"):  # no background work in between
        ask(line)
    info = pairs(ask("EXEC")[-1])
    assert (info["num_docs"], info["indexing"]) == (30, 0)
