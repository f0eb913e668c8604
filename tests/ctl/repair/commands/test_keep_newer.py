"""`fix --keep newer` keeps the copy used last, or both where idle times cannot show which that is."""

from pathlib import Path
from typing import Any

import pytest
from redis import Redis, ResponseError

from programs import program
from small_clusters import SETSLOT, Create, half_move, send

# With an AOF, ctl trusts no idle time in the first minute after a start.
pytestmark = [pytest.mark.costly, pytest.mark.cache_mode]

LRU = "--node-option=maxmemory-policy=allkeys-lru"
FIX = ("fix", "--keep=newer", "--patience=0", "--yes")
DAY_S = 86_400


def write(port: int, value: str, idle_s: int) -> None:
    with Redis(port=port, single_connection_client=True) as client:

        def ask(*command: Any, **options: Any) -> Any:
            client.execute_command("ASKING")
            return client.execute_command(*command, **options)

        ask("SET", "a", value)
        ask("RESTORE", "a", 0, ask("DUMP", "a"), "REPLACE", "IDLETIME", idle_s)


def two_values(port: int, idle_s: int, owners_idle_s: int) -> None:
    half_move(port + 1, port, "COPY")
    write(port, "other", idle_s)
    write(port + 1, "owner", owners_idle_s)


@pytest.mark.parametrize(
    ("server", "is_open", "last"),
    [
        ("shoal", True, "owner"),
        pytest.param("redis-server", True, "other", marks=pytest.mark.slow),
        ("redis-server", False, "other"),
    ],
)
def test_the_copy_used_last_survives_a_saved_plan(
    ctl: Any, create: Create, tmp_path: Path, server: str, is_open: bool, last: str
) -> None:
    """Debian's Redis has no CLIENT NO-TOUCH."""
    port = create(2, 0, LRU if server == "shoal" else f"--server={program(server)}")
    two_values(port, *((0, DAY_S) if last == "other" else (DAY_S, 0)))
    if not is_open:
        ctl("call", *SETSLOT.split(), "STABLE")
    if server == "shoal" or not is_open:
        ctl("fix", "--dry-run", "--patience=0", status=1)
    [found] = ctl.json(*FIX, "--out", plan := str(tmp_path / "plan"))["collisions"]
    assert max(copy["idle_s"] or 0 for copy in found["copies"]) >= DAY_S - 1
    ctl("apply", plan, "--yes")
    assert send(port if is_open else port + 1, "GET a") == last


def test_a_refused_migrate_makes_neither_copy_the_newer(ctl: Any, create: Create) -> None:
    port = create(2, 0, LRU)
    two_values(port, DAY_S, 2 * DAY_S)
    with Redis(port=port + 1) as source, pytest.raises(ResponseError, match="BUSYKEY"):
        source.migrate("127.0.0.1", port, "a", 0, 60_000)
    ctl(*FIX, status=1)
    assert (send(port, "ASKING", "GET a"), send(port + 1, "GET a")) == ("other", "owner")


def test_idle_times_count_under_the_default_policy_only_if_they_are_tracked(ctl: Any, create: Create) -> None:
    port = create(2, 0, "--node-option=track-idle-time=yes")
    two_values(port, 0, DAY_S)
    ctl(*FIX)
    assert send(port, "GET a") == "other"

    ctl("set-config", "track-idle-time", "no", "--yes")
    half_move(port, port + 1, "COPY")
    send(port, "OBJECT IDLETIME a")
    send(port + 1, "ASKING", "OBJECT IDLETIME a")
    write(port, "older", DAY_S)
    write(port + 1, "newer", 0)
    assert "does not record" in " ".join(ctl(*FIX, status=1).split())
    assert send(port, "GET a") == "older"


@pytest.mark.slow
@pytest.mark.parametrize(
    "why", ["does not record", "its start", pytest.param("its policy", marks=pytest.mark.slow)]
)
def test_both_copies_stay_if_an_idle_time_may_have_been_reset(ctl: Any, create: Create, why: str) -> None:
    port = create(2, 0, LRU)
    two_values(port, 2 * DAY_S, DAY_S)
    ctl("call", *SETSLOT.split(), "STABLE")
    if why == "its start":
        ctl("stop", str(port + 1))
        ctl("start")
    else:
        send(port, "CONFIG SET maxmemory-policy noeviction")
    if why == "its policy":
        send(port, "CONFIG SET maxmemory-policy allkeys-lru")
    said = " ".join(ctl(*FIX, status=1).split())
    assert (send(port + 1, "GET a"), send(port, "KEYS a")) == ("owner", ["a"])
    assert why in said
    assert "--keep source | target" in said
