"""A backup's link is not taken for an older server, which would get no producer IDs of streams."""

import subprocess
import sys
from pathlib import Path

import pytest

from shoal.testing import Cluster, Node
from wire import Wire

pytestmark = pytest.mark.costly

ADD = ("XADD", "s", "IDMP", "producer", "first", "*", "a", 1)
CONFIG = {"cluster-node-timeout": 15_000}


def test_a_backup_has_the_producer_ids(tmp_path):
    with Cluster(shards=1, replicas=0, config=CONFIG) as cluster:
        added = cluster.nodes[0].call(*ADD)
        ctl = (Path(sys.executable).with_name("ctl"), "cluster", "backup", tmp_path / "backup")
        subprocess.run([*ctl, "--dir", cluster.directory, "--yes"], check=True)
    [file] = (tmp_path / "backup").glob("*.rdb")
    with Node() as node:
        (node.directory / "dump.rdb").write_bytes(file.read_bytes())
        node.call("DEBUG", "RELOAD", "NOSAVE")
        assert node.call(*ADD) == added


def test_replicas_get_producer_ids_after_a_snapshot_for_an_older_reader():
    with Cluster(shards=1, replicas=1, config=CONFIG) as cluster:
        primary, replica = cluster.nodes
        reader = Wire(primary.port, primary.directory / "node.log")
        with reader.socket:
            reader.socket.sendall(b"REPLCONF rdb-only 1\r\n")
            assert reader.receive() == b"+OK\r\n"
            reader.socket.sendall(b"SYNC\r\n")
            assert reader.socket.recv(1)
        added = primary.call(*ADD)
        assert cluster.failover(replica).call(*ADD) == added
