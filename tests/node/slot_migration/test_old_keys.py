"""Old keys are deleted only if nothing has changed while their owner was asked."""

from unittest.mock import AsyncMock, MagicMock

import pytest
from trio.testing import wait_all_tasks_blocked

from gossip.slots import SlotSet
from node.slot_migration.old_keys import OldKeys

SLOTS = SlotSet([7])


@pytest.mark.parametrize("meanwhile", ["nothing", "the slot returns", "a demotion"])
async def test_keys_stay_if_they_are_no_longer_old(nursery, meanwhile: str) -> None:
    async def has_the_key(_commands: object) -> list[object]:
        if meanwhile == "the slot returns":
            state.me.slots = SLOTS
        elif meanwhile == "a demotion":
            old_keys.forget()
        return ["OK", 1]

    owner, cluster, cleanup = AsyncMock(pipeline=has_the_key), MagicMock(), MagicMock()
    owner.__aenter__.return_value, owner.call.return_value = owner, b"uptime_in_seconds:0"
    state = cluster.core.state
    state.assigned, state.me.slots = SLOTS, SlotSet()
    state.owners_of.return_value = [(MagicMock(unreachable=False), SLOTS)]
    context = MagicMock(databases=[MagicMock(slot_batches=lambda *_: [[b"key"]])])
    peers = MagicMock(connect=AsyncMock(return_value=owner))
    old_keys = OldKeys(context, cluster=cluster, peers=peers, cleanup=cleanup, propagate=MagicMock())
    old_keys.found(SLOTS)
    nursery.start_soon(old_keys.run)
    await wait_all_tasks_blocked()
    assert cleanup.take.called == (meanwhile == "nothing")
