"""Lineage against a model that walks back one byte at a time."""

import json

from hypothesis import given, settings
from hypothesis import strategies as st

from archive_folders import shard_file
from ctl.backup.plan.archive.lineage import Lineage
from ctl.backup.plan.archive.records import Branch, Chunk, Position, Resync

ACTIONS = ["log", "log", "miss", "branch", "unlogged branch", "resync", "backup", "restart"]
STEPS = st.lists(st.tuples(st.sampled_from(ACTIONS), st.integers(0, 3), st.integers(0, 4)), max_size=30)


class Model:
    """`streams` has the true history of each stream: for each byte, the stream that wrote it."""

    def __init__(self) -> None:
        self.lineage = Lineage()
        self.streams: dict[str, list[str]] = {"0": []}
        self.ends: dict[str, int] = {}
        self.snapshots: set[Position] = set()
        self.predecessors: dict[Position, Position] = {}

    def step(self, action: str, age: int, size: int) -> None:
        name = str(max(0, len(self.streams) - 1 - age))
        history = self.streams[name]
        end = len(history)
        earlier = max(end - size, end - history.count(name))
        if action in ("log", "miss"):
            history += [name] * size
        if action == "log":
            self.lineage.add(Chunk(Position(name, end), bytes(size)))
            self.predecessors |= {Position(name, at + 1): Position(name, at) for at in range(end, end + size)}
            self.ends[name] = end + size
        elif action.endswith("branch"):
            child = str(len(self.streams))
            self.streams[child] = history[:earlier]
            if action == "branch":
                self.lineage.add(Branch(child, Position(name, earlier)))
                self.predecessors[Position(child, earlier)] = Position(name, earlier)
                self.ends[child] = earlier
        elif action == "resync":
            self.lineage.add(Resync(shard_file("resync", end, name)))
            self.snapshots.add(Position(name, end))
        elif action == "backup":
            self.lineage.add_bases([shard_file("backup", earlier, name)])
            self.snapshots.add(Position(name, earlier))
        elif action == "restart":
            self.lineage = Lineage.from_json(json.loads(json.dumps(self.lineage.to_json())))

    def nearest_snapshot(self, position: Position | None) -> Position | None:
        while position is not None and position not in self.snapshots:
            position = self.predecessors.get(position)
        return position


@settings(max_examples=200, deadline=None)
@given(STEPS)
def test_a_path_exists_exactly_if_nothing_is_missing(steps: list[tuple[str, int, int]]) -> None:
    model = Model()
    for step in steps:
        model.step(*step)
    following = Lineage().with_ends_of(model.lineage)
    for name, history in model.streams.items():
        assert model.lineage.end_of(name) == following.end_of(name) == model.ends.get(name)
        for offset in range(len(history) + 2):
            position = Position(name, offset)
            assert following.path_to(position) is None
            if (path := model.lineage.path_to(position)) is None:
                assert model.nearest_snapshot(position) is None
                continue
            assert Position(path.base.replication_id, path.base.offset) == model.nearest_snapshot(position)
            replayed = model.streams[path.base.replication_id][: path.base.offset]
            for extent in path.extents:
                assert extent.start == len(replayed)
                replayed += [extent.replication_id] * (extent.end - extent.start)
            assert replayed == history[:offset]


def test_a_cycle_of_branches_has_no_path() -> None:
    lineage = Lineage()
    lineage.add(Branch("a", Position("b", 1)))
    lineage.add(Branch("b", Position("a", 1)))
    assert lineage.path_to(Position("a", 1)) is None
