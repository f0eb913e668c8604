"""Arguments, standard input, output and exit statuses."""

import signal
import subprocess

import pytest
from click.testing import CliRunner

from ctl.cli import cli
from programs import program
from shoal.testing import Cluster, Node, Tls
from waiting import TIMEOUT_S

pytestmark = pytest.mark.costly


@pytest.mark.parametrize("protocol", [2, 3])
def test_raw_output_is_that_of_redis_cli(shell, shoal_node, protocol):
    script = rb"""FLUSHALL
        MSET a "\x00\xff\n" b 'it\'s \n' c ""
        MGET a b c d
        KEYS nothing
        HSET h f v g w
        HGETALL h
        ZADD z 1 m 2.5 n inf o
        ZRANGE z 0 -1 WITHSCORES
        XADD s 1-1 f v
        XRANGE s - +"""
    command = [program("redis-cli"), f"-{protocol}", "-p", str(shoal_node.port)]
    ours = shell(shoal_node.url, *["--resp3"] * (protocol == 3), typed=script)
    assert ours.stdout_bytes == subprocess.check_output(command, input=script)


def test_arguments_with_dashes_and_bytes(shell, shoal_node):
    shell(shoal_node.url, "RPUSH", "l", "-1", "-inf", "\udcff", "--", "--json", "-n")
    assert shell(shoal_node.url, "LRANGE", "l", "-5", "-1").stdout_bytes == b"-1\n-inf\n\xff\n--json\n-n\n"
    assert shell(shoal_node.url, "LLEN", "l", "--no-raw").stdout == "(integer) 5\n"


@pytest.mark.parametrize("arguments", ["127.0.0.1:7000", "SELECT 1", "-x", "--json --raw", "GET k -p 7000"])
def test_mistaken_arguments(shell, shoal_node, arguments):
    assert "ERR" not in shell(shoal_node.url, *arguments.split(), status=2).output


def test_a_file_from_windows_with_a_long_line(shell, shoal_node):
    script = (
        b"\xef\xbb\xbf# it's a comment\r\nSET k " + b"\xe9" * 10**6 + b'\r\n\r\nSTRLEN "k"\r\nquit\r\nDEL k'
    )
    assert shell(shoal_node.url, typed=script).stdout == "OK\n1000000\n"


@pytest.mark.parametrize(
    ("script", "status", "printed", "complaint"),
    [
        (b"PING\nNONSENSE\nPING", 1, "PONG\nPONG\n", "line 2: ERR unknown command"),
        (b'PING\nSET k "v\nSET k v', 1, "PONG\n", "line 2: unbalanced quotes"),
        (b"SET k v\0w", 1, "", "NUL byte"),
        (b"SELECT 99\nSET k v", 1, "", "because SELECT failed"),
        (b"MULTI\nSET k v", 1, "OK\nQUEUED\n", "without EXEC"),
        (b"MULTI\nRENAME x y\nEXEC", 1, "OK\nQUEUED\nERR no such key\n", "line 3: ERR no such key"),
        (b"CLIENT REPLY OFF\nUNSUBSCRIBE a b\nPING", 1, "PONG\n", "does not send CLIENT REPLY"),
        (b"EVAL 'local t={} for i=1,990 do t={t} end return t' 0\nPING", 1, "PONG\n", "too deeply nested"),
        ("SET k v".encode("utf-16"), 2, "", "UTF-16"),
        (b"*2\r\n$4\r\nECHO\r\n$7\r\nSET k v\r\n", 2, "", "RESP"),
    ],
)
def test_errors_in_a_script(shell, shoal_node, script, status, printed, complaint):
    result = shell(shoal_node.url, typed=script, status=status)
    assert result.stdout == printed
    assert complaint in result.stderr
    assert shoal_node.call("DBSIZE") == 0


@pytest.mark.slow
def test_databases_on_both_ports(shell, shoal_cluster):
    node = shoal_cluster.nodes[0]
    url = f"redis://{node.host}:{node.port}/1"
    assert shell.replies(url, "SET a 1; RENAME a b; DBSIZE; SCAN 0") == ["OK", "OK", 1, ["0", ["b"]]]
    assert shell.replies(url, "DBSIZE", "--db", "0") == [0]
    assert shell.replies(shoal_cluster.proxy_url, "MULTI; INCR a; INCR b; EXEC; SELECT 1; KEYS *")[3:] == [
        [1, 1],
        "OK",
        ["b"],
    ]
    shell.replies(url, "ACL SETUSER app on >pw ~* +@all -info")
    assert shell.replies(url, "AUTH app pw; GET b; DBSIZE; SCAN 0") == ["OK", "1", 1, ["0", ["b"]]]
    shell.replies(url, "ACL DELUSER app")


def test_a_transaction_cannot_switch_to_a_part_of_a_database(shell, shoal_cluster):
    replies = shell.replies(shoal_cluster.url, "SELECT 1; MULTI; SELECT 0; FLUSHDB; EXEC", status=1)
    assert replies[-2:] == ["-ERR", "-EXECABORT"]


def test_a_label_query_sees_exactly_the_lines_before_it(shell, shoal_cluster):
    script = ";".join(f"TS.CREATE t{number} LABELS a b; TS.QUERYINDEX a=b" for number in range(20))
    assert [len(keys) for keys in shell.replies(shoal_cluster.url, script)[1::2]] == list(range(1, 21))


@pytest.mark.slow
def test_tls(shell, piped, certificates):
    tls = Tls(*(str(certificates / name) for name in ("ca.crt", "node.crt", "node.key")))
    options = ("--tls", "--cacert", tls.ca_cert, "--cert", tls.cert, "--key", tls.key)
    with Cluster(replicas=0, tls=tls, proxy=True) as cluster:
        address = f"{cluster.nodes[0].host}:{cluster.nodes[0].port}"
        subscriber = piped(address, *options, "SSUBSCRIBE", "a")
        assert subscriber.read()[0] == "ssubscribe"
        assert shell.replies(address, "MSET a 1 b 2 c 3; DBSIZE; SPUBLISH a hi", *options) == ["OK", 3, 1]
        assert subscriber.read() == ["smessage", "a", "hi"]
        assert shell.replies(address, "MULTI; INCR a; INCR b; EXEC", *options)[-1] == [2, 3]
        for incomplete in (options[:0], options[:1], options[:3]):
            assert "tls" in shell(address, *incomplete, "PING", status=3).stderr.lower()


def test_push_messages_are_not_taken_for_replies(shell, shoal_node):
    result = shell(shoal_node.url, "--resp3", typed="CLIENT TRACKING on\nGET k\nINCR k\nINCR k")
    assert result.stdout == "OK\n\n1\n2\n"
    assert '["invalidate", ["k"]]' in result.stderr


def test_logging_in_and_shutting_down(shell):
    with Node(config={"requirepass": "pw"}) as node:
        address = f"{node.host}:{node.port}"
        assert "--password" in shell(address, "PING", status=1).stderr
        assert "WRONGPASS" in shell(address, "--password", "no", "PING", status=3).stderr
        assert shell.replies(address, "AUTH pw; INCR n; SHUTDOWN NOSAVE") == ["OK", 1, "OK"]
    assert "connection refused" in shell(address, "PING", status=3).stderr


@pytest.mark.slow
def test_a_closed_pipe_and_ctrl_c_end_it_quietly(piped, shoal_node):
    closed, interrupted = piped(shoal_node.url), piped(shoal_node.url)
    closed.process.stdout.close()
    closed.send("PING")
    assert (closed.process.wait(TIMEOUT_S), closed.process.stderr.read()) == (1, b"")
    assert interrupted("PING") == ["PONG"]
    interrupted.process.send_signal(signal.SIGINT)
    assert interrupted.process.wait(TIMEOUT_S) == 130


def test_call_points_to_the_shell(shoal_cluster):
    result = CliRunner().invoke(cli, ["cluster", "call", "--addr", shoal_cluster.url, "GET", "k"])
    assert "`ctl shell`" in result.stderr


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "option"),
    [
        ("FT.SEARCH", "[SORTBY field [ASC|DESC]]"),
        ("FT.AGGREGATE", "GROUPBY"),
        ("FT.HYBRID", "COMBINE"),
        ("FT.CREATE", "DISTANCE_METRIC"),
        ("FT.ALTER", "SORTABLE"),
    ],
)
def test_help_lists_the_options_of_search(shell, shoal_node, command, option):
    assert option in shell(shoal_node.url, "HELP", command).stdout


@pytest.mark.slow
@pytest.mark.parametrize("script", [b"# note\rDEL k\r", b"DEL other\rGET k\r", b'DEL "other"\rGET "k"'])
def test_lines_that_end_in_a_carriage_return_are_refused(shell, shoal_node, script):
    shell(shoal_node.url, typed=b'SET k "a\rb"\r\n')
    assert "carriage return" in shell(shoal_node.url, typed=script, status=1).output
    assert shell(shoal_node.url, "GET", "k").stdout_bytes == b"a\rb\n"


def test_an_attribute_is_not_taken_for_a_reply(shell):
    with Node(config={"enable-debug-command": "yes"}) as node:
        replies = shell.replies(node.url, "DEBUG PROTOCOL attrib;ECHO |1", "--resp3")
    assert replies == ["Some real reply following the attribute", "|1"]
