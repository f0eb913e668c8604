"""A node as a process: what it logs, how it starts and how it ends."""

import os
import re
import resource
import signal
import subprocess
import sys

import psutil
import pytest

from connections import fill_reserve
from node.base.platform import IS_LINUX
from node.base.version import REDIS_VERSION
from programs import program
from seeded import slow_after
from waiting import wait_until

_DEADLINE_S = 60.0


def _alive(pid: int) -> bool:
    try:
        return psutil.Process(pid).status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False


class TestCommand:
    """The command itself, from its start to its end; other tests here fork their nodes."""

    @pytest.fixture
    def fork_node(self):
        """None."""

    def test_lines_that_other_scripts_wait_for(self, ready_node):
        node = ready_node()
        log = node.logged()
        pid = node.process.pid
        expected = [
            "oO0OoO0OoO0Oo Shoal is starting oO0OoO0OoO0Oo",
            rf"Redis version={re.escape(REDIS_VERSION)}, bits=64, pid={pid}, just started",
            "Configuration loaded",
            rf"Running mode=standalone, port={node.port}\.",
            "Server initialized",
            "Ready to accept connections tcp",
        ]
        stamp = rf"{pid}:M \d\d \w\w\w \d{{4}} \d\d:\d\d:\d\d\.\d{{3}} [.*#-] "
        lines = log.splitlines()
        assert all(re.match(stamp, line) for line in lines), log
        assert re.search(".*".join(expected), log, re.DOTALL), log

    def test_daemonize(self, start_node):
        node = start_node("--daemonize", "yes", "--pidfile", "node.pid", "--logfile", "node.log")
        assert node.exit_status() == 0
        log = node.directory / "node.log"
        wait_until(lambda: log.exists() and "Ready to accept" in log.read_text())
        pid = int((node.directory / "node.pid").read_text())
        try:
            assert pid != node.process.pid
            assert os.getsid(pid) != os.getsid(0)
            node.connect().send(b"SHUTDOWN NOSAVE\r\n")
            wait_until(lambda: not _alive(pid))
        finally:
            if _alive(pid):
                os.kill(pid, signal.SIGKILL)

    @pytest.mark.slow
    def test_too_few_open_files(self, start_node):
        node = start_node(limit=20)
        assert node.exit_status() == 1
        assert "is not enough for the server to start" in node.logged()

    @pytest.mark.slow
    def test_too_few_open_files_for_the_workers(self, start_node):
        node = start_node("--worker-threads", "64", limit=100)
        assert node.exit_status() == 1
        assert "Can't create 64 worker threads: Too many open files" in node.logged()

    @pytest.mark.parametrize(("threads", "reserved"), [(1, 32), (10, 52 if IS_LINUX else 72)])
    def test_maxclients_is_lowered_to_what_the_limit_allows(self, ready_node, threads, reserved):
        node = ready_node("--worker-threads", str(threads), limit=100)
        if "Increased maximum number of open files" in node.logged():
            pytest.skip("this user may raise the hard limit")
        assert (
            f"maxclients of 10000 requiring at least {10128 + reserved} max file descriptors."
            in node.logged()
        )
        assert f"maxclients has been reduced to {88 - reserved}" in node.logged()
        assert node.connect().call("CONFIG", "GET", "maxclients") == [b"maxclients", b"%d" % (88 - reserved)]

    @pytest.mark.slow
    def test_a_full_node_stays_within_its_open_files(self, ready_node):
        node = ready_node("--maxclients", "56", limit=100)
        clients = [node.connect() for _ in range(56)]
        assert clients[-1].call("PING") == b"PONG"
        reserve = fill_reserve(node.port)
        assert len(reserve) >= 6
        for silent in [node.connect() for _ in range(100)]:
            assert str(silent.reply()) == "ERR max number of clients reached"
        assert "Too many open files" not in node.logged()

    @pytest.mark.parametrize("number", slow_after(1, [signal.SIGTERM, signal.SIGINT]))
    def test_a_signal_ends_it_in_good_order(self, ready_node, number):
        node = ready_node()
        client = node.connect()
        client.call("SET", "k", "v")
        node.process.send_signal(number)
        assert node.exit_status() == 0
        assert client.is_closed()
        tail = node.logged().split("Ready to accept connections tcp")[1]
        wanted = [
            f"Received {number.name} scheduling shutdown...",
            "User requested shutdown...",
            "Shoal is now ready to exit, bye bye...",
        ]
        assert re.search(".*".join(map(re.escape, wanted)), tail, re.DOTALL), tail


class TestStart:
    def test_an_empty_node_is_small(self, ready_node):
        """Measured: 52 MiB, and 57 where psutil is needed. A fork has the code of clusters and sentinels."""
        info = ready_node().connect().call("INFO", "memory").decode()
        assert int(info.partition("used_memory_rss:")[2].split()[0]) < (55 if IS_LINUX else 59) << 20

    def test_the_banner_names_the_pid(self, ready_node):
        node = ready_node("--always-show-logo", "yes", "--cluster-enabled", "yes")
        assert f"PID: {node.process.pid}\n" in node.logged()
        assert "Running in cluster mode" in node.logged()
        assert f"Port: {node.port}\n" in node.logged()

    def test_logfile_and_loglevel(self, start_node):
        node = start_node("--logfile", "node.log", "--loglevel", "warning")
        client = node.connect_when_up()
        wait_until(lambda: client.call("PING") == b"PONG", "the node has left the loading state")
        assert node.logged() == ""
        node.process.terminate()
        assert node.exit_status() == 0
        assert "bye bye" in (node.directory / "node.log").read_text()

    def test_a_pidfile_that_is_a_device_is_not_removed(self, ready_node, tmp_path):
        screen, terminal = os.openpty()
        with open(screen, "rb", buffering=0) as shown, open(terminal, "wb"):
            link = tmp_path / "terminal"
            link.symlink_to(os.ttyname(terminal))
            node = ready_node("--pidfile", str(link))
            assert shown.readline().strip() == b"%d" % node.process.pid
            node.process.terminate()
            assert node.exit_status() == 0
        assert link.is_symlink()

    def test_pidfile(self, ready_node):
        node = ready_node("--pidfile", "node.pid")
        file = node.directory / "node.pid"
        assert file.read_text() == f"{node.process.pid}\n"
        node.process.terminate()
        assert node.exit_status() == 0
        assert not file.exists()
        assert "Removing the pid file." in node.logged()

    def test_an_unwritable_pidfile_is_only_logged(self, ready_node):
        node = ready_node("--pidfile", "/nonexistent/node.pid")
        assert "Failed to write PID file: No such file or directory" in node.logged()
        node.process.terminate()
        assert node.exit_status() == 0

    def test_directives_that_are_not_served_yet_are_named(self, ready_node):
        node = ready_node("--tls-ciphersuites", "TLS_AES_256_GCM_SHA384")
        reported = re.findall(r"Directive (\S+) is accepted but not supported yet: (.*)", node.logged())
        assert reported == [("tls-ciphersuites", "Python's ssl module leaves it to OpenSSL")]

    def test_a_unix_socket(self, ready_node, tmp_path):
        path = tmp_path / "node.sock"
        node = ready_node("--unixsocket", str(path), "--unixsocketperm", "700", "--port", "0")
        assert "Ready to accept connections unix" in node.logged()
        assert path.stat().st_mode & 0o777 == 0o700
        client = node.connect(str(path))
        line = client.call("CLIENT", "INFO").decode()
        assert f"addr={path}:0 laddr={path}:0" in line
        assert " flags=U " in line
        node.process.terminate()
        assert node.exit_status() == 0
        assert not path.exists()
        assert "Removing the unix socket file." in node.logged()


class TestOpenFiles:
    def test_maxclients(self, ready_node):
        node = ready_node("--maxclients", "2")
        first, second = node.connect(), node.connect()
        for client in (first, second):
            client.call("CLIENT", "ID")
        refused = node.connect()
        assert str(refused.reply()) == "ERR max number of clients reached"
        assert refused.is_closed()
        second.close()
        wait_until(lambda: first.call("CLIENT", "LIST").count(b"\n") == 1, "the second is gone")
        assert node.connect().call("CLIENT", "ID") > 2
        assert b"rejected_connections:1" in first.call("INFO", "stats")

    @pytest.mark.parametrize("threads", ["1", "3"])
    def test_only_a_login_keeps_a_place_in_the_reserve(self, ready_node, threads):
        node = ready_node("--maxclients", "1", "--requirepass", "pw", "--worker-threads", threads)

        def claim(request):
            client = node.connect()
            client.send(b"\r\n%b\r\n" % request)
            return client, client.reply()

        assert node.connect().call("AUTH", "pw") == b"OK"
        assert str(node.connect().call("AUTH", "pw")) == "ERR max number of clients reached"
        strangers = [claim(b"PING") for _ in range(70)]
        assert all(str(reply).startswith("NOAUTH") for _, reply in strangers)
        operators = [claim(b"AUTH pw") for _ in range(64)]
        assert all(client.is_closed() for client, _ in strangers)
        assert str(claim(b"AUTH pw")[1]) == "ERR max number of clients reached"
        assert all(client.call("PING") == b"PONG" for client, _ in operators)


class TestEnd:
    @pytest.mark.parametrize("args", [b"SHUTDOWN", b"SHUTDOWN NOSAVE NOW", b"shutdown force"])
    def test_shutdown(self, ready_node, args):
        node = ready_node()
        client = node.connect()
        client.send(args + b"\r\n")
        assert client.is_closed()
        assert node.exit_status() == 0
        assert "User requested shutdown..." in node.logged()

    def test_a_shutdown_that_cannot_save_leaves_the_node_serving(self, ready_node, tmp_path):
        node = ready_node("--dir", str(tmp_path), "--dbfilename", "taken")
        client = node.connect()
        (tmp_path / "taken").mkdir()
        assert str(client.call("SHUTDOWN", "SAVE")) == "ERR Errors trying to SHUTDOWN. Check logs."
        assert client.call("SET", "k", "v") in (b"OK", True)
        assert "Errors trying to shut down the server." in node.logged()

    def test_replies_of_the_last_turn_still_arrive(self, ready_node):
        node = ready_node()
        client = node.connect()
        assert client.lines(b"SET k v\r\nGET k\r\nSHUTDOWN\r\nGET k\r\n") == [b"OK", b"v"]
        assert node.exit_status() == 0

    def test_a_closed_terminal_does_not_end_it(self, ready_node):
        node = ready_node()
        client = node.connect()
        client.call("SET", "k", "v")
        node.process.send_signal(signal.SIGHUP)
        assert client.call("GET", "k") == b"v"
        node.process.terminate()
        assert node.exit_status() == 0
        assert "SIGHUP" not in node.logged()

    def test_a_second_sigint_forces_it_even_out_of_a_busy_loop(self, ready_node):
        node = ready_node("--enable-debug-command", "yes")
        announce = b"EVAL \"redis.log(redis.LOG_WARNING, 'sleeping')\" 0"
        node.connect().send(b"MULTI\r\n%b\r\nDEBUG SLEEP 1000\r\nEXEC\r\n" % announce)
        node.wait_for_log("sleeping")
        node.process.send_signal(signal.SIGINT)
        node.wait_for_log("Received SIGINT")
        node.process.send_signal(signal.SIGINT)
        assert node.exit_status() == 1
        assert "You insist... exiting now." in node.logged()

    @pytest.mark.cache_mode
    def test_without_memory_it_says_so_saves_and_exits(self, start_node, ready_node):
        node = ready_node("--save", "3600 1")
        client = node.connect()
        with open(f"/proc/{node.process.pid}/statm") as statm:
            size_bytes = int(statm.read().split()[0]) * resource.getpagesize()
        resource.prlimit(node.process.pid, resource.RLIMIT_AS, (size_bytes + (64 << 20),) * 2)
        written = 0
        try:
            while client.call("SET", f"k{written}", "v" * 30_000) == b"OK":  # over 64 KB could be refused
                written += 1
        except OSError, EOFError:
            pass
        assert written > 100
        assert node.exit_status() == 1
        log = node.logged()
        assert "Out of memory: the system refused an allocation" in log
        assert "Traceback" not in log
        again = start_node("--dir", str(node.directory)).connect_when_up()
        wait_until(lambda: b"\nloading:0" in again.call("INFO", "persistence"), "the file is loaded")
        assert again.call("DBSIZE") in (written, written + 1)


# A network of its own in which the node has an address that is not the loopback interface's.
_OTHER_MACHINE = """
ip link set lo up
ip address add 192.0.2.1/32 dev lo
"$0" -m node --bind 127.0.0.1 192.0.2.1 --save "" >log &
until redis-cli PING 2>&1 | grep -q PONG; do sleep 0.05; done
redis-cli -h 192.0.2.1 PING 2>&1 || true
redis-cli CONFIG SET protected-mode no
redis-cli -h 192.0.2.1 PING
"""


@pytest.mark.guarantee
def test_protected_mode_refuses_other_machines(private_network, tmp_path):
    reported = subprocess.run(
        [*private_network, program("bash"), "-euo", "pipefail", "-c", _OTHER_MACHINE, sys.executable],
        cwd=tmp_path, capture_output=True, text=True, timeout=_DEADLINE_S, check=True,
    )  # fmt: skip
    refused, _, allowed, answered = reported.stdout.splitlines()
    assert "DENIED Shoal is running in protected mode" in refused
    assert "outside its container, start the node with --requirepass" in refused
    assert (allowed, answered) == ("OK", "PONG")
