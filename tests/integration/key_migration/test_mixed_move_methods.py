"""One change moves some slots key by key and others atomically, and a node cannot do both at once."""

from collections.abc import Callable
from typing import Any

import pytest
import trio

from ctl.errors import CtlError
from ctl.slots.execute import move_step
from ctl.slots.execute.slot_move import KeyMover
from gossip.slots import database_slot, key_slot
from seeded import slow_after
from shoal.testing import Cluster

KEYS = 10_000
SLOTS = f"{key_slot(b'b')},{database_slot(1)}"


@pytest.mark.parametrize("then", slow_after(2, [None, "resume", "rollback"]))
def test_a_database_moves_while_another_source_has_a_slot_open(
    ctl: Callable[..., str], monkeypatch: pytest.MonkeyPatch, then: str | None
) -> None:
    is_open = trio.Event()
    carry, mover_class = KeyMover._carry, move_step.mover_class

    async def carry_or_fail(*args: Any, **options: Any) -> None:
        if then:
            raise CtlError("interrupted with an open slot")
        is_open.set()
        await carry(*args, **options)

    async def choose_late(*args: Any) -> Any:
        await is_open.wait()
        return await mover_class(*args)

    with Cluster(replicas=0, proxy=True, config={"cluster-node-timeout": 15_000}) as cluster:
        first, second, target = cluster.primaries
        first.call("MSET", *(f"{{b}}{number // 2}" for number in range(2 * KEYS)))
        common = ("--dir", str(cluster.directory), "--yes")
        with monkeypatch.context() as patch:
            patch.setattr(KeyMover, "_carry", carry_or_fail)
            if then != "rollback":
                patch.setattr(move_step, "mover_class", choose_late)
            options = ("--slot", SLOTS, "--to", target.address, "--no-atomic")
            ctl("reshard", *options, *common, status=1 if then else 0)
        if then:
            ctl(then, *common)
        owners = (first, second) if then == "rollback" else (target, target)
        assert (cluster.primary_of("b"), cluster.primary_of("{1}")) == owners
        assert owners[0].call("CLUSTER", "COUNTKEYSINSLOT", key_slot(b"b")) == KEYS
