"""Events between two round trips of a live import."""

import os
import signal
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from ctl.core.execute.connect.large_requests import pipeline_of_any_size
from ctl.core.execute.keys.batches import exchange_for
from ctl.importing.execute.live import SyncSession
from live_imports import SYNC_AT_ONCE, Side, started
from node.resp.client import LinkError
from programs import program
from shoal import testing

pytestmark = pytest.mark.costly


class Race:
    """A live import, during which the source and a client of the cluster write at chosen points."""

    def __init__(self, source: Side, target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch) -> None:
        self.source, self.target, self._ctl, self._monkeypatch = source, target, ctl, monkeypatch

    def after(self, name: str, event: Callable[[], object]) -> None:
        """Once, after the pipeline that has this command for the key `k`."""
        events = [event]

        async def followed(commands: Any, send: Callable[[], Awaitable[Any]]) -> Any:
            replies = await send()
            if events and any(each[:2] in ((name, b"k"), (name.encode(), b"k")) for each in commands):
                events.pop()()
            return replies

        self._intercept(followed)

    def before_reply(self, event: Callable[[], Awaitable[None]], *, arrives: bool) -> None:
        """Once, for the first write to `k`."""
        events = [event]

        async def disturbed(commands: Any, send: Callable[[], Awaitable[Any]]) -> Any:
            writes = (b"SET", b"RESTORE", b"INCR")
            if not (events and any(each[0] in writes and each[1] == b"k" for each in commands)):
                return await send()
            replies = await send() if arrives else None
            await events.pop()()
            return replies

        self._intercept(disturbed)

    def _intercept(self, hook: Callable[..., Awaitable[Any]]) -> None:
        """`hook` gets the commands of each pipeline and each batch, and a function that sends them."""

        async def of_pipeline(client: Any, commands: Any, timeout_s: float) -> Any:
            return await hook(commands, partial(pipeline_of_any_size, client, commands, timeout_s))

        async def of_batch(client: Any, keys: Any, commands: Any, timeout_s: float) -> Any:
            return await hook(
                commands.decoded(keys), partial(exchange_for, client, keys, commands, timeout_s)
            )

        self._monkeypatch.setattr("ctl.importing.execute.target.pipeline_of_any_size", of_pipeline)
        self._monkeypatch.setattr("ctl.importing.execute.target.exchange_for", of_batch)

    def follow(self, *batches: str, status: int) -> str:
        until_stopped, left = SyncSession._follow_until_stopped, iter(batches)

        async def written(session: SyncSession, *arguments: Any) -> None:
            for lines in left:
                run(self.source, f"MULTI; {lines}; EXEC")
                await session._catch_up()
            if not session._outcome.conflict_count:  # else it ends by itself
                os.kill(os.getpid(), signal.SIGINT)
            await until_stopped(session, *arguments)

        self._monkeypatch.setattr(SyncSession, "_follow_until_stopped", written)
        options = ("--addr", self.target.address, "--live", "--yes")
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


@pytest.mark.slow
@pytest.mark.parametrize("command", ["LPOP", "DEL"])
def test_a_key_that_is_created_after_its_removal_is_kept(command: str, race: Race) -> None:
    run(race.source, "RPUSH k a")
    race.after(command, lambda: run(race.target, "SET k own"))
    race.follow(f"{command} k", "SET k 1; DEL k", status=0)
    assert race.target.call("GET", "k") == b"own"


@pytest.mark.slow
@pytest.mark.parametrize("command", ["multi", "exec", "dump"])
def test_a_denied_command_loses_no_write(command: str, race: Race) -> None:
    run(race.target, f"ACL SETUSER default -{command}")
    race.follow("INCR k; INCR k; LPOP list", "INCR k; RPOPLPUSH list other", status=0)
    replies = race.target.nodes[0].ask([["GET", "k"], ["EXISTS", "list"], ["LRANGE", "other", 0, -1]])
    assert replies == [b"3", 0, [b"b"]]


def test_a_write_that_is_refused_for_lack_of_memory_fails_the_import(race: Race) -> None:
    race.after("EXISTS", lambda: run(race.target, "CONFIG SET maxmemory 1"))
    assert "maxmemory" in race.follow("INCR k", status=1)


async def lose_reply() -> None:
    raise LinkError("the cluster", "connection reset")


@pytest.mark.slow
@pytest.mark.parametrize("arrives", [False, True], ids=["lost request", "lost reply"])
def test_a_broken_connection_only_starts_over(arrives: bool, race: Race) -> None:
    race.before_reply(lose_reply, arrives=arrives)
    assert "starts over" in race.follow("INCR k", status=0)
    assert race.target.call("GET", "k") == b"1"
