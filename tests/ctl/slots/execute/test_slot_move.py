"""ctl.slots.execute.slot_move: groups of slots between real nodes."""

from typing import Any

import pytest
import trio

from ctl.changes.execute.journal.leftovers import Leftovers, SlotKey
from ctl.core.execute.connect.fleet import Credentials, Fleet
from ctl.errors import CtlError
from ctl.slots.execute import slot_move
from ctl.slots.execute.slot_move import (
    KeyConflictError,
    KeyMover,
    KeysInDoubtError,
    MigrateBatch,
    MovedKeys,
    MoveRoute,
    SizedKey,
    agreed,
    groups,
    route_between,
)
from ctl.snapshot import Address, parse_info
from node.resp.client import ReplyError

SLOTS = [100, 101, 102]


def unlocked() -> None:
    """A lock check: nobody else changes these clusters."""


def test_groups_are_ascending_and_bounded() -> None:
    assert list(groups([5, 1, 3], 2)) == [[1, 3], [5]]


def test_pipelines_are_bounded_and_a_large_batch_goes_alone(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(slot_move, "PIPELINE_KEYS", 4)
    monkeypatch.setattr(slot_move, "PIPELINE_BYTES", 100)
    small = [MigrateBatch(0, 1, [b"k"] * 2, 10) for _ in range(3)]
    large = MigrateBatch(0, 2, [b"big"], 5000)
    assert list(slot_move._pipelines([*small[:2], large, small[2]])) == [small[:2], [large], [small[2]]]


async def ends(three: Any) -> tuple[MoveRoute, list[Address]]:
    snapshot = await three.look()
    owner = {slot: m for m in snapshot.primaries for slot in m.line.slots}
    source = owner[SLOTS[0]]
    target = next(m for m in snapshot.primaries if m.node_id != source.node_id)
    return route_between(snapshot, source.node_id, target.node_id), three.addresses


async def test_all_keys_arrive_and_all_nodes_agree(three: Any) -> None:
    route, nodes = await ends(three)
    keys = {}
    for slot in SLOTS:
        keys.update(await three.put(route.source, slot, 450))
    reports: list[MovedKeys] = []
    async with Fleet(Credentials()) as fleet:
        await KeyMover(fleet, nodes, Credentials(), reports.append, check_lock=unlocked).move(route, SLOTS)
        await agreed(fleet, nodes, dict.fromkeys(SLOTS, route.target_id))
    assert await three.values(route.target, keys) == keys
    assert [await three.call(route.source, "CLUSTER", "COUNTKEYSINSLOT", slot) for slot in SLOTS] == [0] * 3
    assert sum(each.keys for each in reports) == len(keys)
    assert sum(each.slots for each in reports) == 3
    assert sum(each.size_bytes for each in reports) > 50 * len(keys)


async def test_moving_again_is_harmless(three: Any) -> None:
    route, nodes = await ends(three)
    async with Fleet(Credentials()) as fleet:
        mover = KeyMover(fleet, nodes, Credentials(), check_lock=unlocked)
        await mover.move(route, SLOTS)
        await mover.move(route, SLOTS)
        await agreed(fleet, nodes, dict.fromkeys(SLOTS, route.target_id))


async def test_a_slot_of_a_third_node_is_not_touched(three: Any) -> None:
    route, nodes = await ends(three)
    snapshot = await three.look()
    third = next(m for m in snapshot.primaries if m.node_id not in (route.source_id, route.target_id))
    theirs = next(iter(third.line.slots))
    async with Fleet(Credentials()) as fleet:
        with pytest.raises(CtlError, match=f"slot {theirs} is owned neither by"):
            await KeyMover(fleet, nodes, Credentials(), check_lock=unlocked).move(route, [theirs])


async def test_a_large_key_is_a_batch_of_its_own(three: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    route, nodes = await ends(three)
    keys = await three.put(route.source, SLOTS[0], 20)
    large = next(iter(keys))
    await three.call(route.source, "SET", large, b"x" * 200_000)
    monkeypatch.setattr(slot_move, "BATCH_BYTES", 10_000)
    reports: list[MovedKeys] = []
    async with Fleet(Credentials()) as fleet:
        await KeyMover(fleet, nodes, Credentials(), reports.append, check_lock=unlocked).move(route, SLOTS)
    assert [each.keys for each in reports if each.size_bytes > 200_000] == [1]


async def test_a_different_copy_is_replaced_only_if_it_is_a_known_leftover(three: Any) -> None:
    """Between the target's answer and the deletion at the source, the key is on both sides."""
    route, nodes = await ends(three)
    slot = SLOTS[0]
    keys = await three.put(route.source, slot, 3)
    first, second, _ = keys
    await three.call(route.target, "CLUSTER", "SETSLOT", slot, "IMPORTING", route.source_id)
    await three.call(route.source, "CLUSTER", "SETSLOT", slot, "MIGRATING", route.target_id)
    copy = ("MIGRATE", route.reach.host, route.reach.port, "", 0, 5000, "COPY", "KEYS", first, second)
    await three.call(route.source, *copy)
    await three.call(route.source, "SET", second, "newer")
    keys[second] = b"newer"
    async with Fleet(Credentials()) as fleet:
        leftovers = Leftovers()
        mover = KeyMover(fleet, nodes, Credentials(), check_lock=unlocked, leftovers=leftovers)
        current = parse_info((await three.call(route.source, "INFO")).decode())["master_replid"]
        for replication_id in (current, "before a restart"):  # at first the key is not in doubt
            leftovers.set_clean([slot], replication_id)
            with pytest.raises(KeyConflictError, match="with different values") as caught:
                await mover.move(route, [slot])
            assert caught.value.key == second
            # Neither was changed.
            assert await three.values(route.source, {second: b""}) == {second: b"newer"}
            leftovers.doubt([SlotKey(0, slot, second)])
        leftovers.set_clean([slot], current)
        await mover.move(route, [slot])
    assert await three.values(route.target, keys) == keys


class Unanswered(Fleet):
    """The target stores the keys of the first MIGRATE, which times out. `writes` precede the second."""

    def __init__(self, *writes: tuple[Address, Any]) -> None:
        super().__init__(Credentials())
        self.writes = writes
        self.calls = 0

    async def pipeline(self, address: Any, commands: Any, **options: Any) -> Any:
        if commands[0][0] == "MIGRATE":
            self.calls += 1
            if self.calls == 1:
                await super().pipeline(address, [(*args[:6], "COPY", *args[6:]) for args in commands])
                return [ReplyError("IOERR error or timeout reading to target instance")]
            for node, write in self.writes if self.calls == 2 else ():
                await super().pipeline(node, [("ASKING",), write])
        return await super().pipeline(address, commands, **options)


async def test_leftovers_in_a_half_moved_slot_are_replaced_or_reported(three: Any) -> None:
    route, nodes = await ends(three)
    source, target, slot = route.source, route.target, SLOTS[0]
    await three.call(source, "FLUSHALL")
    keys = await three.put(source, slot, 6)
    moved, changed, deleted, recreated, gone, _ = sorted(keys)
    await three.call(target, "CLUSTER", "SETSLOT", slot, "IMPORTING", route.source_id)
    await three.call(source, "CLUSTER", "SETSLOT", slot, "MIGRATING", route.target_id)
    await three.call(source, "MIGRATE", route.reach.host, route.reach.port, moved, 0, 60_000)
    async with Unanswered(
        (source, ("SET", changed, "new")),
        (source, ("DEL", deleted, recreated, gone)),
        (target, ("SET", recreated, "new")),
        (target, ("DEL", gone)),
    ) as fleet:
        with pytest.raises(KeysInDoubtError) as caught:
            await KeyMover(fleet, nodes, Credentials(), check_lock=unlocked).move(route, [slot])
        assert [key.name for key in caught.value.keys] == [deleted, recreated]
        await KeyMover(fleet, nodes, Credentials(), check_lock=unlocked).move(route, [slot])
    assert await three.values(target, keys) == keys | {changed: b"new", recreated: b"new", gone: None}


async def test_a_write_on_the_target_to_a_key_that_has_not_moved_stops_the_move(three: Any) -> None:
    """A script that follows the ASK for its declared key can do that."""
    route, nodes = await ends(three)
    [key] = await three.put(route.source, SLOTS[0], 1)

    class Written(Fleet):
        async def pipeline(self, address: Any, commands: Any, **options: Any) -> Any:
            if commands[0][0] == "MIGRATE":
                await super().pipeline(route.target, [("ASKING",), ("SET", key, "new", "NX")])
            return await super().pipeline(address, commands, **options)

    async with Written(Credentials()) as fleet:
        mover = KeyMover(fleet, nodes, Credentials(), check_lock=unlocked)
        with pytest.raises(KeyConflictError, match="with different values"):
            await mover.move(route, SLOTS[:1])
        await three.call(route.source, "DEL", key)
        await mover.move(route, SLOTS[:1])
    assert await three.call(route.target, "GET", key) == b"new"


def test_a_key_in_doubt_is_a_batch_of_its_own() -> None:
    keys = [SizedKey(0, 1, name, 0) for name in (b"a", b"b", b"c")]
    assert [batch.keys for batch in slot_move._batches(keys, {SlotKey(0, 1, b"b")})] == [[b"b"], [b"a", b"c"]]


@pytest.mark.parametrize("reply", [b"OK", ReplyError("ERR Target instance replied with error: BUSYKEY")])
async def test_keys_are_in_doubt_while_their_reply_is_overdue(autojump_clock: Any, reply: Any) -> None:
    node, leftovers = Address("127.0.0.1", 7000), Leftovers()

    class Slow(Fleet):
        async def pipeline(self, address: Any, commands: Any, **options: Any) -> Any:
            await trio.sleep(slot_move.OVERDUE_S + 1)
            assert leftovers.in_doubt == {SlotKey(0, 1, b"\xff")}
            return [reply]

    mover = KeyMover(Slow(Credentials()), [], Credentials(), check_lock=unlocked, leftovers=leftovers)
    await mover._exchange(MoveRoute("a", node, "b", node, node), [MigrateBatch(0, 1, [b"\xff"])], 0)
    assert not leftovers.in_doubt


async def test_an_equal_copy_among_other_keys_is_replaced(three: Any) -> None:
    route, nodes = await ends(three)
    keys = await three.put(route.source, SLOTS[0], 3)
    await three.call(route.target, "CLUSTER", "SETSLOT", SLOTS[0], "IMPORTING", route.source_id)
    await three.call(route.source, "MIGRATE", route.reach.host, route.reach.port, min(keys), 0, 5000, "COPY")
    async with Fleet(Credentials()) as fleet:
        await KeyMover(fleet, nodes, Credentials(), check_lock=unlocked).move(route, SLOTS[:1])
    assert await three.values(route.target, keys) == keys


async def test_an_unresponsive_node_stops_the_move(three: Any, free_port: Any) -> None:
    route, nodes = await ends(three)
    gone = MoveRoute(
        route.source_id, route.source, route.target_id, Address("127.0.0.1", free_port()), route.reach
    )
    async with Fleet(Credentials()) as fleet:
        with pytest.raises(CtlError, match="connection refused") as caught:
            await KeyMover(fleet, nodes, Credentials(), check_lock=unlocked).move(gone, SLOTS)
    assert caught.value.status == 3


async def test_the_lock_is_checked_before_any_change(three: Any) -> None:
    route, nodes = await ends(three)

    def refuse() -> None:
        raise CtlError("the lock is lost")

    async with Fleet(Credentials()) as fleet:
        with pytest.raises(CtlError, match="the lock is lost"):
            await KeyMover(fleet, nodes, Credentials(), check_lock=refuse).move(route, SLOTS)
    for node in nodes:
        nodes_text = await three.call(node, "CLUSTER", "NODES")
        assert b"[" not in nodes_text


async def test_a_slot_map_that_does_not_converge_is_reported(three: Any, mock_clock: Any) -> None:
    mock_clock.rate = 1
    _, nodes = await ends(three)
    async with Fleet(Credentials()) as fleet:
        with pytest.raises(CtlError, match=r"after 60 s .* does not know the new owner of slot 100 yet"):
            await agreed(fleet, nodes, {100: "f" * 40}, lambda _: mock_clock.jump(61), timeout_s=60)
        with pytest.raises(CtlError, match="after 0 s not all nodes have answered"):
            await agreed(fleet, nodes, {100: "f" * 40}, timeout_s=0)


class Recorder(Fleet):
    """Notes what is sent, and on which lane; every MIGRATE succeeds."""

    def __init__(self) -> None:
        super().__init__(Credentials())
        self.sent: list[tuple[int, str]] = []

    async def pipeline(
        self, address: Any, commands: Any, *, timeout_s: Any = None, lane: int = 0, db: int = 0
    ) -> Any:
        assert all(args[4] == db for args in commands if args[0] == "MIGRATE"), "to the same database"
        self.sent += [(lane, command[0]) for command in commands]
        return [b"OK" if command[0] == "MIGRATE" else 100 for command in commands]


@pytest.mark.parametrize("ours", [True, False])
async def test_a_shoal_source_is_not_measured_and_migrates_on_several_lanes(ours: bool) -> None:
    """MIGRATE stops a redis-server, so its keys are sent in batches of known size, one after another."""
    node = Address("127.0.0.1", 7000)
    route = MoveRoute("a" * 40, node, "b" * 40, Address("127.0.0.1", 7001), Address("127.0.0.1", 7001))
    reports: list[MovedKeys] = []
    fleet = Recorder()
    mover = KeyMover(fleet, [node], Credentials(), reports.append, check_lock=unlocked)
    if ours:
        mover._in_slices.add(node)
    listed = {
        (db, slot): [b"%d:%d" % (slot, number) for number in range(3)] for db in (0, 2) for slot in range(3)
    }
    assert await mover._send_listed(route, listed, 70.0) == ([], 18)
    migrated = [lane for lane, name in fleet.sent if name == "MIGRATE"]
    assert len(migrated) == 6
    assert set(migrated) == (set(range(slot_move.LANES)) if ours else {0})
    assert ("MEMORY" in {name for _, name in fleet.sent}) is not ours
    assert sum(each.size_bytes for each in reports) == 18 * (70 if ours else 100)


class Forgetful(Fleet):
    """A node that misses a replica's acknowledgement for so many pipelines."""

    def __init__(self, count: int) -> None:
        super().__init__(Credentials())
        self.left = count

    async def pipeline(self, address: Any, commands: Any, **options: Any) -> Any:
        self.left -= 1
        missed = ReplyError("NOREPLICAS Not enough good replicas to write.")
        return [missed if self.left >= 0 and number == 1 else b"OK" for number in range(len(commands))]


async def test_a_replica_that_dies_while_slots_are_opened_does_not_end_the_move() -> None:
    node = Address("127.0.0.1", 7000)
    stable = [(slot, "STABLE") for slot in SLOTS]
    await KeyMover(Forgetful(2), [node], Credentials(), check_lock=unlocked)._setslot(node, stable)
    with pytest.raises(CtlError, match="refused CLUSTER SETSLOT 101 STABLE: NOREPLICAS"):
        await KeyMover(Forgetful(3), [node], Credentials(), check_lock=unlocked)._setslot(node, stable)
