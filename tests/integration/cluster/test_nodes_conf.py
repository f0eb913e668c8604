"""nodes.conf of real processes: one owner at a time, and never a start from half a file."""

import re
import signal
import time
from pathlib import Path

import hiredis
import pytest

from node.cluster.service import SYNC_AFTER_S
from waiting import wait_until


def _owner(node):
    client = node.connect()
    assert client.call("CLUSTER", "ADDSLOTSRANGE", "0", "5460", "6000", "16383") == b"OK"
    assert client.call("CLUSTER", "SAVECONFIG") == b"OK"
    return node


@pytest.fixture
def owner(ready_node):
    """A node of a cluster, with a file that is worth something."""
    return _owner(ready_node("--cluster-enabled", "yes"))


@pytest.fixture(scope="module")
def whole(module_starter):
    """What is in such a file."""
    return _file(_owner(module_starter.start_ready("--cluster-enabled", "yes"))).read_bytes()


def _file(node):
    return node.directory / "nodes.conf"


def _kill(node):
    node.process.send_signal(signal.SIGKILL)
    node.exit_status()


def _same_directory(node):
    return ["--cluster-enabled", "yes", "--dir", str(node.directory)]


def _refusal(node):
    """The one line that says why the node did not start."""
    assert node.exit_status() == 1
    assert "Traceback" not in node.logged()
    return node.logged().splitlines()[-1]


def test_a_second_node_in_one_directory_is_refused_and_the_first_serves_on(owner, start_node):
    before = _file(owner).read_bytes()
    second = start_node(*_same_directory(owner))
    refusal = _refusal(second)
    assert (
        f"the cluster configuration file {_file(owner)} is already used by a different cluster node"
        in refusal
    )
    assert _file(owner).read_bytes() == before
    client = owner.connect()
    assert client.call("CLUSTER", "BUMPEPOCH").startswith(b"BUMPED")
    assert _file(owner).read_bytes() != before
    third = start_node(*_same_directory(owner))
    assert "already used" in _refusal(third), "the lock is on the file that took the place of the first"


def test_the_file_of_a_killed_node_is_free(owner, start_node):
    my_id = owner.connect().call("CLUSTER", "MYID")
    _kill(owner)
    successor = start_node(*_same_directory(owner))
    assert successor.connect_when_up().call("CLUSTER", "MYID") == my_id
    assert f"Node configuration loaded, I'm {my_id.decode()}" in successor.logged()


@pytest.mark.parametrize("share", [0.1, 0.5, 0.95])
def test_a_file_that_was_cut_is_refused_and_left_as_it_is(whole, tmp_path, start_node, share):
    file = tmp_path / "nodes.conf"
    cut = whole[: int(len(whole) * share)]
    file.write_bytes(cut)
    refusal = _refusal(start_node("--cluster-enabled", "yes", "--dir", str(tmp_path)))
    assert f"corrupted cluster config file {file}" in refusal
    assert "Restore it from a copy, or remove it" in refusal
    assert file.read_bytes() == cut


@pytest.mark.parametrize("garbage", [b"\0" * 300, b"hello\n", b"vars currentEpoch 1 lastVoteEpoch 0\n"])
def test_a_file_of_something_else_is_refused(tmp_path, start_node, garbage):
    (tmp_path / "nodes.conf").write_bytes(garbage)
    refusal = _refusal(start_node("--cluster-enabled", "yes", "--dir", str(tmp_path)))
    assert "corrupted cluster config file" in refusal


def test_a_directory_in_the_place_of_the_file_is_refused(tmp_path, start_node):
    file = tmp_path / "nodes.conf"
    file.mkdir()
    refusal = _refusal(start_node("--cluster-enabled", "yes", "--dir", str(tmp_path)))
    assert f"Can't open {file}: Is a directory" in refusal


def test_a_pipeline_of_setslot_is_on_disk_when_its_replies_arrive(owner):
    """The orders of one turn share a version of the file; what the last reply promised is in it."""
    client = owner.connect()
    my_id = client.call("CLUSTER", "MYID")
    request = b"".join(
        hiredis.pack_command(("CLUSTER", "SETSLOT", slot, "NODE", my_id)) for slot in range(5461, 5900)
    )
    client.send(request)
    assert {client.reply() for _ in range(5461, 5900)} == {b"OK"}
    _kill(owner)
    assert " 0-5899 6000-16383" in _file(owner).read_text()


def test_a_killed_node_knows_each_order_that_was_answered(owner, start_node):
    """One at a time, as redis-cli gives them: lines are added to the file."""
    client = owner.connect()
    my_id = client.call("CLUSTER", "MYID")
    for slot in range(5461, 5465):
        assert client.call("CLUSTER", "SETSLOT", slot, "NODE", my_id) == b"OK"
    _kill(owner)
    successor = start_node(*_same_directory(owner)).connect_when_up()
    assert b" 0-5464 6000-16383" in successor.call("CLUSTER", "NODES")


def test_an_order_about_a_slot_writes_no_file_of_its_own(ready_node):
    """A write would wait for whatever the file system commits just then."""
    owner = _owner(ready_node("--cluster-enabled", "yes", "--worker-threads", "1"))  # wake-ups count too
    client = owner.connect()
    my_id = client.call("CLUSTER", "MYID")
    counted = Path(f"/proc/{owner.process.pid}/io")

    def writes():
        return int(re.search(r"syscw: (\d+)", counted.read_text())[1])

    before, since_s = writes(), time.monotonic()
    for slot in range(5461, 5961):
        assert client.call("CLUSTER", "SETSLOT", slot, "NODE", my_id) == b"OK"
    versions = (time.monotonic() - since_s) / SYNC_AFTER_S + 2
    assert writes() - before < 10 * versions


def test_a_file_without_its_last_line_break_starts_a_node(owner, start_node):
    """As `echo "$(cat nodes.conf)"` and some editors leave it; Redis and Valkey start, too."""
    my_id = owner.connect().call("CLUSTER", "MYID")
    _kill(owner)
    file = _file(owner)
    file.write_bytes(file.read_bytes().rstrip(b"\n"))
    successor = start_node(*_same_directory(owner)).connect_when_up()
    assert successor.call("CLUSTER", "MYID") == my_id
    assert b" 0-5460 6000-16383" in successor.call("CLUSTER", "NODES")


@pytest.mark.parametrize("peer", ["redis-server", "redis-8/redis-server", "valkey-9/valkey-server"])
def test_others_start_on_a_file_of_ours(ready_node, start_peer, peer):
    """They pass over the lines that were added, and over what only Valkey knows in a form of its own."""
    announced = ("--availability-zone", "eu-1a", "--cluster-announce-client-port", "30001")
    bugs = ("--loadmodule", str(Path(__file__).parents[1] / "bugs.py"))
    owner = _owner(ready_node("--cluster-enabled", "yes", *announced, *bugs))
    client = owner.connect()
    my_id = client.call("CLUSTER", "MYID")
    assert client.call("BUG.HOLDNODESCONF") == b"OK"
    assert client.call("CLUSTER", "SETSLOT", 5461, "NODE", my_id) == b"OK"
    _kill(owner)
    written = _file(owner).read_text()
    assert "\nvars shoal-slot 5461:" in written
    assert (
        f"\nvars shoal-announced {my_id.decode()},availability-zone=eu-1a,client-tcp-port=30001\n" in written
    )
    server = start_peer(peer, *_same_directory(owner))
    client = owner.connect(("127.0.0.1", server.port))
    assert client.call("CLUSTER", "MYID") == my_id
    assert b" 0-546" in client.call("CLUSTER", "NODES")


def test_the_last_backup_is_known_after_a_restart(owner, ready_node):
    """A time that has not come yet counts as now, or the backup would never be too old."""
    client = owner.connect()
    assert "last_backup_time" not in _info(client)
    for wrong in ("-1 0", "soon 0", "1782874800"):
        assert isinstance(client.call("CONFIG", "SET", "cluster-last-backup", wrong), hiredis.ReplyError)
    assert client.call("CONFIG", "SET", "cluster-last-backup", "99999999999 60") == b"OK"
    assert abs(int(_info(client)["last_backup_time"]) - time.time()) < 60
    assert client.call("CONFIG", "SET", "cluster-last-backup", "1782874800 93600") == b"OK"
    owner.process.send_signal(signal.SIGTERM)
    owner.exit_status()
    client = ready_node(*_same_directory(owner)).connect()
    assert client.call("CONFIG", "GET", "cluster-last-backup")[1] == b"1782874800 93600"
    reported = _info(client)
    assert (reported["last_backup_time"], reported["last_backup_max_age"]) == ("1782874800", "93600")
    assert client.call("CLUSTER", "RESET") == b"OK"
    assert "last_backup_time" not in _info(client)
    assert client.call("CONFIG", "GET", "cluster-last-backup")[1] == b""


@pytest.mark.parametrize(("stop", "saved"), [(signal.SIGTERM, b"2000"), (signal.SIGKILL, b"1000")])
def test_only_the_first_archive_report_and_a_shutdown_are_saved(owner, ready_node, stop, saved):
    client = owner.connect()
    for until_ms in (1000, 2000):
        assert client.call("CONFIG", "SET", "cluster-archived-until", until_ms) == b"OK"
    owner.process.send_signal(stop)
    owner.process.wait()
    client = ready_node(*_same_directory(owner)).connect()
    assert client.call("CONFIG", "GET", "cluster-archived-until")[1] == saved
    assert abs(float(_info(client)["archive_lag_seconds"]) - time.time()) < 60
    assert client.call("CLUSTER", "RESET") == b"OK"
    assert "archive_lag_seconds" not in _info(client)


def test_the_archive_lag_grows_until_it_is_retired(owner, ready_node):
    """Even if the last report came from a clock that is far ahead."""
    client = owner.connect()
    for wrong in ("-1", "soon", "", "9" * 5000):
        assert isinstance(client.call("CONFIG", "SET", "cluster-archived-until", wrong), hiredis.ReplyError)
    assert client.call("CONFIG", "SET", "cluster-archived-until", "9" * 14) == b"OK"
    wait_until(lambda: float(_info(client)["archive_lag_seconds"]) > 0, "the lag grows")
    assert client.call("CONFIG", "SET", "cluster-archived-until", 0) == b"OK"
    owner.process.kill()
    owner.process.wait()
    assert "archive_lag_seconds" not in _info(ready_node(*_same_directory(owner)).connect())


def _info(client):
    lines = client.call("INFO", "persistence").decode().splitlines()
    return dict(line.split(":", 1) for line in lines if ":" in line)
