"""`ctl sentinel rotate-password`: as that of a cluster, and sentinels go on to watch."""

import signal
from collections.abc import Callable
from functools import partial
from typing import Any

import pytest
from redis import ConnectionError as Disconnected
from redis import Redis

from applications import Application, takes
from ctl.core.execute.connect.fleet import Fleet
from programs import program
from verbs import begun
from waiting import wait_until
from watching import DOWN_AFTER_MS, kill_primary, primary_client, problems

pytestmark = pytest.mark.guarantee

OLD, NEW = "old-secret", "new-secret"
QUIET = ("--quiet-for", "1", "--yes")
SERVERS = [
    "shoal",
    pytest.param("redis-8/redis-server", marks=[pytest.mark.needs("redis-8/redis-server"), pytest.mark.slow]),
    pytest.param(
        "valkey-9/valkey-server", marks=[pytest.mark.needs("valkey-9/valkey-server"), pytest.mark.slow]
    ),
]


def create(watched: Any, free_run: Callable[[int], int], *options: str) -> tuple[list[int], list[int]]:
    """The ports of three servers, the primary first, and of three sentinels."""
    servers, sentinels = free_run(3), free_run(3)
    port_options = ("--base-port", str(servers), "--sentinel-port", str(sentinels))
    watched("create", *port_options, "--down-after", str(DOWN_AFTER_MS), "--password", OLD, *options)
    return [servers + number for number in range(3)], [sentinels + number for number in range(3)]


def epoch(watched: Any) -> int:
    """How many failovers there have been."""
    return max(int(each.get("config_epoch") or 0) for each in watched.json("status")["sentinels"])


@pytest.mark.parametrize("server", SERVERS)
def test_rotation_causes_no_client_error_or_failover_and_survives_a_restart(
    watched: Any, free_run: Callable[[int], int], server: str
) -> None:
    command = server if server == "shoal" else program(server)
    servers, sentinels = create(watched, free_run, "--server", command)
    everybody = [*servers, *sentinels]
    application = Application(everybody, {"password": OLD}, partial(primary_client, sentinels))
    with application.at_work(), begun(watched, "rotate-password", *QUIET, SHOAL_NEW_PASSWORD=NEW) as changing:
        changing.wait_for("the old password: ")  # it waits for the clients
        wait_until(lambda: all(takes(port, NEW) for port in everybody), "all take the new one")
        application.take_up({"password": NEW})
        said = changing.finish()
    assert not any(takes(port, OLD) for port in everybody)
    assert epoch(watched) == 0
    watched("stop")
    watched("start")
    assert all(takes(port, NEW) for port in everybody)
    assert not any(takes(port, OLD) for port in everybody)
    assert not problems(watched)
    kill_primary(watched, sentinels, NEW)  # they must log in at each other and at the replicas
    assert OLD not in said
    assert NEW not in said


def test_a_fail_over_and_a_sentinel_that_was_down(watched: Any, free_run: Callable[[int], int]) -> None:
    servers, sentinels = create(watched, free_run)
    watched("stop", str(sentinels[2]))
    with (
        # At a sentinel, since servers end all connections when their roles change.
        Redis(port=sentinels[0], password=OLD, client_name="billing") as client,
        begun(watched, "rotate-password", *QUIET, SHOAL_NEW_PASSWORD=NEW) as changing,
    ):
        client.ping()
        wait_until(lambda: takes(servers[0], NEW), "the others take the new password")
        kill_primary(watched, sentinels[:2], OLD)
        after = epoch(watched)
        watched("start")
        wait_until(lambda: takes(sentinels[2], NEW), "the one that was down has it, too")
        wait_until(lambda: takes(servers[0], NEW), "and so has the old primary", not_yet=Disconnected)
        assert changing.poll() is None, "billing uses the old one"
        client.close()
        said = changing.finish()
    assert f"127.0.0.1:{sentinels[2]} does not answer" in said
    assert not any(takes(port, OLD) for port in (*servers, *sentinels))
    assert epoch(watched) == after
    assert not problems(watched)


@pytest.mark.parametrize("server", SERVERS)
def test_rotation_is_stopped_resumed_and_rolled_back(
    watched: Any, free_run: Callable[[int], int], server: str
) -> None:
    command = server if server == "shoal" else program(server)
    servers, sentinels = create(watched, free_run, "--server", command)
    everybody = [*servers, *sentinels]
    with Redis(port=servers[0], password=OLD, client_name="billing") as client:
        client.ping()
        with begun(watched, "rotate-password", *QUIET, SHOAL_NEW_PASSWORD=NEW) as changing:
            changing.wait_for("1 connection uses the old password: billing at 127.0.0.1:")
            changing.send_signal(signal.SIGINT)
            said = changing.finish(status=130)
        assert "stopped, and both passwords work" in said
        assert "`ctl sentinel resume` continues" in said
        [journal] = (watched.directory / "ctl-journal").iterdir()
        assert NEW not in journal.read_text()
        assert OLD not in journal.read_text()
        assert "a change waits for clients" in watched("status")
        assert "ctl sentinel resume finishes it" in watched("check", status=1)
        assert all(takes(port, password) for port in everybody for password in (OLD, NEW))
        again = watched("rotate-password", *QUIET, status=1, SHOAL_NEW_PASSWORD="third")
        assert "was not finished" in again
    watched("rollback", "--yes")
    assert all(takes(port, OLD) for port in everybody)
    assert not any(takes(port, NEW) for port in everybody)
    assert "nothing is unfinished" in watched("resume")
    watched("stop")
    watched("start")
    assert not problems(watched)


@pytest.mark.slow
@pytest.mark.parametrize("server", SERVERS)
def test_only_the_sentinels_password_is_rotated(
    watched: Any, free_run: Callable[[int], int], server: str
) -> None:
    command = server if server == "shoal" else program(server)
    servers, sentinels = create(watched, free_run, "--server", command)
    said = watched("rotate-password", "--only", "sentinels", *QUIET, SHOAL_NEW_PASSWORD=NEW)
    assert "on 3 sentinels" in said
    assert all(takes(port, OLD) for port in servers)
    assert all(takes(port, NEW) for port in sentinels)
    assert not any(takes(port, OLD) for port in sentinels)
    watched("stop")
    watched("start")
    watched("add", "--sentinel")
    assert not problems(watched)
    assert takes(sentinels[2] + 1, NEW)
    # They differ now, so the next one is of the servers alone.
    assert "on 3 servers\n" in watched("rotate-password", *QUIET, SHOAL_NEW_PASSWORD="third")
    assert all(takes(port, NEW) for port in sentinels)
    assert not problems(watched)


@pytest.mark.slow
@pytest.mark.needs("valkey-9/valkey-server")
def test_a_password_that_a_sentinel_could_not_reload_is_rejected(
    watched: Any, free_run: Callable[[int], int]
) -> None:
    servers, _ = create(watched, free_run, "--server", program("valkey-9/valkey-server"))
    for unfit in ("two words", "it's"):
        refused = watched("rotate-password", *QUIET, status=1, SHOAL_NEW_PASSWORD=unfit)
        assert "Choose one without spaces or quotes" in refused
        assert unfit not in refused
    assert takes(servers[0], OLD)


@pytest.mark.slow
def test_usage_errors_are_immediate_and_a_plan_can_be_applied_later(
    watched: Any, free_run: Callable[[int], int]
) -> None:
    given = {"SHOAL_NEW_PASSWORD": NEW}
    servers, sentinels = create(watched, free_run)
    plan = str(watched.directory / "plan.json")
    assert "no user of that name" in watched("rotate-password", "s3cret", "--yes", status=2, **given)
    assert "no terminal to ask on" in watched("rotate-password", status=2)
    with Redis(port=servers[0], password=OLD) as client:
        client.execute_command("ACL", "SETUSER", "here", "on", ">x")
    assert f"127.0.0.1:{servers[1]}, 127.0.0.1:{servers[2]} have no user here" in watched(
        "rotate-password", "here", status=1, **given
    )
    assert f"ctl sentinel apply {plan}" in watched(
        "rotate-password", "--quiet-for", "1", "--out", plan, **given
    )
    assert takes(sentinels[0], OLD)
    watched("apply", plan, "--yes", **given)
    assert takes(sentinels[0], NEW)
    assert not takes(servers[0], OLD)
    assert "already has this password everywhere" in watched("rotate-password", **given)


def test_the_old_password_is_removed_from_a_server_that_disconnects_ctl(
    watched: Any, free_run: Callable[[int], int], monkeypatch: pytest.MonkeyPatch
) -> None:
    """As one does that a sentinel gives another role."""
    servers, _ = create(watched, free_run, "--replicas", "0", "--sentinels", "1")
    pipeline, killed = Fleet.pipeline, []

    async def disconnected(fleet: Fleet, address: Any, commands: Any, **options: Any) -> Any:
        if not killed and address.port == servers[0] and any("resetpass" in each for each in commands):
            with Redis(port=address.port, password=NEW) as server:
                killed.append(server.client_kill_filter(_id=await fleet.call(address, "CLIENT", "ID")))
        return await pipeline(fleet, address, commands, **options)

    monkeypatch.setattr(Fleet, "pipeline", disconnected)
    watched("rotate-password", *QUIET, SHOAL_NEW_PASSWORD=NEW)
    assert killed == [1]
    assert not takes(servers[0], OLD)


@pytest.mark.costly
def test_the_sentinels_password_can_be_given_alone(watched: Any, free_run: Callable[[int], int]) -> None:
    """Somebody changed it by hand; ctl still knows that of the servers."""
    _, sentinels = create(watched, free_run)
    for port in sentinels:
        with Redis("127.0.0.1", port, password=OLD) as sentinel:
            sentinel.execute_command("ACL", "SETUSER", "default", "resetpass", f">{NEW}")
    assert "WRONGPASS" in watched("status", status=3)
    assert "WRONGPASS" not in watched("status", "--sentinel-password", NEW)
