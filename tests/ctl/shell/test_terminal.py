"""The prompt, on a pseudo-terminal."""

import os

import pytest

from waiting import wait_until

pytestmark = pytest.mark.costly

CTRL_C, CTRL_D, UP = "\x03", "\x04", "\x1b[A"


def test_editing_and_replies(terminal, shoal_cluster):
    shell = terminal(shoal_cluster.url)
    shell.type("SET k ")
    shell.expect("[NX|XX")
    shell.type("v KEEP\t")
    shell.expect("TTL")
    assert "\nOK\n" in shell.enter("")
    assert "ZADD key [NX|XX]" in shell.enter("help zadd")
    shell.enter("""JSON.SET doc $ '{"name":"Zoë"}'""")
    assert '{\n  "name": "Zoë"\n}' in shell.enter("JSON.GET doc")
    assert '\n"\\x1b]0;title\\a"\n' in shell.enter(r'ECHO "\x1b]0;title\x07"')
    assert "[1]>" in shell.enter("SELECT 1")
    assert "[1](TX)>" in shell.enter("MULTI")
    shell.enter("SET half 1")
    assert "unbalanced quotes" in shell.enter('SET other "half')
    assert "EXECABORT" in shell.enter("EXEC")
    pasted = shell.enter("\x1b[200~INCR n\rINCR n\rNONSENSE\rINCR n\x1b[201~")
    assert "(integer) 2" in pasted
    assert "remaining lines did not run" in pasted
    assert "1) (nil)\n2) 2" in shell.enter("MGET half n")
    shell.type(CTRL_D)
    assert shell.status() == 0


@pytest.mark.slow
def test_ctrl_c_returns_to_the_prompt(terminal, shoal_node):
    shell = terminal(shoal_node.url, "--db", "2")
    shell.enter("SET k kept")
    shell.type(f"DEL k{CTRL_C}")
    shell.ready()
    for command, field in (("BLPOP q 0", b"blocked_clients"), ("SUBSCRIBE news", b"pubsub_channels")):
        shell.type(f"{command}\r")
        wait_until(lambda field=field: b"\n%b:1" % field in shoal_node.call("INFO"))
        if shoal_node.call("PUBLISH", "news", "extra"):
            shell.expect("3) extra")
        shell.type(CTRL_C)
        assert ("may have run" in shell.ready()) == command.startswith("BLPOP")
        wait_until(lambda field=field: b"\n%b:0" % field in shoal_node.call("INFO"))
        assert "\nkept\n" in shell.enter("GET k")


@pytest.mark.slow
def test_flushes_need_a_confirmation(terminal, shoal_node):
    shoal_node.call("SET", "k", "v")
    once = terminal(shoal_node.url, "FLUSHALL")
    once.type("n\r")
    assert once.status() == 1
    shell = terminal(shoal_node.url)
    assert "all keys of database 0" in shell.enter("flushdb async")
    assert "nothing was done" in shell.enter("")
    assert shoal_node.call("DBSIZE") == 1
    assert "every database" in shell.enter('"FLUSHALL"')
    shell.enter("y")
    assert shoal_node.call("DBSIZE") == 0


@pytest.mark.slow
def test_the_history_is_private_and_has_no_secrets(terminal, shoal_node, tmp_path):
    path = tmp_path / "shoal/shell-history"
    path.parent.mkdir()
    path.write_text("PING\n" * 1500)
    shell = terminal(shoal_node.url)
    for line in (
        "INCR n",
        "AUTH hunter2",
        'AUTH "hunter2',
        "AUHT hunter2",
        "hunter2",
        "ACL SETUSR u >hunter2",
    ):
        shell.enter(line)
    assert path.read_text() == "PING\n" * 1000 + "INCR n\n"
    assert path.stat().st_mode & 0o777 == 0o600
    later = terminal(shoal_node.url)
    later.type(UP)
    later.expect("INCR n")
    assert "(integer) 2" in later.enter("")


@pytest.mark.slow
def test_an_unusable_history_is_only_a_warning(terminal, shoal_node, tmp_path):
    shell = terminal(shoal_node.url, SHOAL_HISTORY=str(tmp_path))
    shell.expect("cannot keep the history")
    assert "PONG" in shell.enter("PING")


@pytest.mark.slow
def test_a_history_that_links_to_a_special_file_is_not_opened(terminal, shoal_node, tmp_path):
    os.mkfifo(fifo := tmp_path / "fifo")
    fifo.chmod(0o666)
    (tmp_path / "shoal").mkdir()
    (tmp_path / "shoal" / "shell-history").symlink_to(fifo)
    assert "cannot keep the history" not in terminal(shoal_node.url).ready()
    assert fifo.stat().st_mode & 0o777 == 0o666
