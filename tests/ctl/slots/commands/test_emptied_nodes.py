"""A primary that gives away its last slot copies the receiver, so it must hold nothing else."""

from typing import Any

import pytest

from ctl.errors import CtlError
from ctl.local.execute import cluster as local
from programs import program
from small_clusters import SETSLOT, Create, half_move, send
from waiting import wait_until

pytestmark = pytest.mark.guarantee

LIBRARY = "#!lua name=one\nredis.register_function('f', function() return 1 end)"


def with_empty_primary(ctl: Any, create: Create) -> tuple[int, tuple[str, ...]]:
    """The first node's port, and the command that gives slot 0 to the second."""
    port = create(1, 0, "--server", program("redis-server"))
    ctl("add-node", "--yes")
    return port, ("reshard", "--from", str(port), "--to", str(port + 1), "--slot", "0", "--yes")


@pytest.mark.parametrize(
    ("verb", "other_slot"),
    [("fix", "closed"), pytest.param("fix", "open", marks=pytest.mark.slow), ("resume", "open")],
)
def test_a_last_slot_leaves_after_the_other_keys(
    ctl: Any, create: Create, verb: str, other_slot: str
) -> None:
    port, reshard = with_empty_primary(ctl, create)
    ctl(*reshard)
    half_move(port, port + 1)
    if other_slot == "closed":
        ctl("call", *SETSLOT.split(), "STABLE")
    send(port, f"CLUSTER SETSLOT 0 IMPORTING {send(port + 1, 'CLUSTER MYID')}")
    send(port + 1, f"CLUSTER SETSLOT 0 MIGRATING {send(port, 'CLUSTER MYID')}")
    if verb == "resume":
        assert "may have the only copy" in ctl("resume", status=1)
    ctl("fix", "--yes")
    assert send(port if other_slot == "closed" else port + 1, "GET a") == "kept"


@pytest.mark.slow
def test_a_rollback_empties_no_node_with_other_keys(
    ctl: Any, create: Create, monkeypatch: pytest.MonkeyPatch
) -> None:
    port, reshard = with_empty_primary(ctl, create)
    half_move(port, port + 1)
    ctl("call", *SETSLOT.split(), "STABLE")

    def fail(*_: object) -> None:
        raise CtlError("interrupted")

    with monkeypatch.context() as patch:
        patch.setattr("ctl.changes.execute.change.agreed", fail)
        ctl(*reshard, status=1)
    assert "may have the only copy" in ctl("rollback", "--yes", status=1)
    ctl("fix", "--yes")
    ctl("rollback", "--yes")
    assert send(port, "GET a") == "kept"


def test_the_only_copy_of_a_library_is_not_removed(ctl: Any, create: Create) -> None:
    port = create(2, 0)
    ctl("call", "--node", str(port), "FUNCTION", "LOAD", LIBRARY)
    assert "only copy of the function library one" in ctl("remove-node", str(port), "--yes", status=1)
    ctl("call", "--node", "primaries", "FUNCTION", "LOAD", "REPLACE", LIBRARY)
    ctl("remove-node", str(port), "--dry-run")


@pytest.mark.slow
def test_an_emptied_primary_does_not_take_its_replica_along(ctl: Any, create: Create) -> None:
    port = create(2, 0, "--server", program("redis-server")) + 1
    ctl("add-node", "--replica-of", str(port), "--yes")
    send(port + 1, "CONFIG SET masteruser nobody masterauth x")
    ctl("stop", str(port))
    (ctl.directory / str(port) / "dump.rdb").unlink()
    local.launch(ctl.cluster, ctl.cluster.nodes[1:2])
    wait_until(
        lambda: "state:ok" in ctl("call", f"--node={port}", "CLUSTER", "INFO", status=None), "it is up"
    )
    assert "may have the only copy" in ctl("remove-node", str(port), "--dry-run", status=1)


@pytest.mark.slow
def test_fix_empties_no_node_with_the_only_copy_of_a_library(ctl: Any, create: Create) -> None:
    port, reshard = with_empty_primary(ctl, create)
    ctl(*reshard)
    ctl("call", f"--node={port + 1}", "FUNCTION", "LOAD", LIBRARY)
    send(port, f"CLUSTER SETSLOT 0 IMPORTING {send(port + 1, 'CLUSTER MYID')}")
    send(port + 1, f"CLUSTER SETSLOT 0 MIGRATING {send(port, 'CLUSTER MYID')}")
    for code in (LIBRARY.replace("1", "2"), LIBRARY):
        assert "function library one" in ctl("fix", "--yes", status=1)
        ctl("call", f"--node={port}", "FUNCTION", "LOAD", "REPLACE", code)
    ctl("fix", "--yes")


@pytest.mark.slow
def test_a_rollback_of_the_last_slot_keeps_the_library_and_the_role(ctl: Any, create: Create) -> None:
    port, reshard = with_empty_primary(ctl, create)
    ctl(*reshard)
    ctl("call", f"--node={port + 1}", "FUNCTION", "LOAD", LIBRARY)
    send(port, f"CLUSTER SETSLOT 0 IMPORTING {send(port + 1, 'CLUSTER MYID')}")
    send(port + 1, f"CLUSTER SETSLOT 0 MIGRATING {send(port, 'CLUSTER MYID')}")
    assert "function library one" in ctl("rollback", "--yes", status=1)
    ctl("call", f"--node={port}", "FUNCTION", "LOAD", LIBRARY)
    ctl("rollback", "--yes")
    assert send(port + 1, "INFO")["role"] == "master"
    assert send(port + 1, "FUNCTION LIST")
