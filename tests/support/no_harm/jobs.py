"""For each verb: its arguments, what exit status 0 promises, and what must be left after any run."""

import json
import shutil
from abc import ABC, abstractmethod
from dataclasses import dataclass, field
from pathlib import Path
from random import Random

from archiving import Archiver, as_argument, now_ms
from ctl.backup.plan.archive.index import GAP_MS
from ctl.errors import CtlError
from no_harm.machine import Machine
from no_harm.model import Data, Source, differences, read
from no_harm.scenario import Step
from shoal.testing import Cluster


@dataclass
class World:
    """`backups` has all that the series ever had, by number. `moments` are times that the archive reached."""

    machine: Machine
    source: Source
    target: Cluster
    keep_last: int
    rng: Random
    backups: dict[int, tuple[Path, Data]] = field(default_factory=dict)
    moments: dict[int, Data] = field(default_factory=dict)

    @property
    def series(self) -> Path:
        return self.machine.disk / "series"

    @property
    def archive(self) -> Path:
        return self.machine.disk / "archive"

    def succeed(self, *arguments: object) -> None:
        with self.machine.running(*arguments):
            assert self.machine.status() == 0, f"without a fault, {arguments[0]} fails: {self.machine.output}"

    def clear_target(self) -> None:
        for node in self.target.nodes:
            node.call("FLUSHALL")

    def restored(self, *origin: object) -> Data:
        self.clear_target()
        self.succeed("restore", *origin, "--addr", self.target.nodes[0].address)
        return read(self.target)


class Job(ABC):
    """One step. ctl runs under its faults, and again without them if that has failed."""

    arguments: tuple[object, ...]

    def __init__(self, world: World, step: Step) -> None:
        self.world, self.step = world, step
        self.machine, self.source = world.machine, world.source
        self.source_address = world.source.cluster.nodes[0].address
        self.target_address = world.target.nodes[0].address
        self.prepare()

    @abstractmethod
    def prepare(self) -> None:
        """Sets `arguments`."""

    @abstractmethod
    def judge(self, status: int, states: list[Data]) -> None:
        """`states` are the source's before and after the run. The faults have been lifted."""


class FollowingJob(Job):
    @abstractmethod
    def catch_up(self) -> bool:
        """Waits until ctl has all writes. Returns False if it exits instead."""


class Import(FollowingJob):
    def prepare(self) -> None:
        faults = self.step.faults
        self._shift_ms = 1000 * (faults.get("target's clock", 0) - faults.get("source's clock", 0))
        self._arrived: Data = {}
        self.arguments = (
            *self.step.verb.split(),
            self.source_address,
            "--addr",
            self.target_address,
            "--replace",
        )
        self.world.clear_target()
        shutil.rmtree(self.machine.disk / "shoal", ignore_errors=True)  # the journals of earlier steps
        self._is_resumed = self.step.follows or "--cutover" in self.step.verb
        if self._is_resumed:
            self._rehearse()

    def _rehearse(self) -> None:
        """Gives the step an earlier import to resume, and so a copy to lose."""
        with self.machine.running(*("--live" if each == "--cutover" else each for each in self.arguments)):
            assert self.catch_up(), "without a fault, the import exits"
            assert self.machine.interrupt() == 0, "without a fault, the import fails"
        self.source.write()

    def catch_up(self) -> bool:
        def has_all() -> bool:
            if "--scan" in self.step.verb and "the copy is complete" not in self.machine.output:
                return False
            return not self._differences(read(self.world.target), [self.source.data])

        for _ in range(2):  # the first writes may arrive with the snapshot
            self.source.write(1)
            if not self.machine.run_until(has_all, "the import catches up"):
                return False
            self._require_no_loss(read(self.world.target))
        return True

    def judge(self, status: int, states: list[Data]) -> None:
        self._require_no_loss(copy := read(self.world.target))
        if status == 0:
            wrong = self._differences(copy, states[-1:] if self.step.follows else states)
            assert not wrong, f"exit status 0, but {wrong}"
            if "--cutover" in self.step.verb:
                self.world.succeed("import", self.source_address, "--reopen")
        if self._is_resumed and self.step.faults.keys() & {"flush", "empty restart"}:
            self.arguments += ("--leftovers", "keep" if copy.keys() & self.source.lost.keys() else "remove")

    def _differences(self, copy: Data, states: list[Data]) -> list[str]:
        """Once the source has lost keys, the operator keeps all leftovers, even those deleted before."""
        has_only_copy = bool(self._arrived.keys() & self.source.lost.keys())
        kept = self._arrived.keys() | self.source.lost.keys() if has_only_copy else self.source.lost.keys()
        surplus = kept - states[-1].keys()
        return differences({key: copy[key] for key in copy.keys() - surplus}, states, self._shift_ms)

    def _require_no_loss(self, copy: Data) -> None:
        """What has arrived stays, and only grows, unless a client has deleted it."""
        written = self.source.data | self.source.lost
        for key in copy.keys() & written.keys():
            assert written[key].extends(copy[key]), f"{key} is {copy[key]}, which the source never had"
        for key in self._arrived.keys() & written.keys():
            old, new = self._arrived[key], copy.get(key)
            assert new, f"the imported {key} is gone"
            assert new.extends(old), f"{key} was {old}, and is {new}"
        self._arrived = copy


class Backup(Job):
    def prepare(self) -> None:
        options = ("--addr", self.source_address, "--keep-last", self.world.keep_last)
        self.arguments = (*self.step.verb.split(), self.world.series, *options)

    def judge(self, status: int, states: list[Data]) -> None:
        """Even after a failure, whatever looks like a backup must be one."""
        backups = self.world.backups
        manifests = self.world.series.glob("[!.]*/manifest.json")
        there = {json.loads(each.read_bytes())["number"]: each.parent for each in manifests}
        added = there.keys() - backups.keys()
        assert added or status, "exit status 0, but there is no new backup"
        for number in added:
            backups[number] = there[number], self.world.restored(there[number])
            self.source.require_snapshot(backups[number][1], states, "the new backup differs")
        for number in filter(self._is_needed, backups.keys() - added):
            directory, data = backups[number]
            assert number in there, f"the backup {directory.name} is gone, and none replaces it"
            self.source.require_snapshot(self.world.restored(directory), [data], "an old backup has changed")

    def _is_needed(self, number: int) -> bool:
        """It is one of the last, or each later one has lost over half of the keys of a shard."""
        shards = range(len(self.source.cluster.nodes))
        own, *later = (
            [len(self.source.on_shard(shard, data)) for shard in shards]
            for each, (_, data) in self.world.backups.items()
            if each >= number
        )
        is_before_loss = all(any(2 * sizes[shard] < own[shard] for shard in shards) for sizes in later)
        return len(later) < self.world.keep_last or is_before_loss


class Archive(FollowingJob):
    def prepare(self) -> None:
        options = ("--addr", self.source_address, "--keep-last", self.world.keep_last, "--keep-changes", "2d")
        self.arguments = (*self.step.verb.split(), self.world.archive, *options)

    def catch_up(self) -> bool:
        self.source.write(1)
        reached_ms = now_ms()
        for _ in range(2):  # the first checkpoint may have read its offsets before the writes
            if not self.machine.run_until(lambda goal=reached_ms: self._end_ms() > goal, "the archive grows"):
                return False
            reached_ms = self._end_ms()
        self.world.moments[reached_ms] = self.source.data
        return True

    def judge(self, status: int, states: list[Data]) -> None:
        """An archiver promises the times that it lists, whatever its exit status."""
        moments, periods = self.world.moments, self._periods()
        for time_ms in moments:
            assert any(time_ms in each for each in periods), f"{as_argument(time_ms)} is no longer restorable"
        if end_ms := self._end_ms():
            possible = self.source.between(max([end_ms - GAP_MS, *moments]), end_ms)
            self._require("latest", possible)
        if earlier := [each for each in moments if moments[each] != self.source.data]:
            time_ms = self.world.rng.choice(earlier)
            self._require(as_argument(time_ms), [moments[time_ms]])

    def _require(self, time: str, states: list[Data]) -> None:
        copy = self.world.restored(self.world.archive, "--at", time)
        self.source.require_snapshot(copy, states, f"the archive differs at {time}")

    def _periods(self) -> list[range]:
        try:
            return [
                range(each.first_ms, each.last_ms + 1)
                for each in Archiver(self.world.archive).index().periods
            ]
        except CtlError:  # there is no archive yet
            return []

    def _end_ms(self) -> int:
        end_ms = max((each[-1] for each in self._periods()), default=0)
        assert end_ms < now_ms() + GAP_MS, "the archive ends in the future"
        return end_ms


class Restore(Job):
    """The cluster has a key of its own, and another value for one of the backup's."""

    def prepare(self) -> None:
        world = self.world
        if "--at" in self.step.verb:
            time_ms, self._wanted = world.rng.choice(list(world.moments.items()))
            origin: tuple[object, ...] = (world.archive, "--at", as_argument(time_ms))
        else:
            directory, self._wanted = world.backups[max(world.backups)]
            origin = (world.series if self._wanted else directory,)  # an empty backup has to be named
        self.arguments = ("restore", *origin, "--addr", self.target_address, "--replace")
        world.clear_target()
        for name in [b"own", *sorted(name for database, name in self._wanted if database == 0)][:2]:
            world.target.primary_of(name).call("SET", name, "own")
        self._before = read(world.target)

    def judge(self, status: int, states: list[Data]) -> None:
        complete = self._before | self._wanted
        wrong = differences(read(self.world.target), [self._before, complete] if status else [complete])
        assert not wrong, f"exit status {status}, and {wrong}"


def job_for(world: World, step: Step) -> Job:
    kinds = {"import": Import, "backup": Backup, "archive": Archive, "restore": Restore}
    return kinds[step.verb.split()[0]](world, step)
