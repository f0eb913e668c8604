"""An import destroys no copy and keeps TTLs right, under faults of the source, the clocks and ctl itself."""

import signal
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any

import pytest
import trio

from ctl.backup.execute.restore import trial
from ctl.backup.execute.restore.load import KeyLoader
from ctl.changes.execute.journal.lock import KEY as LOCK_KEY
from ctl.core.execute.connect.fleet import Fleet
from ctl.importing.execute.live import SyncSession
from ctl.importing.execute.target import LiveLoader
from ctl.importing.execute.verifier import SyncVerifier
from ctl.verify.execute.comparison import Comparison
from live_imports import SYNC_AT_ONCE, Import, Side, compare_sides, started
from programs import program
from seeded import slow_after
from shoal import testing
from waiting import wait_until
from wire import packed

pytestmark = pytest.mark.costly

HOUR_MS = 3_600_000
KEEPING = ("--replace", "--leftovers", "keep")
HOSTED = ("--scan", "--source-user", "hosted", "--source-password", "secret")
"""As on ElastiCache, this user has no replication, CONFIG or DEBUG."""


@pytest.fixture(scope="module")
def sides() -> Iterator[tuple[Side, Side]]:
    config = {**SYNC_AT_ONCE, "cluster-databases": 4, "cluster-node-timeout": 15_000}
    cluster = testing.Cluster(shards=2, replicas=0, config=config)
    with started(testing.Node(config=SYNC_AT_ONCE)) as source, started(cluster) as target:
        run(source, "ACL SETUSER hosted on >secret ~* &* +@all -psync -sync -replconf -config -debug")
        yield source, target


@pytest.fixture
def source(sides: tuple[Side, Side]) -> Side:
    sides[0].clear()
    run(sides[0], "DEBUG CLOCK-OFFSET 0", "CONFIG SET notify-keyspace-events EA")
    run(sides[0], "ACL DELUSER reader rotated hired")
    return sides[0]


@pytest.fixture(autouse=True)
def target(sides: tuple[Side, Side], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Side:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    sides[1].clear()
    run(sides[1], "DEBUG CLOCK-OFFSET 0")
    return sides[1]


def run(side: Side, *lines: str) -> None:
    for node in side.nodes:
        node.ask([line.split() for line in lines])


def imported(source: Side, target: Side, *options: str, status: int = 0) -> Any:
    with Import(source.address, target, *options) as running:
        return running.result(status)


def keys_of(side: Side) -> set[bytes]:
    return {key for _, key in side.data()} - {b"mark", LOCK_KEY}


@contextmanager
def stalled(running: Import) -> Iterator[None]:
    running.process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        running.process.send_signal(signal.SIGCONT)


# --- a source that loses its data


@pytest.mark.guarantee
@pytest.mark.parametrize("way", [(), HOSTED], ids=["replica", "scan"])
@pytest.mark.parametrize("flush", slow_after(1, ["FLUSHALL", "FLUSHDB"]))
def test_a_flush_deletes_nothing(flush: str, way: tuple[str], source: Side, target: Side) -> None:
    run(source, "MSET a 1 count 1000")
    with Import(source.address, target, "--live", *way) as running:
        running.catch_up(source)
        run(source, flush, "INCR count")
        assert "only copy" in running.result(1)["error"]
    assert (keys_of(target), target.call("GET", "count")) == ({b"a", b"count"}, b"1000")
    assert (
        "only copy" in imported(source, target, "--live", "--replace", "--dry-run", *way, status=1)["error"]
    )
    assert "keeps 2 keys" in str(imported(source, target, "--cutover", *KEEPING)["notes"])
    assert keys_of(target) == {b"a", b"count"}


@pytest.mark.guarantee
@pytest.mark.parametrize("shards", [0, 2], ids=["single", "cluster"])
def test_a_restart_without_data_deletes_nothing(shards: int, target: Side) -> None:
    """In the cluster, `a` and `b` are on different shards."""
    config = {**SYNC_AT_ONCE, "save": ""}
    setup = (
        testing.Cluster(shards=shards, replicas=0, config=config) if shards else testing.Node(config=config)
    )
    with started(setup) as source, Import(source.address, target, "--live") as running:
        for key in ("a", "b"):
            source.call("SET", key, 1)
        running.catch_up(source, (b"{a}mark", b"{b}mark"))
        server = source.owner("a").server
        with stalled(running):
            server.kill()
            server.restart()
            setup.settle()
            server.call("SET", "{a}new", 1)
        assert "only copy" in running.result(1)["error"]
        assert imported(source, target, "--cutover", *KEEPING)["verified"]
    assert keys_of(target) >= {b"a", b"b", b"{a}new"}


@pytest.mark.slow
def test_old_keys_stay_until_the_new_ones_have_arrived(
    source: Side, target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    run(source, "MSET kept 1 gone 1", "TS.CREATE {t}a", "TS.CREATE {t}b")
    run(source, "TS.CREATERULE {t}a {t}b AGGREGATION sum 10")
    with Import(source.address, target, "--live") as killed:
        killed.catch_up(source)
    run(source, "DEL gone", "INCR kept")
    add, seen = LiveLoader.add, []

    async def watched(*args: Any) -> None:
        seen.append([target.call("GET", key) for key in ("kept", "gone")])
        await add(*args)

    monkeypatch.setattr(LiveLoader, "add", watched)
    ctl("import", source.address, "--addr", target.address, "--cutover", "--replace", "--yes")
    assert seen[0] == [b"1", b"1"]
    compare_sides(source, target)


# --- partial resyncs


@pytest.mark.slow
def test_a_stall_needs_no_new_copy(source: Side, target: Side) -> None:
    """It outlasts the lease of ctl's lock, and the cluster closes ctl's idle connections meanwhile."""
    run(source, "SELECT 1", "INCR count", "SELECT 0")
    with Import(source.address, target, "--live") as running, idle_timeout(target):
        running.catch_up(source)
        with stalled(running):
            run(source, "SELECT 1", "INCR count", "SELECT 0")
            wait_until(
                lambda: [1] not in [each.ask_unchecked([["EXISTS", LOCK_KEY]]) for each in target.nodes]
            )
        running.catch_up(source)
        assert running.stop()["resyncs"] == 0
    compare_sides(source, target)


@contextmanager
def idle_timeout(side: Side) -> Iterator[None]:
    run(side, "CONFIG SET timeout 2")
    try:
        yield
    finally:
        for node in side.nodes:
            node.server.call("CONFIG", "SET", "timeout", 0)


@pytest.mark.slow
@pytest.mark.parametrize("server", [None, "valkey-9/valkey-server"])
def test_a_planned_failover_of_a_server_needs_no_new_copy(server: str | None, target: Side) -> None:
    one, two = (testing.Node(config=SYNC_AT_ONCE, server=server and program(server)) for _ in range(2))
    with started(one) as old, started(two) as new, ExitStack() as stack:
        run(new, f"REPLICAOF 127.0.0.1 {one.port}")
        wait_until(lambda: "state=online" in old.nodes[0].info("replication").get("slave0", ""))
        running = stack.enter_context(Import(old.address, target, "--live"))
        running.catch_up(old)
        run(old, "INCR count", f"FAILOVER TO 127.0.0.1 {two.port}")
        wait_until(new.primaries)
        run(new, "INCR count", "COPY count stale")
        running.catch_up(new)
        assert running.stop()["resyncs"] == 0
        compare_sides(new, target)


def test_a_planned_failover_in_a_cluster_needs_no_new_copy(target: Side) -> None:
    setup = testing.Cluster(shards=1, replicas=1, config={**SYNC_AT_ONCE, "cluster-node-timeout": 15_000})
    with started(setup) as source, Import(source.address, target, "--live") as running:
        for _ in range(2):
            running.catch_up(source)
            before = running.output.count(" over")
            setup.failover(setup.replicas_of("count")[0])
            source.call("INCR", "count")
            source.call("COPY", "count", "{count}stale", "REPLACE")
            wait_until(lambda before=before: running.output.count(" over") > before)
        running.catch_up(source)
        assert running.stop()["resyncs"] == 0
        compare_sides(source, target)


def test_a_clean_restart_needs_no_new_copy(target: Side) -> None:
    """The source is a cache: its snapshot has the replication ID, which an AOF lacks."""
    setup = testing.Node(config={**SYNC_AT_ONCE, "save": "3600 1"})
    with started(setup) as source, Import(source.address, target, "--live") as running:
        running.catch_up(source)
        setup.restart()
        setup.call("SET", "later", 1)
        wait_until(lambda: target.call("GET", "later") or not running.is_running)
        assert running.stop()["resyncs"] == 0


def test_a_cutover_outlasts_idle_connections(
    source: Side, target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Before each load, the cluster closes ctl's connections as `timeout` does during a slow snapshot."""
    load = SyncSession._load

    async def late(*args: Any) -> None:
        run(target, "CLIENT KILL TYPE normal")
        await load(*args)

    monkeypatch.setattr(SyncSession, "_load", late)
    run(source, "SET a 1")
    said = ctl("import", source.address, "--addr", target.address, "--cutover", "--yes")
    assert "starts over" not in said


# --- clocks


def assert_half_hour(side: Side, *keys: str) -> None:
    for key in keys:
        assert 1700 < side.call("TTL", key) <= 1801, key
    assert 1700 < side.call("HTTL", "hash", "FIELDS", 1, "f")[0] <= 1801


@pytest.mark.slow
@pytest.mark.parametrize("way", [(), ("--scan",), ("--cutover",), ("--scan", "--cutover")], ids=str)
@pytest.mark.parametrize("is_behind", [True, False], ids=["behind", "ahead"])
def test_keys_keep_their_remaining_time(
    is_behind: bool, way: tuple[str], source: Side, target: Side, ctl: Any
) -> None:
    run(target if is_behind else source, f"DEBUG CLOCK-OFFSET {HOUR_MS}")
    run(source, "SET a 1 EX 1800", "HSET hash f 1 g 2", "HEXPIRE hash 1800 FIELDS 1 f")
    assert "The clock of" in ctl("import", source.address, "--addr", target.address, "--yes", *way)
    assert_half_hour(target, "a")
    ctl("verify", source.address, "--addr", target.address)
    target.call("DEL", "a")
    assert "missing" in ctl("verify", source.address, "--addr", target.address, status=1)


def test_followed_writes_keep_their_remaining_time(source: Side, target: Side) -> None:
    run(target, f"DEBUG CLOCK-OFFSET {HOUR_MS}")
    with Import(source.address, target, "--live") as running:
        running.catch_up(source)
        run(source, "SETEX a 1800 1", "SET b 1", "EXPIRE b 1800", "HSETEX hash EX 1800 FIELDS 1 f 1")
        run(source, "MSETEX 2 c 1 d 1 EX 1800")
        source.call("RESTORE", "e", 1_800_000, source.call("DUMP", "a"))
        running.catch_up(source)
        assert_half_hour(target, *"abcde")
        run(source, f"DEBUG CLOCK-OFFSET {HOUR_MS // 6}", "SETEX a 1800 1", "HEXPIRE hash 1800 FIELDS 1 f")
        wait_until(lambda: "starts over" in running.output)
        running.catch_up(source)
        assert_half_hour(target, "a")


def test_the_clock_of_ctl_does_not_matter(
    source: Side, target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    run(source, "SET a 1 EX 1800", "HSETEX hash EX 1800 FIELDS 1 f 1", "SAVE")
    now_ns = time.time_ns
    monkeypatch.setattr(time, "time_ns", lambda: now_ns() + HOUR_MS * 1_000_000)
    monkeypatch.setattr(time, "time", lambda: time.time_ns() / 1e9)
    for origin in (source.address, str(source.nodes[0].server.directory / "dump.rdb")):
        target.clear()
        ctl("import", origin, "--addr", target.address, "--yes")
        assert_half_hour(target, "a")


def test_the_clock_of_ctl_may_be_set_meanwhile(
    source: Side, target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    run(source, "SET a 1 EX 1800", "HSETEX hash EX 1800 FIELDS 1 f 1")
    load, now_ns = KeyLoader.run, time.time_ns

    async def later(*args: Any) -> None:
        monkeypatch.setattr(time, "time_ns", lambda: now_ns() + HOUR_MS * 1_000_000)
        monkeypatch.setattr(time, "time", lambda: time.time_ns() / 1e9)
        await load(*args)

    monkeypatch.setattr(KeyLoader, "run", later)
    ctl("import", source.address, "--addr", target.address, "--yes")
    assert_half_hour(target, "a")


@pytest.mark.slow
def test_the_clock_of_a_temporary_node_does_not_matter(
    source: Side, target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """It shares ctl's clock, which is an hour ahead."""
    run(source, "SET a 1 EX 1800")
    at_ms, path = source.call("PEXPIRETIME", "a"), tmp_path / "commands.aof"
    path.write_bytes(packed([[b"SET", b"%d" % n, b"1", b"PXAT", b"%d" % at_ms] for n in range(100)]))
    start, now_ns = trial.start_temporary_node, time.time_ns

    async def ahead(*args: Any) -> Any:
        node = await start(*args)
        async with Fleet(node.credentials) as fleet:
            await fleet.call(node.addresses[0], "DEBUG", "CLOCK-OFFSET", HOUR_MS)
        return node

    monkeypatch.setattr(trial, "start_temporary_node", ahead)
    monkeypatch.setattr("ctl.verify.execute.files.start_temporary_node", ahead)
    monkeypatch.setattr(time, "time_ns", lambda: now_ns() + HOUR_MS * 1_000_000)
    monkeypatch.setattr(time, "time", lambda: time.time_ns() / 1e9)
    both = (str(path), "--addr", target.address)
    assert "100 keys written" in ctl("import", *both, "--yes")
    target.call("DEL", "7")
    assert "1 difference (1 missing)" in ctl("verify", *both, status=1)


def test_a_late_relative_ttl_is_not_repeated(target: Side) -> None:
    """DEBUG REPLICATE sends what Redis 6.2 would."""
    lines = ("SET a 1 PX 100000", "SETEX b 100 1", "EXPIRE c 100")
    with (
        started(testing.Node(config=SYNC_AT_ONCE, server=program("redis-server"))) as source,
        Import(source.address, target, "--live") as running,
    ):
        running.catch_up(source)
        with stalled(running):
            run(source, "SET c 1", *lines, *(f"DEBUG REPLICATE {line}" for line in lines))
            wait_until(lambda: source.call("PTTL", "c") < 98_500)
        running.stop()
        for key in "abc":
            assert abs(target.call("PEXPIRETIME", key) - source.call("PEXPIRETIME", key)) < 1000


# --- dry runs


@pytest.mark.parametrize(
    ("fault", "remedy", "said"),
    [
        ("CONFIG SET min-replicas-to-write 1", "CONFIG SET min-replicas-to-write 0", "NOREPLICAS"),
        (f"DEBUG CLOCK-OFFSET {HOUR_MS}", "DEBUG CLOCK-OFFSET 0", "ahead of"),
        ("CLUSTER SETSLOT 0 IMPORTING {first}", "CLUSTER SETSLOT 0 STABLE", "being moved"),
    ],
    ids=["writes-refused", "clocks", "open-slot"],
)
def test_a_dry_run_refuses_an_unfit_cluster(
    fault: str, remedy: str, said: str, source: Side, target: Side
) -> None:
    first, second = target.nodes
    second.call(*fault.format(first=first.server.node_id).split())
    try:
        for options in (("--dry-run",), ()):
            assert said in imported(source, target, "--live", *options, status=1)["error"]
    finally:
        second.call(*remedy.split())


@pytest.mark.slow
def test_a_dry_run_refuses_keys_that_the_user_may_not_write(source: Side, target: Side) -> None:
    run(source, "MSET app:1 1 other 1")
    run(target, "ACL SETUSER narrow on >secret ~app:* ~{shoal-ctl}* +@all")
    login = ("--user", "narrow", "--password", "secret", "--replace")
    for options in (("--dry-run",), ()):
        assert "'other' was refused" in imported(source, target, *login, *options, status=1)["error"]
    imported(source, target, *login, "--match", "app:*", "--dry-run")
    assert imported(source, target, *login, "--match", "app:*", "--cutover")["verified"]


def test_a_dry_run_needs_the_lock_and_the_journal(
    source: Side, target: Side, ctl: Any, tmp_path: Path
) -> None:
    dry_run = ("import", source.address, "--addr", target.address, "--live", "--replace", "--dry-run")
    with Import(source.address, target, "--live") as running:
        running.catch_up(source)
        assert "another ctl is running" in ctl(*dry_run, status=1)
    (tmp_path / "file").touch()
    assert "cannot keep the import's journal" in ctl(
        *dry_run, status=1, XDG_STATE_HOME=str(tmp_path / "file")
    )


# --- import-mode


def modes(side: Side) -> set[bytes]:
    return {node.call("CONFIG", "GET", "import-mode")[1] for node in side.nodes}


@pytest.mark.slow
def test_import_mode_ends_with_ctl_and_a_resume_restores_what_expired(source: Side, target: Side) -> None:
    run(source, "SET session 1 EX 1800")
    with Import(source.address, target, "--live") as killed:
        killed.catch_up(source)
        assert modes(target) == {b"yes"}
    wait_until(lambda: modes(target) == {b"no"}, timeout_s=20)
    run(source, "PERSIST session")
    target.call("PEXPIRE", "session", 1)
    assert imported(source, target, "--cutover", "--replace")["verified"]
    compare_sides(source, target)


@pytest.mark.slow
@pytest.mark.parametrize("server", [None, "valkey-9/valkey-server"])
def test_users_are_saved_without_import_mode(server: str | None, source: Side) -> None:
    run(source, "ACL SETUSER app on nopass +get")
    with started(testing.Cluster(shards=1, replicas=0, server=server and program(server))) as target:
        assert "app" in imported(source, target, "--cutover", "--users")["users"]
        conf = Path(target.nodes[0].info("server")["config_file"])
        text, users = (
            conf.read_text(),
            (conf if server else conf.with_name("nodes.conf.settings")).read_text(),
        )
    run(source, "ACL DELUSER app")
    assert "user app" in users
    assert "import-mode" not in text


def test_stopping_valkey_does_not_save_import_mode(ctl: Any, free_run: Any) -> None:
    server = ("--server", program("valkey-9/valkey-server"))
    ctl("create", *server, "--nodes", "1", "--replicas", "0", "--base-port", str(free_run(1)))
    ctl("call", "CONFIG", "SET", "import-mode", "yes", "timeout", "77")
    ctl("stop")
    text = ctl.cluster.conf_path(ctl.cluster.nodes[0]).read_text()
    assert "timeout 77" in text
    assert "import-mode yes" not in text


def test_a_node_repairs_a_file_with_a_saved_import_mode() -> None:
    with testing.Node(config={"import-mode": "yes"}) as node:
        assert "yes" in str(node.call("CONFIG", "GET", "import-mode"))
        [path] = node.directory.glob("*.conf")
        node.call("CONFIG", "REWRITE")
        node.kill()
        repaired = path.read_text()
        path.write_text(f"{repaired}import-mode yes\n")
        node.restart()
        assert "yes" not in str(node.call("CONFIG", "GET", "import-mode"))
        assert path.read_text() == repaired
        assert "Ignoring 'import-mode yes'" in node.log


# --- sources without replication


@pytest.mark.slow
def test_notifications_are_followed_and_a_gap_is_scanned_again(source: Side, target: Side) -> None:
    run(source, "MSET a 1 b 2 gap 3", "XADD s 1-1 f v", "XGROUP CREATE s g 0")
    assert "--scan" in imported(source, target, "--live", *HOSTED[1:], status=1)["hint"]
    assert "Ctrl-C" in imported(source, target, "--cutover", *HOSTED, status=1)["hint"]
    assert "does not say" in str(imported(source, target, "--live", "--dry-run", *HOSTED))
    with Import(source.address, target, "--live", *HOSTED) as running:
        wait_until(lambda: "the copy is complete" in running.output or not running.is_running)
        run(source, "RENAME a c", "EXPIRE b 1800", "MOVE b 2", "SET brief 1 PX 1", "RPUSH list 1 2")
        running.catch_up(source)
        assert keys_of(target) >= {b"b", b"c", b"list"}
        with stalled(running):
            run(source, "CLIENT KILL TYPE pubsub", "DEL gap", "XREADGROUP GROUP g c STREAMS s >")
        wait_until(lambda: running.output.count("the copy is complete") == 2 or not running.is_running)
        run(source, "XACK s g 1-1")  # which sends no notification
        done = running.stop()
    assert (done["verified"], done["resyncs"]) == (True, 1)
    compare_sides(source, target)


@pytest.mark.slow
def test_missing_notifications_are_refused_or_made_up_for(source: Side, target: Side) -> None:
    run(source, "CONFIG SET notify-keyspace-events Eg", "MSET a 1 b 1")
    for options in (("--dry-run",), ()):
        assert "is 'gE'" in imported(source, target, "--scan", "--live", *options, status=1)["error"]
    with Import(source.address, target, "--live", *HOSTED) as running:
        wait_until(lambda: "the copy is complete" in running.output or not running.is_running)
        run(source, "INCR a")
        assert running.stop()["verified"]
    compare_sides(source, target)


@pytest.mark.guarantee
def test_a_client_that_still_writes_fails_the_last_verification(
    source: Side, target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Expiry is not a client's write."""
    lines = ["SET late 1"]
    after(monkeypatch, SyncVerifier, "try_notifications", lambda: signal.raise_signal(signal.SIGINT))
    after(monkeypatch, SyncVerifier, "settle", lambda: run(source, *lines))
    command = ("import", source.address, "--addr", target.address, "--live", "--scan", "--replace", "--yes")
    assert "still write" in ctl(*command, status=1)
    run(source, "SET a 1 EX 1800", "HSETEX hash EX 1800 FIELDS 1 f 1")
    expiring = (f"DEBUG CLOCK-OFFSET {HOUR_MS}", "GET a", "HGET hash f", "DEBUG CLOCK-OFFSET 0")
    lines[:] = expiring
    assert "verified" in ctl(*command)


@pytest.mark.slow
def test_a_scan_removes_no_definition_that_it_cannot_replace(
    source: Side, target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It resumes an import by replication, and is stopped at its first key."""
    run(source, "FT.CREATE index SCHEMA t TEXT")
    source.nodes[0].call("FUNCTION", "LOAD", "#!lua name=lib\nredis.register_function('f', function() end)")
    with Import(source.address, target, "--live") as killed:
        killed.catch_up(source)

    async def stopped(*_: Any) -> None:
        signal.raise_signal(signal.SIGINT)
        await trio.sleep_forever()

    monkeypatch.setattr(LiveLoader, "add", stopped)
    ctl(
        "import",
        source.address,
        "--addr",
        target.address,
        "--live",
        "--scan",
        "--replace",
        "--yes",
        status=130,
    )
    assert [len(each) for each in target.nodes[0].ask([["FUNCTION", "LIST"], ["FT._LIST"]])] == [1, 1]


# --- changes behind the back of a running import


def after(monkeypatch: pytest.MonkeyPatch, owner: type, step: str, event: Callable[[], object]) -> None:
    work = getattr(owner, step)

    async def followed(*args: Any) -> Any:
        result = await work(*args)
        event()
        return result

    monkeypatch.setattr(owner, step, followed)


def test_a_source_that_is_emptied_before_the_first_key_is_not_cut_over(
    source: Side, target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As when the snapshot exhausts its memory, and it returns without data."""
    run(source, "SET a 1")
    after(monkeypatch, SyncSession, "_open_source", lambda: run(source, "FLUSHALL"))
    assert "flushed" in ctl(
        "import", source.address, "--addr", target.address, "--cutover", "--yes", status=1
    )


def test_a_flush_of_the_cluster_is_made_up_for(source: Side, target: Side) -> None:
    run(source, "MSET a 1 b 1")
    with Import(source.address, target, "--live") as running:
        running.catch_up(source)
        with stalled(running):
            run(target, "FLUSHALL")
        wait_until(lambda: "starts over" in running.output)
        running.catch_up(source)
        running.stop()
    compare_sides(source, target)


@pytest.mark.slow
def test_users_end_up_as_they_are_at_the_cutover(
    source: Side, target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    run(source, "ACL SETUSER fired on nopass", "ACL SETUSER rotated on >old", "ACL SETUSER both on nopass")
    run(target, "ACL SETUSER both on nopass")
    changes = ("ACL DELUSER fired both", "ACL SETUSER rotated resetpass >new", "ACL SETUSER hired on nopass")
    after(monkeypatch, SyncSession, "_load", lambda: run(source, *changes))
    ctl("import", source.address, "--addr", target.address, "--cutover", "--users", "--yes")
    questions = [["ACL", "GETUSER", name] for name in ("fired", "rotated", "hired")]
    for node in target.nodes:
        assert node.ask(questions) == source.nodes[0].ask(questions)
        assert node.call("ACL", "GETUSER", "both")


@pytest.mark.slow
def test_a_cutover_does_not_ignore_a_promoted_replica(
    source: Side, target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Sentinels have sent the clients there, and the old primary does not know yet."""
    with replica_of(source) as replica:
        after(monkeypatch, SyncSession, "_load", lambda: run(replica, "REPLICAOF NO ONE", "SET only-here 1"))
        said = ctl("import", source.address, "--addr", target.address, "--cutover", "--yes", status=1)
        assert f"{replica.address} has become a primary" in said
        for side in (source, replica):
            run(side, "SET open 1")


@contextmanager
def replica_of(source: Side) -> Iterator[Side]:
    with started(testing.Node(config=SYNC_AT_ONCE)) as replica:
        replica.nodes[0].call("REPLICAOF", *source.nodes[0].address)
        wait_until(lambda: replica.nodes[0].info("replication")["master_link_status"] == "up")
        yield replica


@pytest.mark.slow
def test_reopening_a_replica_reopens_its_primary(source: Side, target: Side) -> None:
    """The address in the cut-over's advice is a replica's after a failover."""
    with replica_of(source) as replica:
        imported(source, target, "--cutover")
        assert imported(replica, target, "--reopen")["take_writes"] == [source.address]
        run(source, "SET open 1")


def test_a_replica_without_its_primary_is_named_as_stale(source: Side, target: Side, ctl: Any) -> None:
    with replica_of(source) as replica:
        run(replica, "CONFIG SET masteruser nobody masterauth wrong", "CLIENT KILL TYPE master")
        assert "no link to its primary" in str(imported(replica, target, "--scan", "--dry-run"))
        assert "no link to its primary" in ctl("verify", replica.address, "--addr", target.address)


@pytest.mark.slow
@pytest.mark.parametrize(
    "rule", ["-exists", "-pexpiretime", "-function", "-ft._list", "-select", "resetkeys"]
)
def test_a_dry_run_needs_what_the_verification_needs(rule: str, source: Side, target: Side) -> None:
    run(source, f"ACL SETUSER reader reset on >secret ~* +@all {rule}", "SELECT 1", "SET a 1", "SELECT 0")
    login = ("--source-user", "reader", "--source-password", "secret")
    for options in ((), ("--dry-run",)):
        refusal = imported(source, target, "--cutover", "--replace", *login, *options, status=1)
        assert "permissions" in refusal["error"]
    assert not keys_of(target)


def test_a_late_write_does_not_revive_an_expired_key(source: Side, target: Side) -> None:
    """Without import mode, as on Redis. The source has not yet noticed the expiry, so it sends no DEL."""
    run(source, "SET count 5 EX 1800", "HSET hash g 1", "HSETEX hash EX 1800 FIELDS 1 f 5")
    with Import(source.address, target, "--live", "--ignore-maxmemory") as running:
        running.catch_up(source)
        target.call("PEXPIREAT", "count", 1)  # stands in for the time that passes while the import lags
        target.call("HPEXPIREAT", "hash", 1, "FIELDS", 1, "f")
        run(source, "INCR count", "HINCRBY hash f 1")
        running.stop()
    compare_sides(source, target)


@pytest.mark.slow
def test_import_mode_of_valkey_ends_with_ctl(source: Side) -> None:
    cluster = testing.Cluster(shards=1, replicas=0, server=program("valkey-9/valkey-server"))
    with started(cluster) as target:
        with Import(source.address, target, "--live") as killed:
            killed.catch_up(source)
            assert modes(target) == {b"yes"}
        wait_until(lambda: modes(target) == {b"no"})


@pytest.mark.slow
def test_a_killed_import_ends_only_its_own_mode_on_valkey(source: Side) -> None:
    cluster = testing.Cluster(shards=2, replicas=0, server=program("valkey-9/valkey-server"))
    with started(cluster) as target:
        own, other = target.nodes
        own.call("CONFIG", "SET", "import-mode", "yes")
        with Import(source.address, target, "--live") as killed:
            killed.catch_up(source)
        wait_until(lambda: other.call("CONFIG", "GET", "import-mode")[1] == b"no")
        assert imported(source, target, "--cutover", "--replace")["verified"]
        assert [node.call("CONFIG", "GET", "import-mode")[1] for node in (own, other)] == [b"yes", b"no"]


def test_import_mode_that_stays_on_valkey_is_found_and_not_saved(ctl: Any, free_run: Any) -> None:
    server = ("--server", program("valkey-9/valkey-server"))
    ctl("create", *server, "--nodes", "1", "--replicas", "0", "--base-port", str(free_run(1)))
    path = ctl.cluster.conf_path(ctl.cluster.nodes[0])
    ctl("call", "CONFIG", "SET", "import-mode", "yes")
    ctl("set-config", "timeout", "77", "--yes")
    assert "timeout 77" in path.read_text()
    assert "import-mode yes" not in path.read_text()
    ctl("call", "CONFIG", "REWRITE")
    [left] = ctl.json("fix", "--yes", status=1)["left"]
    ctl(*left["action"].split()[2:], "--yes")
    assert "nothing to repair" in ctl("fix", "--yes")
    assert "import-mode yes" not in path.read_text()


def test_verify_notices_a_restart_during_its_scan(
    target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The cursor means nothing to the new process, so keys would be skipped."""
    on_keys = Comparison._on_source_keys

    async def restarted(*args: Any) -> None:
        await on_keys(*args)
        server.restart()

    monkeypatch.setattr(Comparison, "_on_source_keys", restarted)
    with testing.Node(config={"save": ""}) as server:
        server.call("SET", "a", 1)
        assert "has restarted" in ctl("verify", server.address, "--addr", target.address, status=3)


# --- failovers by sentinels, which demote the old primary seconds after the promotion


@pytest.mark.slow
def test_messages_that_the_new_primary_lacks_need_no_new_copy(target: Side) -> None:
    with (
        started(testing.Node(config=SYNC_AT_ONCE)) as old,
        replica_of(old) as new,
        Import(old.address, target, "--live") as running,
    ):
        running.catch_up(old)
        run(old, "SELECT 1", "INCR count", "WAIT 1 0", "SELECT 0")
        run(new, "REPLICAOF NO ONE", "SELECT 1", "INCR count", "SELECT 0", "SET later 1")
        run(old, "PUBLISH __sentinel__:hello hello")
        wait_until(lambda: has_sent_all(old))
        old.nodes[0].call("REPLICAOF", *new.nodes[0].address)
        wait_until(lambda: target.call("GET", "later") or not running.is_running)
        assert running.stop()["resyncs"] == 0
        compare_sides(new, target)


@pytest.mark.slow
@pytest.mark.parametrize("is_recopying", [False, True])
def test_writes_that_a_demoted_primary_discards_stop_the_import(
    is_recopying: bool, target: Side, ctl: Any
) -> None:
    with (
        started(testing.Node(config=SYNC_AT_ONCE)) as old,
        replica_of(old) as new,
        Import(old.address, target, "--live") as running,
    ):
        running.catch_up(old)
        run(old, "MSET count 1 deleted 1", "WAIT 1 0")
        run(new, "REPLICAOF NO ONE", "INCRBY count 10", "SET later 1")
        run(old, "INCR count", "DEL deleted", "COPY count copied DB 1")
        running.catch_up(old)
        wait_until(lambda: (1, b"copied") in target.data(), "the result of COPY has been fetched")
        with stalled(running):
            run(old, "COPY count unread" if is_recopying else "PING")
            old.nodes[0].call("REPLICAOF", *new.nodes[0].address)
            wait_until(lambda: old.nodes[0].info("replication")["master_link_status"] == "up")
        assert "--leftovers" in running.result(1)["hint"]
        assert target.call("GET", "count") == b"2"
        assert (1, b"copied") in target.data()
        options = ("--addr", target.address, "--cutover", "--replace", "--yes")
        assert "--leftovers" in ctl("import", new.address, *options, status=1)
        ctl("import", new.address, *options, "--leftovers", "remove")
        compare_sides(new, target)


def has_sent_all(source: Side) -> bool:
    info = source.nodes[0].info("replication")
    return f"offset={info['master_repl_offset']}," in str(info)


def test_a_live_import_does_not_end_well_between_promotion_and_demotion(source: Side, target: Side) -> None:
    with replica_of(source) as replica, closing(Side(source.setup)) as sentinel:
        run(sentinel, "SUBSCRIBE __sentinel__:hello")
        with Import(source.address, target, "--live") as running:
            running.catch_up(source)
            run(replica, "REPLICAOF NO ONE", "SET only-here 1")
            running.process.send_signal(signal.SIGINT)
            assert "has become a primary" in running.result(1)["error"]


@pytest.mark.slow
def test_keys_of_an_abandoned_move_do_not_replace_the_owners(target: Side) -> None:
    cluster = testing.Cluster(shards=2, replicas=0, config=SYNC_AT_ONCE, server=program("redis-server"))
    with started(cluster) as source:
        for key in "ab":  # on different shards
            owner = source.owner(key)
            [other] = (node for node in source.nodes if node is not owner)
            setslot = ["CLUSTER", "SETSLOT", owner.call("CLUSTER", "KEYSLOT", key)]
            other.call(*setslot, "IMPORTING", owner.call("CLUSTER", "MYID"))
            other.ask([["ASKING"], ["SET", key, "old", "EX", 9999], [*setslot, "STABLE"]])
            owner.call("SET", key, "new")
        result = imported(source, target, "--replace")
        assert [target.call("GET", key) for key in "ab"] == [b"new", b"new"]
        assert result["foreign"] == 2
        with Import(source.address, target, "--live", "--replace") as running:
            running.catch_up(source)
            other.call("DEBUG", "REPLICATE", "DEL", "b")  # as when it expires
            running.stop()
        assert [target.call("GET", key) for key in "ab"] == [b"new", b"new"]
        assert imported(source, target, "--cutover", "--replace")["verified"]
