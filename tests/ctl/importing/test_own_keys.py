"""A client of the cluster creates a key between two round trips of a live import."""

from __future__ import annotations

import os
import signal
from collections.abc import Awaitable, Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest
import trio
import trio.testing

from ctl.execute.fleet import concurrently
from ctl.execute.large_requests import pipeline_of_any_size
from ctl.importing.execute.live import SyncSession
from ctl.importing.execute.target import LiveLoader, LiveTarget
from live_imports import SYNC_AT_ONCE, Import, Side, started
from node.resp.client import LinkError
from programs import program
from shoal import testing
from waiting import wait_until

FAR_MS = 4_000_000_000_000


class Race:
    """A live import, during which the source and a client of the cluster write at chosen points."""

    def __init__(self, source: Side, target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch) -> None:
        self.source, self.target, self._ctl, self._monkeypatch = source, target, ctl, monkeypatch
        self.is_shoal = "shoal_version" in target.nodes[0].info("server")

    def after(self, name: str, event: Callable[[], object]) -> None:
        """Once, after the pipeline that has this command for the key `k`."""
        pipeline, events = LiveTarget._exchange, [event]

        async def followed(*arguments: Any) -> Any:
            replies = await pipeline(*arguments)
            if events and any(each[:2] in ((name, b"k"), (name.encode(), b"k")) for each in arguments[-1]):
                events.pop()()
            return replies

        self._monkeypatch.setattr(LiveTarget, "_exchange", followed)

    def before_reply(self, event: Callable[[], Awaitable[None]], *, arrives: bool = True) -> None:
        """Once, for the first write to `k`."""
        events = [event]

        async def disturbed(client: Any, commands: Any, timeout_s: float) -> Any:
            writes = ("SET", "RESTORE", b"SET", b"INCR")
            if not (events and any(each[0] in writes and each[1] == b"k" for each in commands)):
                return await pipeline_of_any_size(client, commands, timeout_s)
            replies = await pipeline_of_any_size(client, commands, timeout_s) if arrives else None
            await events.pop()()
            return replies

        self._monkeypatch.setattr("ctl.importing.execute.target.pipeline_of_any_size", disturbed)

    def cut_over(self, *flags: str, status: int = 0) -> str:
        options = ("--addr", self.target.address, "--cutover", "--yes", *flags)
        return " ".join(self._ctl("import", self.source.address, *options, status=status).split())

    def follow(self, *batches: str, status: int, flags: Sequence[str] = ()) -> str:
        until_stopped, left = SyncSession._follow_until_stopped, iter(batches)

        async def written(session: SyncSession, *arguments: Any) -> None:
            for lines in left:
                run(self.source, f"MULTI; {lines}; EXEC")
                await session._catch_up()
            if not session._outcome.conflict_count:  # else it ends by itself
                os.kill(os.getpid(), signal.SIGINT)
            await until_stopped(session, *arguments)

        self._monkeypatch.setattr(SyncSession, "_follow_until_stopped", written)
        options = ("--addr", self.target.address, "--live", "--yes", *flags)
        return " ".join(self._ctl("import", self.source.address, *options, status=status).split())


def run(side: Side, lines: str) -> None:
    side.nodes[0].ask([line.split() for line in lines.split(";")])


@pytest.fixture(scope="module", params=[None, "redis-8/redis-server"])
def sides(request: pytest.FixtureRequest) -> Iterator[tuple[Side, Side]]:
    cluster = testing.Cluster(shards=1, replicas=0, server=request.param and program(request.param))
    with started(testing.Node(config=SYNC_AT_ONCE)) as source, started(cluster) as target:
        yield source, target


@pytest.fixture
def race(sides: tuple[Side, Side], ctl: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Race:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    run(sides[1], "ACL SETUSER default +@all; CONFIG SET maxmemory 0 maxmemory-policy noeviction")
    for side in sides:
        side.clear()
    run(sides[0], "RPUSH list a b")
    return Race(*sides, ctl, monkeypatch)


@pytest.mark.parametrize("lines", ["SET k 1", "INCR k", "SET k 1; DEL k", "SADD k a", "RPOPLPUSH list k"])
def test_a_key_that_is_created_after_the_question_is_kept(lines: str, race: Race) -> None:
    race.after("EXISTS", lambda: run(race.target, f"SET k 7 PXAT {FAR_MS}"))
    race.follow(lines, status=int(race.is_shoal or "DEL" not in lines))  # else no command reaches it
    assert race.target.call("GET", "k") == b"7"
    assert race.target.call("TTL", "k") > 0


def test_such_a_key_outlives_that_of_the_source(race: Race) -> None:
    race.after("EXISTS", lambda: (run(race.target, "SET k own"), run(race.source, "DEL k")))
    race.follow("SET k 1", status=0)
    assert race.target.call("GET", "k") == b"own"


@pytest.mark.parametrize("command", ["LPOP", "DEL"])
def test_a_key_that_is_created_after_its_removal_is_kept(command: str, race: Race) -> None:
    run(race.source, "RPUSH k a")
    race.after(command, lambda: run(race.target, "SET k own"))
    race.follow(f"{command} k", "SET k 1; DEL k", status=0)
    assert race.target.call("GET", "k") == b"own"


@pytest.mark.parametrize("command", ["multi", "exec", "dump"])
def test_a_denied_command_loses_no_write(command: str, race: Race) -> None:
    run(race.target, f"ACL SETUSER default -{command}")
    race.follow("INCR k; INCR k; LPOP list", "INCR k; RPOPLPUSH list other", status=0)
    replies = race.target.nodes[0].ask([["GET", "k"], ["EXISTS", "list"], ["LRANGE", "other", 0, -1]])
    assert replies == [b"3", 0, [b"b"]]


@pytest.mark.parametrize("line", ["INCR k", "SET k 1 EX 9000"])
def test_such_a_key_is_replaced_on_request(line: str, race: Race) -> None:
    race.after("EXISTS", lambda: run(race.target, "SET k 7"))
    assert "replaced 1 key" in race.follow(line, status=0, flags=["--replace"])
    assert race.target.call("GET", "k") == b"1"


def test_such_a_key_does_not_get_into_a_derived_one(race: Race) -> None:
    run(race.source, "SADD {k}a a")
    race.after("EXISTS", lambda: run(race.target, "SADD k own"))
    race.follow("SUNIONSTORE {k}b {k}a k", status=0)
    assert race.target.call("SMEMBERS", "{k}b") == [b"a"]


def test_a_transaction_that_is_discarded_for_lack_of_memory_fails_the_import(race: Race) -> None:
    race.after("EXISTS", lambda: run(race.target, "CONFIG SET maxmemory 1"))
    assert "maxmemory" in race.follow("INCR k", status=1)


def test_without_transactions_no_command_runs_on_such_a_key(race: Race) -> None:
    run(race.target, "ACL SETUSER default -multi")
    race.after("EXISTS", lambda: run(race.target, "SET k 7"))
    race.after("INCR", lambda: pytest.fail("a client could have written between DUMP and INCR"))
    race.follow("INCR k", status=1)
    assert race.target.call("GET", "k") == b"7"


@pytest.mark.parametrize("line", ["SET k 1", "INCR k"])
def test_a_write_that_a_changing_cluster_refuses_claims_no_key(line: str, race: Race) -> None:
    slot = race.target.call("CLUSTER", "KEYSLOT", "k")
    run(race.target, "CONFIG SET cluster-require-full-coverage no")
    race.after("EXISTS", lambda: run(race.target, f"SET k 7; CLUSTER DELSLOTS {slot}"))
    write = line.split()[0] if race.is_shoal or "SET" in line else "RESTORE"
    race.after(write, lambda: run(race.target, f"CLUSTER ADDSLOTS {slot}"))
    assert "the cluster is changing" in race.follow(line, status=1)
    assert race.target.call("GET", "k") == b"7"


async def lose_reply() -> None:
    raise LinkError("the cluster", "connection reset")


@pytest.mark.parametrize("lines", ["SET k 1", "INCR k", "RPUSH list c; COPY list k"])
def test_a_lost_reply_claims_no_key(lines: str, race: Race, monkeypatch: pytest.MonkeyPatch) -> None:
    if "COPY" in lines:
        create_during_copy(race, monkeypatch)
    else:
        race.after("EXISTS", lambda: run(race.target, "SET k own"))
    race.before_reply(lose_reply)
    assert "'k'" in race.follow(lines, status=1)
    assert race.target.call("GET", "k") == b"own"
    run(race.source, "DEL k")
    for flags in (["--dry-run"], []):
        assert "--leftovers" in race.cut_over("--replace", *flags, status=1)
    race.cut_over("--replace", "--leftovers", "keep")
    assert race.target.call("GET", "k") == b"own"


def create_during_copy(race: Race, monkeypatch: pytest.MonkeyPatch) -> None:
    add = LiveLoader.add

    async def late(*arguments: Any) -> None:
        monkeypatch.setattr(LiveLoader, "add", add)
        run(race.target, "SET k own")
        await add(*arguments)

    monkeypatch.setattr(LiveLoader, "add", late)


def test_a_lost_reply_hides_no_deletion(race: Race) -> None:
    race.after("EXISTS", lambda: run(race.target, "SET k own"))
    race.before_reply(lose_reply)
    said = race.follow("SET k 1; DEL k", status=int(race.is_shoal))
    assert "'k'" in said if race.is_shoal else race.target.call("GET", "k") == b"own"


@pytest.mark.parametrize("flags", [[], ["--replace"]], ids=["lost request", "replace"])
def test_a_broken_connection_that_leaves_no_doubt_only_starts_over(flags: list[str], race: Race) -> None:
    race.before_reply(lose_reply, arrives=bool(flags))
    assert "starts over" in race.follow("INCR k", status=0, flags=flags)
    assert race.target.call("GET", "k") == b"1"


@pytest.mark.parametrize("phase", ["copy", "stream"])
def test_ctrl_c_waits_for_the_reply(phase: str, race: Race, monkeypatch: pytest.MonkeyPatch) -> None:
    async def written(_session: SyncSession) -> None:
        run(race.source, "INCR k")
        await watch()

    async def press_ctrl_c() -> None:
        os.kill(os.getpid(), signal.SIGINT)
        await is_cancelled.wait()
        await trio.testing.wait_all_tasks_blocked()

    async def watch() -> None:
        try:
            await trio.sleep_forever()
        finally:
            is_cancelled.set()

    async def load(session: SyncSession) -> None:
        await concurrently([watch, lambda: real_load(session)])

    is_cancelled, real_load = trio.Event(), SyncSession._load
    race.before_reply(press_ctrl_c)
    with monkeypatch.context() as patch:
        if phase == "copy":
            run(race.source, "INCR k")
            create_during_copy(race, patch)
            patch.setattr(SyncSession, "_load", load)
        else:
            race.after("EXISTS", lambda: run(race.target, "SET k own"))
            patch.setattr(SyncSession, "cut_over", written)
        race.cut_over(status=1 if phase == "stream" and race.is_shoal else 130)  # it puts the value back
    run(race.source, "DEL k")
    race.cut_over("--replace")
    assert race.target.call("GET", "k") == b"own"


def test_a_kill_claims_no_key(race: Race) -> None:
    with Import(race.source.address, race.target, "--live") as killed:
        killed.catch_up(race.source)
        [journal] = Path(os.environ["XDG_STATE_HOME"]).glob("shoal/*.import")
        run(race.target, "CLIENT PAUSE 60000 WRITE")
        run(race.source, "SET racing 1")
        wait_until(lambda: b"racing" in journal.read_bytes())
        killed.process.send_signal(signal.SIGSTOP)
        run(race.target, "CLIENT UNPAUSE")
    run(race.target, "SET racing own")
    assert "'racing'" in race.cut_over("--replace", "--dry-run")
    run(race.source, "DEL racing")
    assert "'racing'" in race.cut_over("--replace", status=1)
    assert race.target.call("GET", "racing") == b"own"


@pytest.mark.parametrize("flags", [[], ["--replace"]], ids=str)
def test_a_nearly_full_cluster_evicts_nothing_for_such_a_key(flags: list[str], race: Race) -> None:
    [node] = race.target.nodes
    run(
        race.target,
        "CONFIG SET rdbcompression no maxmemory 1gb maxmemory-policy allkeys-lru; CONFIG RESETSTAT",
    )

    def fill() -> None:
        run(race.target, "SETRANGE k 20000000 x; SET other 1")
        node.call("CONFIG", "SET", "maxmemory", int(node.info("memory")["used_memory"]) + (4 << 20))

    race.after("EXISTS", fill)
    race.follow("INCR k; INCR later", status=int(not flags), flags=flags)
    assert int(node.info("stats")["evicted_keys"]) == 0
    assert race.target.call("STRLEN", "k") == (1 if flags else 20_000_001)
