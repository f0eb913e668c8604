"""A running node needs none of the files that an installation replaces."""

import shutil

import pytest

from releases import RELEASES
from waiting import wait_until

CREATE = "FT.CREATE books SCHEMA title TEXT PHONETIC dm:en"
USES = (
    "HSET book title dune", "FT._LIST", "FT.INFO books", "FT.SEARCH books dune", "FT.EXPLAIN books dune",
    "FT.AGGREGATE books * WITHCURSOR", "FT.SPELLCHECK books dine", "FT.PROFILE books SEARCH QUERY dune",
    "TS.MGET FILTER a=b", "EVAL return(1) 1 book", "INFO everything", "COMMAND DOCS get", "DEBUG RELOAD",
    "FT.DROPINDEX books DD",
)  # fmt: skip


@pytest.mark.slow
def test_every_feature_can_be_used_for_the_first_time(copy_starter, tmp_path):
    options = (
        "--cluster-enabled yes --worker-threads 2 --enable-debug-command yes --enable-module-command yes"
    )
    client = copy_starter.start_ready(*options.split()).connect()
    shutil.rmtree(tmp_path / "installed")
    client.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
    wait_until(lambda: b"cluster_state:ok" in client.call("CLUSTER", "INFO"))
    for request in (CREATE, *USES):
        assert not isinstance(reply := client.call(*request.split()), Exception), (request, reply)
    assert client.call("MODULE", "LOAD", str(RELEASES[0] / "modules/stock.py")) == b"OK"


@pytest.mark.slow
def test_a_replica_takes_its_first_index_and_saves_it(copy_starter, starter, tmp_path):
    primary = starter.start_ready("--repl-diskless-sync-delay", "0")
    replica = copy_starter.start_ready()
    shutil.rmtree(tmp_path / "installed")
    writer, client = primary.connect(), replica.connect()
    writer.call(*CREATE.split())
    writer.call("HSET", "book", "title", "dune")
    client.call("REPLICAOF", primary.host, primary.port)
    wait_until(lambda: client.call("EXISTS", "book") == 1)
    replica.process.terminate()
    assert replica.exit_status() == 0
    client = starter.start_ready("--dir", str(replica.directory)).connect()
    wait_until(lambda: client.call("FT.SEARCH", "books", "dune", "NOCONTENT") == [1, b"book"])
