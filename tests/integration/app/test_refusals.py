"""A node that cannot start ends at once and says why."""

import os
import socket

import pytest


def test_a_port_in_use(start_node, free_port):
    with socket.socket() as taken:
        taken.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        port = free_port()
        taken.bind(("127.0.0.1", port))
        taken.listen()
        node = start_node(port=port)
        assert node.exit_status() == 1
    last = node.logged().splitlines()[-1]
    assert last.endswith(
        f"Could not create server TCP listening socket 127.0.0.1:{port}: bind: Address already in use"
    )


def test_a_bus_port_in_use(start_node, free_port):
    with socket.socket() as taken:
        taken.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        port = free_port()
        taken.bind(("127.0.0.1", port + 10_000))
        taken.listen()
        node = start_node("--cluster-enabled", "yes", port=port)
        assert node.exit_status() == 1
    assert f"127.0.0.1:{port + 10_000}: bind: Address already in use" in node.logged().splitlines()[-1]


def test_an_address_of_another_machine(start_node):
    node = start_node("--bind", "192.0.2.1")
    assert node.exit_status() == 1
    assert "192.0.2.1" in node.logged().splitlines()[-1]
    assert "Cannot assign requested address" in node.logged().splitlines()[-1]


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        (["--dir", "/nonexistent/dir"], "No such file or directory"),
        (["--logfile", "/nonexistent/dir/log"], "Can't open the log file: No such file or directory"),
        (["/nonexistent/node.conf"], "can't open config file '/nonexistent/node.conf': No such file"),
        (["--prot", "7000"], "did you mean 'port'?"),
        (["--maxclients", "none"], "argument couldn't be parsed into an integer"),
        (["--port", "0"], "Configured to not listen anywhere, exiting."),
        (["/"], "can't open config file '/': Is a directory"),
        (["--include", "nowhere.conf"], "/nowhere.conf': No such file or directory"),
        (["--logfile", "/"], "Can't open the log file: Is a directory"),
        (
            ["--cluster-enabled", "yes", "--cluster-config-file", "/nonexistent/n"],
            "/nonexistent/n: No such",
        ),
        (["--cluster-enabled", "yes", "--port", "60000"], "the cluster bus uses this port + 10000"),
        (["--unixsocket", "/nonexistent/s"], "Could not create the unix socket /nonexistent/s: No such"),
        (["--unixsocket", "s" * 200], "AF_UNIX path too long"),
        (["--unixsocket", "s", "--unixsocketgroup", "nobodies"], "there is no group 'nobodies'"),
        (["--sentinel"], "Fatal error, Sentinel needs config file on disk to save state. Exiting..."),
        (["--loadmodule", "/x.py"], "Can't load module: /x.py: No such file or directory"),
    ],
)
def test_one_clear_reason_and_status_1(start_node, arguments, reason):
    """It is the last line."""
    node = start_node(*arguments)
    assert node.exit_status() == 1
    assert reason in node.logged().strip().splitlines()[-1]
    assert "Traceback" not in node.logged()


def test_a_cluster_config_file_that_is_a_pipe(start_node, tmp_path):
    os.mkfifo(pipe := tmp_path / "pipe")
    node = start_node("--cluster-enabled", "yes", "--cluster-config-file", str(pipe))
    assert node.exit_status() == 1
    assert "cluster-config-file must be a regular file" in node.logged().strip().splitlines()[-1]
    assert pipe.is_fifo()


def test_a_pipe_is_not_replaced_by_a_config_or_acl_file(ready_node, tmp_path):
    conf, users = tmp_path / "node.conf", tmp_path / "users.acl"
    conf.write_text(f"aclfile {users}\n")
    users.touch()
    node = ready_node(str(conf))
    client = node.connect()
    for path in (conf, users):
        path.unlink()
        os.mkfifo(path)
    assert "Rewriting config file: Not a regular file" in str(client.call("CONFIG", "REWRITE"))
    assert "error trying to save the ACLs" in str(client.call("ACL", "SAVE"))
    assert "Writing ACL file for ACL SAVE: Not a regular file" in node.logged()
    assert conf.is_fifo()
    assert users.is_fifo()


def test_a_file_that_may_not_be_read(start_node, tmp_path):
    file = tmp_path / "node.conf"
    file.touch()
    file.chmod(0)
    if os.access(file, os.R_OK):
        pytest.skip("this user may read everything")
    node = start_node(str(file))
    assert node.exit_status() == 1
    assert node.logged() == f"Fatal error, can't open config file '{file}': Permission denied\n"
