"""A client of the cluster creates a key between two round trips of a live import."""

from __future__ import annotations

import os
import signal
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest

from ctl.importing.execute.live import SyncSession
from ctl.importing.execute.target import LiveTarget
from live_imports import SYNC_AT_ONCE, Side, started
from programs import program
from shoal import testing

pytestmark = pytest.mark.extended

FAR_MS = 4_000_000_000_000


class Race:
    """A live import, during which the source and a client of the cluster write at chosen points."""

    def __init__(self, source: Side, target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch) -> None:
        self.source, self.target, self._ctl, self._monkeypatch = source, target, ctl, monkeypatch

    def after(self, name: str, event: Callable[[], object]) -> None:
        """Once, after the pipeline that has this command for the key `k`."""
        pipeline, events = LiveTarget._exchange, [event]

        async def followed(*arguments: Any) -> Any:
            replies = await pipeline(*arguments)
            if events and any(each[:2] in ((name, b"k"), (name.encode(), b"k")) for each in arguments[-1]):
                events.pop()()
            return replies

        self._monkeypatch.setattr(LiveTarget, "_exchange", followed)

    def follow(self, *batches: str, status: int, flags: Sequence[str] = ()) -> str:
        until_stopped = SyncSession._follow_until_stopped

        async def written(session: SyncSession, *arguments: Any) -> None:
            for lines in batches:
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
    run(sides[1], "ACL SETUSER default +@all; CONFIG SET maxmemory 0")
    for side in sides:
        side.clear()
    run(sides[0], "RPUSH list a b")
    return Race(*sides, ctl, monkeypatch)


@pytest.mark.parametrize("lines", ["SET k 1", "INCR k", "SET k 1; DEL k", "SADD k a", "RPOPLPUSH list k"])
def test_a_key_that_is_created_after_the_question_is_kept(lines: str, race: Race) -> None:
    race.after("EXISTS", lambda: run(race.target, f"SET k 7 PXAT {FAR_MS}"))
    race.follow(lines, status=1)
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
    race.after(line.split()[0], lambda: run(race.target, f"CLUSTER ADDSLOTS {slot}"))
    assert "the cluster is changing" in race.follow(line, status=1)
    assert race.target.call("GET", "k") == b"7"
