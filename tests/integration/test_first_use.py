"""Features that are imported on first use, when the node's files have changed or it cannot open them."""

from __future__ import annotations

import resource
from pathlib import Path

import pytest

from waiting import wait_until

CREATE = "FT.CREATE books SCHEMA title TEXT PHONETIC dm:en"
USES = (
    "FT._LIST", "FT.INFO books", "FT.SEARCH books dune", "FT.AGGREGATE books * WITHCURSOR",
    "FT.EXPLAIN books dune", "FT.SPELLCHECK books dine", "FT.PROFILE books SEARCH QUERY dune",
    "FT.DROPINDEX books DD",
)  # fmt: skip
MISUSES = ("FT.TAGVALS books title", "FT.CURSOR READ books 1", "FT.HYBRID books SEARCH dune VSIM @v $v")
UPGRADED = "Shoal was upgraded or reinstalled after this node started. Restart the node"


def upgrade(tmp_path: Path) -> None:
    """Replaces every Python file with one that ends the node."""
    for file in list(tmp_path.glob("installed/**/*.py")):
        file.unlink()
        file.write_text("import os; os._exit(3)")


def error_of(client, request: str) -> str:
    reply = client.call(*request.split())
    return str(reply) if isinstance(reply, Exception) else ""


def test_a_feature_that_was_used_before_an_upgrade_keeps_working(copy_starter, tmp_path):
    client = copy_starter.start_ready("--worker-threads", "2", "--enable-debug-command", "yes").connect()
    assert not error_of(client, CREATE)
    upgrade(tmp_path)
    for request in ("HSET book title dune", "EVAL return(1) 1 book", "DEBUG RELOAD", *USES):
        assert not error_of(client, request), request


@pytest.mark.extended
def test_a_first_use_after_an_upgrade_is_refused_and_stops_a_replica(copy_starter, starter, tmp_path):
    primary = starter.start_ready("--repl-diskless-sync-delay", "0")
    replica = copy_starter.start_ready("--replica-read-only", "no", "--repl-diskless-load", "swapdb")
    writer, client = primary.connect(), replica.connect()
    upgrade(tmp_path)
    for request in (CREATE, *USES, *MISUSES):
        assert error_of(client, request) == f"ERR Cannot load the code for search: {UPGRADED}", request
    writer.call("SET", "key", "before")
    client.call("REPLICAOF", primary.host, primary.port)
    wait_until(lambda: client.call("GET", "key") == b"before")

    assert not error_of(writer, CREATE)
    writer.call("SET", "key", "after")
    replica.wait_for_log("FT.CREATE: ERR Cannot load the code for search")
    replica.wait_for_log("unusable record (ERR Cannot load the code for search")  # in the next full sync
    wait_until(lambda: client.call("GET", "key") == b"before")
    assert b"master_link_status:down" in client.call("INFO", "replication")


@pytest.mark.extended
def test_a_cluster_node_survives_definitions_that_it_cannot_load(copy_starter, starter, tmp_path):
    old, new = (each.start_ready("--cluster-enabled", "yes") for each in (copy_starter, starter))
    client, other = old.connect(), new.connect()
    upgrade(tmp_path)
    other.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
    wait_until(lambda: b"cluster_state:ok" in other.call("CLUSTER", "INFO"))
    assert not error_of(other, CREATE)
    other.call("CLUSTER", "MEET", old.host, old.port)
    old.wait_for_log(f"Ignoring messages from other nodes. Cannot load the code for search: {UPGRADED}")
    wait_until(lambda: b"cluster_state:ok" in client.call("CLUSTER", "INFO"))
    for request in ("FT.SEARCH books dune", "FT.DICTDUMP words", "TS.MGET FILTER a=b"):
        assert error_of(client, request).endswith(UPGRADED), request


@pytest.mark.linux
def test_a_first_use_without_a_free_descriptor_can_be_repeated(command_starter):
    node = command_starter.start_ready()
    client = node.connect()
    assert client.call("PING") == b"PONG"
    limits = resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE)
    resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE, (3, limits[1]))
    assert error_of(client, CREATE) == "ERR Cannot load the code for search: Too many open files"
    resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE, limits)
    for request in (CREATE, *USES):
        assert not error_of(client, request), request
