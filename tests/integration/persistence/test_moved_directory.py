"""As in Redis, a node's data files stay together when its directory is renamed."""

import shutil
import signal

import pytest
from redis import Redis, ResponseError

from node.base.platform import IS_LINUX
from waiting import wait_until

pytestmark = pytest.mark.skipif(not IS_LINUX, reason="only Linux tells where an open directory is")


@pytest.mark.parametrize("persistence", [("--cache", "yes"), ()], ids=["snapshots", "AOF"])
def test_a_node_follows_its_directory(ready_node, tmp_path, persistence):
    home, moved = tmp_path / "home", tmp_path / "moved"
    home.mkdir()
    options = (*persistence, "--cluster-enabled", "yes")
    node = ready_node(*options, "--dir", str(home))
    with Redis(port=node.port, decode_responses=True) as client:
        assert client.config_get("dir") == {"dir": str(home)}
        home.rename(moved)
        home.mkdir()  # a successor's
        client.execute_command("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        client.execute_command("CLUSTER", "SAVECONFIG")
        wait_until(lambda: client.cluster("info")["cluster_state"] == "ok")
        client.bgrewriteaof()
        node.wait_for_log("Background AOF rewrite finished successfully")
        client.set("key", "kept")
        wait_until(lambda: client.config_get("dir") == {"dir": str(moved)})
    node.process.send_signal(signal.SIGTERM)
    assert node.exit_status() == 0
    assert not list(home.iterdir())
    with Redis(port=ready_node(*options, "--dir", str(moved)).port) as client:
        wait_until(lambda: client.cluster("info")["cluster_state"] == "ok")
        assert client.get("key") == b"kept"


@pytest.mark.parametrize(
    ("command", "options", "success"),
    [
        ("BGSAVE", ("--cache", "yes"), "Background saving terminated with success"),
        ("BGREWRITEAOF", (), "Background AOF rewrite finished successfully"),
    ],
)
def test_a_snapshot_ends_in_the_moved_directory(ready_node, tmp_path, command, options, success):
    home, moved = tmp_path / "home", tmp_path / "moved"
    home.mkdir()
    node = ready_node(*options, "--dir", str(home))
    with Redis(port=node.port) as client:
        client.mset({number: bytes(1000) for number in range(200)})
        client.config_set("rdb-key-save-delay", 1_000_000)
        client.execute_command(command)
        client.set(0, bytes(1000))  # once this is confirmed, the manifest has been replaced
        wait_until(lambda: list(home.rglob("temp-*")))
        shutil.copytree(home.rename(moved), home)
        copied = {path: path.stat().st_size for path in home.rglob("*")}
        client.config_set("rdb-key-save-delay", 0)
        node.wait_for_log(success)
        client.shutdown(nosave=True)
    assert node.exit_status() == 0
    assert {path: path.stat().st_size for path in home.rglob("*")} == copied
    with Redis(port=ready_node(*options, "--dir", str(moved)).port) as client:
        assert client.dbsize() == 200


def test_a_deleted_directory_can_be_replaced(ready_node, tmp_path):
    (home := tmp_path / "home").mkdir()
    with Redis(port=ready_node("--dir", str(home), "--cluster-enabled", "yes").port) as client:
        client.execute_command("CLUSTER", "SAVECONFIG")  # so that no write is due
        shutil.rmtree(home)
        home.mkdir()
        client.execute_command("CLUSTER", "SAVECONFIG")
        client.save()
    assert {"nodes.conf", "dump.rdb"} <= {path.name for path in home.iterdir()}


def test_a_link_is_resolved_once(ready_node, tmp_path):
    (home := tmp_path / "home").mkdir()
    (link := tmp_path / "link").symlink_to(home)
    with Redis(port=ready_node("--dir", str(link)).port) as client:
        link.unlink()
        link.mkdir()
        client.save()
    assert ((home / "dump.rdb").exists(), list(link.iterdir())) == (True, [])


def test_the_configuration_of_a_successor_is_not_rewritten(ready_node, tmp_path):
    (home := tmp_path / "home").mkdir()
    (conf := home / "node.conf").write_text("timeout 5000\n")
    with Redis(port=ready_node(str(conf), "--dir", str(home)).port) as client:
        shutil.copytree(home.rename(tmp_path / "moved"), home)
        with pytest.raises(ResponseError, match="moved with its directory"):
            client.config_rewrite()
    assert conf.read_text() == "timeout 5000\n"


@pytest.mark.cache_mode  # it leaves no files
def test_the_pid_file_and_socket_of_a_successor_stay(ready_node, tmp_path):
    (home := tmp_path / "home").mkdir()
    options = ("--dir", str(home), "--pidfile", "pid", "--unixsocket", "s", "--save", "")
    node = ready_node(*options)
    wait_until((home / "pid").exists)
    moved = home.rename(tmp_path / "moved")
    home.mkdir()
    ready_node(*options)
    wait_until((home / "pid").exists)
    node.process.send_signal(signal.SIGTERM)
    assert node.exit_status() == 0
    assert {path.name for path in home.iterdir()} == {"pid", "s"}
    assert not list(moved.iterdir())


def test_a_full_sync_spills_into_the_moved_directory(ready_node, tmp_path):
    (home := tmp_path / "home").mkdir()
    primary = ready_node("--dir", str(home), "--repl-diskless-sync", "no")
    with Redis(port=primary.port) as client, Redis(port=ready_node().port) as replica:
        client.set("key", "kept")
        home.rename(tmp_path / "moved")
        replica.replicaof("127.0.0.1", primary.port)
        wait_until(lambda: replica.info("replication")["master_link_status"] == "up")
        assert replica.get("key") == b"kept"
        assert client.info("stats")["sync_full"] == 1
