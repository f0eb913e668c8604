"""A bug in serving a client costs that client its connection. The node, its data and other clients are not
affected, and the AOF and replicas stay equal to it. The module in bugs.py injects the bugs.

Only Python functions can be broken. To make compiled code fail, a test breaks a function that it calls.
"""

import os
import socket
import ssl
import subprocess
import sys
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

import hiredis
import pytest

from connections import raw_client
from shoal.testing import Cluster
from waiting import wait_until

pytestmark = pytest.mark.internal_errors

BUGS = Path(__file__).parents[1] / "bugs.py"
OPTIONS = ("--loadmodule", str(BUGS), "--enable-debug-command", "yes")
ERROR = "ERR Internal error; the server's log has the details"
SCRIPT = "redis.call('INCR', 'n') redis.call('RPUSH', 'l', 'a')"
SLOW_LOG = "node.observe.commandlog:CommandLog.hear_slow"
MODULE_FAILURE = "node.modules.loader:described"  # turns a module's exception into an error reply
DRAW = "node.commands.lolwut_art:draw"  # called by LOLWUT, and by the reader that BUG.SINK adds
UNKNOWN_COMMAND = "node.registry.registry:CommandTable.lookup"  # called to word the error
OUTPUT_LIMIT = "node.app.admission:Server.output_limit"  # called for a long push, and when a socket is full
LONG = "x" * 20_000  # a push that contains it is long
AT_MOST_THE_INCR = ([], [1])  # its reply may leave while the next request waits for the main thread

Start = Callable[..., Any]


def packed(*requests: str) -> bytes:
    return b"".join(hiredis.pack_command(tuple(request.split())) for request in requests)


def field(client: Any, name: str) -> str:
    return str(client.call("INFO").decode().partition(f"\n{name}:")[2].split()[0])


class Subject:
    """A node with an AOF. `victim` runs into the bug, and `other` must not notice."""

    def __init__(self, start: Start, *options: str) -> None:
        self._start = start
        self.node = start(*OPTIONS, *options)
        self.victim, self.other = self.node.connect(), self.node.connect()
        self.replica: Any = None
        assert self.victim.call("SET", "kept", "v") == b"OK"

    def add_replica(self) -> Any:
        node = self._start(*OPTIONS, "--replicaof", "127.0.0.1", str(self.node.port))
        self.replica = node.connect()
        wait_until(lambda: self.replica.call("GET", "kept") == b"v", "the replica is in sync")
        return node

    def break_once(self, function: str, after: int = 0) -> None:
        """The function returns None `after` times, then fails once, and then works again."""
        assert self.other.call("BUG.BREAK", function, after) == b"OK"

    def wait_until_blocked(self, count: int = 1) -> None:
        wait_until(lambda: field(self.other, "blocked_clients") == str(count), "the client is blocked")

    def check(self) -> None:
        """The node has survived one internal error, and all copies of its data agree."""
        other = self.other
        wait_until(lambda: field(other, "internal_errors") == "1", "the error is counted")
        assert "Traceback (most recent call last)" in self.node.logged()
        assert "RuntimeError: an injected bug" in self.node.logged()
        assert (other.call("GET", "kept"), other.call("INCR", "afterwards")) == (b"v", 1)
        digest = other.call("DEBUG", "DIGEST")
        if self.replica is not None:
            assert other.call("WAIT", 1, 0) == 1
            assert self.replica.call("DEBUG", "DIGEST") == digest
            assert field(other, "sync_full") == "1"
        assert other.call("DEBUG", "LOADAOF") == b"OK"
        assert other.call("DEBUG", "DIGEST") == digest
        assert (field(other, "internal_errors"), field(other, "unexpected_error_replies")) == ("1", "0")


@pytest.fixture
def subject(ready_node: Start) -> Subject:
    return Subject(ready_node)


# Commands


def test_a_handler_fails(subject: Subject) -> None:
    number = subject.victim.call("CLIENT", "ID")
    subject.break_once(DRAW)
    assert subject.victim.lines(packed("INCR n", "LOLWUT", "CLIENT ID")) == [1, ERROR]
    assert f"Internal error while serving client id={number} addr=127.0.0.1:" in subject.node.logged()
    assert "cmd=lolwut" in subject.node.logged()
    subject.check()
    subject.other.call("CONFIG", "RESETSTAT")
    assert field(subject.other, "internal_errors") == "0"


@pytest.mark.guarantee
@pytest.mark.parametrize(
    "requests",
    [
        packed("BUG.HALF a b c"),
        packed("MULTI", "INCR n", "BUG.HALF a b c", "RPUSH a new", "EXEC"),
        hiredis.pack_command(("EVAL", "redis.call('INCR', 'n') redis.call('BUG.HALF', 'a', 'b', 'c')", 0)),
        hiredis.pack_command(("EVAL", "while true do redis.pcall('BUG.HALF', 'a', 'b', 'c') end", 0)),
        b"MULTI\r\nINCR n\r\nBUG.HALF a b c\r\nEXEC\r\n",
    ],
    ids=["alone", "in a transaction", "in a script", "in a script that catches errors", "inline"],
)
def test_the_changes_of_a_half_done_command_are_propagated(subject: Subject, requests: bytes) -> None:
    subject.add_replica()
    for request in ("SET a 1", "SET b 1", "RPUSH c x y", "EXPIRE c 1000"):
        subject.other.call(*request.split())
    subject.break_once(MODULE_FAILURE)
    subject.victim.lines(requests)
    subject.check()
    assert subject.replica.call("EXISTS", "b") == 0
    assert subject.replica.call("PEXPIRETIME", "c") == subject.other.call("PEXPIRETIME", "c") > 0


@pytest.mark.slow
@pytest.mark.parametrize("threads", [False, True], ids=["main thread", "workers"])
@pytest.mark.parametrize(
    ("requests", "spared", "replies"),
    [
        (packed("INCR n", "RPUSH l a"), 0, [1]),
        (packed("MULTI", "INCR n", "RPUSH l a", "EXEC"), 1, [b"OK", b"QUEUED", b"QUEUED", [1, 1]]),
        (packed("MULTI", "INCR n", "RPUSH l a", "EXEC"), 3, [b"OK", b"QUEUED", b"QUEUED", [1, 1]]),
        (hiredis.pack_command(("EVAL", SCRIPT, 0)), 0, [None]),
        (b"INCR n\r\n", 0, [1]),
    ],
    ids=["pipeline", "in a transaction", "EXEC", "script", "inline"],
)
def test_a_write_is_propagated_although_the_slow_log_fails(
    ready_node: Start, threaded: list[str], requests: bytes, spared: int, replies: list[Any], threads: bool
) -> None:
    subject = Subject(ready_node, "--slowlog-log-slower-than", "0", *(threaded if threads else ()))
    subject.victim.call("SCRIPT", "LOAD", SCRIPT)
    subject.break_once(SLOW_LOG, after=1 + spared)  # BUG.BREAK is slow too
    assert subject.victim.lines(requests) == replies
    subject.check()
    assert subject.other.call("GET", "n") == b"1"


def test_a_transaction_never_starts_if_the_slow_log_fails_for_multi(ready_node: Start) -> None:
    subject = Subject(ready_node, "--slowlog-log-slower-than", "0")
    subject.break_once(SLOW_LOG, after=1)
    assert subject.victim.lines(packed("MULTI", "INCR n", "EXEC")) == [b"OK"]
    subject.check()
    assert subject.other.call("GET", "n") is None


@pytest.mark.parametrize(
    ("function", "preparation"),
    [
        (OUTPUT_LIMIT, ["MONITOR"]),
        (OUTPUT_LIMIT, ["CONFIG SET notify-keyspace-events KA", "PSUBSCRIBE __key*"]),
        (OUTPUT_LIMIT, ["CONFIG SET notify-keyspace-events EA", "SUBSCRIBE __keyevent@0__:incrby"]),
        (OUTPUT_LIMIT, ["HELLO 3", "CLIENT TRACKING ON", f"GET {LONG}"]),
        ("node.observe.commandlog:CommandLog.hear_large", ["CONFIG SET commandlog-request-larger-than 9999"]),
    ],
    ids=["monitor", "keyspace notification", "keyevent notification", "tracking", "large request"],
)
def test_a_write_completes_although_an_observer_fails(
    subject: Subject, function: str, preparation: list[str]
) -> None:
    observer, watching = subject.node.connect(), subject.node.connect()
    assert watching.call("WATCH", LONG) == b"OK"
    for request in preparation:
        observer.call(*request.split())
    subject.break_once(function)
    assert subject.victim.lines(packed(f"INCR {LONG}")) == [1]
    assert (watching.call("MULTI"), watching.call("EXEC")) == (b"OK", None)
    subject.check()


def test_all_keys_of_a_write_are_signalled_although_a_notification_fails(ready_node: Start) -> None:
    subject = Subject(ready_node, "--notify-keyspace-events", "KA")
    subscriber, watching, blocked = (subject.node.connect() for _ in range(3))
    subject.other.call("RPUSH", LONG, "job")
    subscriber.call("PSUBSCRIBE", "__key*")
    watching.call("WATCH", "q")
    blocked.send(packed("BLPOP q 0"))
    subject.wait_until_blocked()
    subject.break_once(OUTPUT_LIMIT)
    assert subject.victim.lines(packed(f"RENAME {LONG} q")) == [b"OK"]
    assert (watching.call("MULTI"), watching.call("EXEC")) == (b"OK", None)
    assert blocked.reply() == [b"q", b"job"]
    subject.check()


def test_all_tracking_clients_hear_of_a_change_although_the_broadcast_fails_for_one(subject: Subject) -> None:
    listeners = subject.victim, subject.node.connect()
    for each in listeners:
        each.call("HELLO", 3)
        assert each.call("CLIENT", "TRACKING", "ON", "BCAST") == b"OK"
    subject.break_once(OUTPUT_LIMIT)
    assert subject.other.call("INCR", LONG) == 1
    assert [each.reply() for each in listeners] == [[b"invalidate", [LONG.encode()]]] * 2
    subject.check()


def test_tracking_a_read_fails(ready_node: Start) -> None:
    subject = Subject(ready_node, "--tracking-table-max-keys", "1")
    assert subject.victim.call("CLIENT", "TRACKING", "ON") == b"OK"
    subject.break_once("node.dispatch.tracking:Tracking._shrink")
    assert subject.victim.lines(packed("INCR n", "MGET a b")) in AT_MOST_THE_INCR
    subject.check()


def test_an_exception_that_compiled_code_cannot_raise(ready_node: Start) -> None:
    subject = Subject(ready_node, "--notify-keyspace-events", "Km")
    subscriber = subject.node.connect()
    subscriber.call("PSUBSCRIBE", "__key*")
    subject.break_once(OUTPUT_LIMIT)
    assert subject.victim.lines(packed(f"GET {LONG}")) == [None]
    subject.check()


@pytest.mark.parametrize("threads", [False, True], ids=["main thread", "workers"])
@pytest.mark.parametrize(
    ("function", "request_"),
    [
        ("node.app.admission:Server.protocol_error", b"*x\r\n"),
        (UNKNOWN_COMMAND, b"NO-SUCH-COMMAND\r\n"),
        ("node.acl.service:Acl.refusal", packed("GET forbidden")),
    ],
    ids=["parsing", "lookup", "checks"],
)
def test_a_request_fails_before_its_handler(
    ready_node: Start, threaded: list[str], function: str, request_: bytes, threads: bool
) -> None:
    user = ("--user", "worker", "on", "nopass", "~n", "+@all")
    subject = Subject(ready_node, *user, *(threaded if threads else ()))
    assert subject.victim.call("AUTH", "worker", "any") == b"OK"
    subject.break_once(function)
    assert subject.victim.lines(packed("INCR n") + request_) in AT_MOST_THE_INCR
    subject.check()
    assert subject.other.call("GET", "n") == b"1"


def test_a_client_fails_while_a_slow_script_runs(ready_node: Start) -> None:
    subject = Subject(ready_node, "--busy-reply-threshold", "1")
    looping = subject.node.connect()
    subject.break_once(UNKNOWN_COMMAND)
    looping.send(hiredis.pack_command(("EVAL", "while true do end", 0)))
    subject.node.wait_for_log("Slow script detected")
    assert subject.victim.lines(packed("NO-SUCH-COMMAND")) == []
    assert subject.other.call("SCRIPT", "KILL") == b"OK"
    assert "killed" in str(looping.reply())
    subject.check()


# Blocked clients, and work done for them


def test_a_blocked_client_fails_and_the_next_one_is_served(ready_node: Start) -> None:
    subject = Subject(ready_node, "--user", "worker", "on", "nopass", "~q", "+@all")
    assert subject.victim.call("AUTH", "worker", "any") == b"OK"
    subject.victim.send(packed("BLPOP q 0"))
    subject.wait_until_blocked()
    second = subject.node.connect()
    second.send(packed("BLPOP q 0"))
    subject.wait_until_blocked(2)
    subject.other.call("ACL", "SETUSER", "worker", "resetkeys")
    subject.break_once("node.acl.service:Acl.refusal")
    assert subject.other.call("RPUSH", "q", "job") == 1
    assert (subject.victim.lines(b""), second.reply()) == ([ERROR], [b"q", b"job"])
    subject.check()


def test_a_blocked_client_fails_after_it_has_popped(subject: Subject) -> None:
    subject.add_replica()
    subject.other.call("CONFIG", "SET", "commandlog-reply-larger-than", len(LONG))
    subject.victim.send(packed("BLMOVE q taken LEFT LEFT 0") + b"PING\r\n")
    subject.wait_until_blocked()
    subject.break_once("node.observe.commandlog:CommandLog.hear_large")
    assert subject.other.call("RPUSH", "q", LONG, "second") == 2
    assert subject.victim.lines(b"") == [ERROR]
    subject.check()
    assert subject.replica.call("LRANGE", "taken", 0, -1) == [LONG.encode()]


def test_a_blocked_client_gets_its_reply_although_the_slow_log_fails(ready_node: Start) -> None:
    subject = Subject(ready_node, "--slowlog-log-slower-than", "0")
    subject.victim.send(packed("BLPOP q 0"))
    subject.wait_until_blocked()
    subject.break_once(SLOW_LOG, after=2)  # BUG.BREAK and RPUSH
    assert subject.other.call("RPUSH", "q", "job") == 1
    assert subject.victim.lines(b"") == [[b"q", b"job"]]
    subject.check()


def test_a_request_fails_when_its_client_is_resumed(subject: Subject) -> None:
    subject.victim.send(b"BLPOP q 0\r\nNO-SUCH-COMMAND\r\n")
    subject.wait_until_blocked()
    subject.break_once(UNKNOWN_COMMAND)
    assert subject.other.call("RPUSH", "q", "job") == 1
    assert subject.victim.is_closed()
    subject.check()


def test_a_time_out_fails(subject: Subject) -> None:
    assert subject.victim.lines(packed("BUG.WAIT TIME-OUT")) == [ERROR]
    subject.check()


@pytest.mark.parametrize(
    ("function", "request_"),
    [
        ("node.client.long_replies:_Building.run_slice", "COMMAND DOCS"),
        ("node.key_migration.service:KeyMigrator._attempts", "MIGRATE 127.0.0.1 {port} kept 1 1000"),
    ],
)
def test_work_in_the_background_fails(subject: Subject, function: str, request_: str) -> None:
    subject.break_once(function)
    assert subject.victim.lines(packed(request_.format(port=subject.node.port))) == [ERROR]
    assert subject.other.call("SET", "kept", "v") == b"OK"
    subject.check()


def test_loading_a_big_payload_fails(subject: Subject) -> None:
    subject.other.call("SADD", "big", *(os.urandom(1000) for _ in range(1000)))
    request = hiredis.pack_command(("RESTORE", "copy", 0, subject.other.call("DUMP", "big")))
    subject.break_once("node.key_migration.restore_jobs:RestoreJobs._outcome")
    assert subject.victim.lines(request) == [ERROR]
    subject.check()


def test_a_snapshot_for_a_replica_fails(subject: Subject) -> None:
    subject.break_once("node.replication.transfer:SnapshotTransfer._run")
    subject.victim.send(packed("SYNC"))
    assert subject.victim.is_closed()
    subject.check()


# Connecting, sending and closing


def test_sending_fails(subject: Subject) -> None:
    subject.victim.call("SUBSCRIBE", "news")
    subject.break_once(OUTPUT_LIMIT)
    while subject.other.call("PUBLISH", "news", "x" * 10_000):  # until the socket is full
        pass
    assert subject.victim.is_closed()
    subject.check()


def test_the_periodic_check_of_a_slow_reader_fails(subject: Subject) -> None:
    subject.other.call("SET", "long", LONG * 1000)
    subject.victim.send(packed("GET long"))
    wait_until(lambda: b" events=rw " in subject.other.call("CLIENT", "LIST"), "the socket is full")
    subject.break_once(OUTPUT_LIMIT)
    subject.check()
    assert subject.victim.is_closed()


def test_closing_after_the_last_reply_fails(ready_node: Start) -> None:
    subject = Subject(ready_node, "--loglevel", "verbose")
    subject.break_once("node.app.admission:Server.closed")
    assert subject.victim.lines(packed("QUIT")) == [b"OK"]
    subject.check()


def test_closing_a_subscriber_at_its_output_limit_fails(subject: Subject) -> None:
    assert subject.other.call("CONFIG", "SET", "client-output-buffer-limit", "pubsub 1000 0 0") == b"OK"
    subject.victim.call("SUBSCRIBE", "news")
    subject.break_once("node.app.admission:Server.output_limit_exceeded")
    assert subject.other.call("PUBLISH", "news", LONG) == 1
    assert subject.victim.is_closed()
    subject.check()


def test_delivering_a_message_from_another_node_fails(
    new_cluster: Callable[..., Cluster], free_port: Callable[[], int]
) -> None:
    config = {"loadmodule": BUGS}
    here, there = new_cluster(2, config, node_config=[{"cluster-port": free_port()} for _ in range(2)]).nodes
    subscriber, other, publisher = map(raw_client, (here, here, there))
    subscriber.call("SUBSCRIBE", "news")
    assert other.call("BUG.BREAK", OUTPUT_LIMIT, 0) == b"OK"
    for message in (LONG, "next"):
        assert publisher.call("PUBLISH", "news", message) == 0
        assert subscriber.reply() == [b"message", b"news", message.encode()]
    assert field(other, "internal_errors") == "1"


def test_a_service_fails_to_forget_a_client(subject: Subject) -> None:
    subject.victim.call("MONITOR")
    subject.break_once("node.dispatch.tracking:Tracking.disable")
    subject.victim.close()
    subject.check()
    assert field(subject.other, "connected_clients") == "1"


def test_a_wait_fails_to_end_when_its_client_is_killed(subject: Subject) -> None:
    number = subject.victim.call("CLIENT", "ID")
    subject.victim.send(packed("BUG.WAIT CANCEL"))
    subject.wait_until_blocked()
    assert subject.other.call("CLIENT", "KILL", "ID", number) == 1
    assert subject.victim.is_closed()
    subject.check()


@pytest.mark.parametrize(
    "function", ["tls.contexts:Tls.for_client", "tls.socket:TlsSocket.handshake", "tls.contexts:Tls.names_of"]
)
def test_accepting_a_client_fails(
    ready_node: Start,
    tls_arguments: list[str],
    certificates: Path,
    free_port: Callable[[], int],
    function: str,
) -> None:
    port = free_port()
    subject = Subject(ready_node, *tls_arguments, "--tls-port", str(port), "--tls-auth-clients", "no")
    context = ssl.create_default_context(cafile=certificates / "ca.crt")

    def ping() -> bytes:
        try:
            with (
                socket.create_connection(("127.0.0.1", port), 60) as plain,
                context.wrap_socket(plain, server_hostname="127.0.0.1") as secured,
            ):
                secured.sendall(b"PING\r\n")
                return secured.recv(100)
        except ConnectionError, ssl.SSLError:
            return b""

    subject.break_once(f"node.{function}")
    assert (ping(), ping()) == (b"", b"+PONG\r\n")
    subject.check()


def test_a_request_for_metrics_fails_and_the_next_one_shows_it(
    ready_node: Start, free_port: Callable[[], int]
) -> None:
    port = free_port()
    subject = Subject(ready_node, "--metrics-port", str(port))
    url, opener = (
        f"http://127.0.0.1:{port}/metrics",
        urllib.request.build_opener(urllib.request.ProxyHandler({})),
    )
    subject.break_once("node.observe.http_ports:_reply")
    with pytest.raises(ConnectionError):
        opener.open(url, timeout=60)
    with opener.open(url, timeout=60) as page:
        assert b"\nredis_internal_errors_total 1\n" in page.read()
    subject.check()


# Where the data may be inconsistent


@pytest.mark.guarantee
@pytest.mark.parametrize(
    ("function", "requests", "logged"),
    [
        (DRAW, packed("BUG.SINK", "INCR n"), "while propagating"),
        (DRAW, b"BUG.SINK\r\nINCR n\r\n", "while propagating"),
        ("node.app.admission:Server._close_idle", b"", "outside any client's request"),
        ("node.dataset.database:Database.clear", packed("FLUSHALL"), "in FLUSHALL"),
        ("node.persistence.aof.replay:load_directory_now", packed("DEBUG LOADAOF"), "in DEBUG"),
    ],
    ids=["propagation", "inline propagation", "cron", "keyless write", "reload"],
)
def test_the_node_stops_without_acknowledging_or_saving(
    subject: Subject, function: str, requests: bytes, logged: str
) -> None:
    subject.break_once(function)
    assert subject.victim.lines(requests) == []
    assert subject.node.exit_status() == 1
    assert f"Internal error {logged}" in subject.node.logged()
    assert "RuntimeError: an injected bug" in subject.node.logged()
    assert not (subject.node.directory / "dump.rdb").exists()


def test_the_node_stops_when_a_half_done_command_cannot_be_propagated(subject: Subject) -> None:
    subject.break_once(MODULE_FAILURE)
    subject.break_once("node.app.containment:_recreating")
    assert subject.victim.lines(packed("BUG.HALF kept b c")) == []
    assert subject.node.exit_status() == 1
    assert "Internal error while propagating" in subject.node.logged()


def test_a_replica_stops_when_a_command_of_its_primary_fails(subject: Subject) -> None:
    replica = subject.add_replica()
    assert subject.replica.call("BUG.BREAK", "node.commands.server:_flush", 0) == b"OK"
    assert subject.other.call("FLUSHALL") == b"OK"
    assert replica.exit_status() == 1
    assert "Internal error while applying the primary's stream" in replica.logged()


# The test suite


@pytest.mark.slow
def test_other_tests_fail_on_an_internal_error(tmp_path: Path) -> None:
    """Runs one of the tests above without the mark that exempts it."""
    (tmp_path / "unmarking.py").write_text("def pytest_itemcollected(item): item.parent.own_markers.clear()")
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    # It takes its ports from this worker's range.
    environment |= {name: os.environ[name] for name in os.environ if name.startswith("PYTEST_XDIST_WORKER")}
    run = subprocess.run(
        [sys.executable, "-m", "pytest", "-p", "unmarking", f"{__file__}::test_a_time_out_fails"],
        env={**environment, "PYTHONPATH": str(tmp_path)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert run.returncode == 1, run.stdout
    assert "A node had an internal error" in run.stdout
    assert "RuntimeError: an injected bug" in run.stdout
