"""A restore to a moment at which clients write and slots move loses no key, and is as exact as promised.

Neither it nor a backup has half of a transaction across shards.
"""

import os
import threading
from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from functools import partial
from itertools import cycle, pairwise
from pathlib import Path
from random import Random

import pytest

from archiving import Archiver, as_argument, now_ms
from ctl.backup.plan.archive.records import Checkpoint
from gossip.slots import database_slot, key_slot
from random_commands.data_set import Location
from waiting import PACE_S, wait_until
from whole_cluster.deployment import Deployment
from whole_cluster.effects import Effects
from whole_cluster.operator import CtlFailedError, Operator
from whole_cluster.scenario import Setup
from whole_cluster.session import Session

MOMENTS = 15 if "SHOAL_SOAK_S" in os.environ else 2  # of each kind
DATABASES = (0, 1)
TAGS = [b"{%d}" % number for number in range(8)]
KEYS = [b"%s%d" % (tag, number) for number in range(100) for tag in TAGS]
MOVING_SLOTS = {database_slot(1), *map(key_slot, TAGS[:6])}


@contextmanager
def writing(write: Callable[[int, threading.Event], None], arguments: Iterable[int]) -> Iterator[None]:
    """Runs `write` in a thread for each argument. Its event is set when the block ends."""
    ended = threading.Event()
    with ThreadPoolExecutor() as pool:
        writers = [pool.submit(write, each, ended) for each in arguments]
        try:
            yield
        finally:
            ended.set()
    for writer in writers:
        writer.result()


class Counters:
    """Increments some keys of each slot in turn, and notes when each write was sent and acknowledged."""

    def __init__(self, deployment: Deployment) -> None:
        self._deployment = deployment
        self._sent_ms: dict[Location, list[int]] = defaultdict(list)
        self._acknowledged_ms: dict[Location, list[int]] = defaultdict(list)
        for database in DATABASES:
            with deployment.connect(deployment.proxy_port, ("SELECT", database)) as cluster:
                cluster.ask([("SET", key, 0) for key in KEYS])

    def count(self, database: int, ended: threading.Event) -> None:
        keys = cycle(KEYS[: 3 * len(TAGS)])
        with closing(Session(self._deployment, Random(0), "default", False, database, 2)) as session:
            while not ended.wait(PACE_S):
                key = next(keys)
                self._sent_ms[database, key].append(now_ms())
                assert session.call("INCR", key) == len(self._sent_ms[database, key])
                self._acknowledged_ms[database, key].append(now_ms())

    def possible(self, at: Location, first_ms: int, last_ms: int) -> range:
        """The values that a key may have had between these times."""
        least = bisect_left(self._acknowledged_ms[at], first_ms)
        return range(least, bisect_right(self._sent_ms[at], last_ms) + 1)


def checkpoints_since(archiver: Archiver, first_ms: int) -> list[Checkpoint]:
    return [each for each in archiver.records() if isinstance(each, Checkpoint) and each.time_ms >= first_ms]


def with_split_slots(checkpoints: list[Checkpoint]) -> list[Checkpoint]:
    return [each for each in checkpoints if any(shard.importing for shard in each.shards)]


def around_handovers(checkpoints: list[Checkpoint]) -> list[Checkpoint]:
    """The last ones before slots changed their owner, and the first ones after."""
    return [
        each
        for before, after in pairwise(checkpoints)
        if {shard.slots for shard in before.shards} != {shard.slots for shard in after.shards}
        for each in (before, after)
    ]


def reshard_repeatedly(operator: Operator, first_ms: int, *, is_atomic: bool) -> list[Checkpoint]:
    """Goes on until enough checkpoints have caught slots in motion, and returns those."""
    targets = cycle(range(operator.deployment.setup.shards))
    options, select = ((), around_handovers) if is_atomic else (("--no-atomic",), with_split_slots)

    def reshard() -> list[Checkpoint]:
        target = operator.deployment.shard(next(targets))
        slots = ",".join(str(slot) for slot in MOVING_SLOTS if slot not in target.slots)
        operator.change("reshard", "--slot", slots, "--to", target.primary.port, *options)
        caught = select(checkpoints_since(operator.archiver, first_ms))
        return caught if len(caught) >= 3 * MOMENTS else []

    return wait_until(reshard, "checkpoints are taken while slots move", timeout_s=60 * MOMENTS)


def restored(operator: Operator, folder: Path, time_ms: int) -> dict[Location, int]:
    values = {}
    with operator.deployment.connect(operator.deployment.proxy_port) as cluster:
        cluster.call("FLUSHALL")
        operator.ctl("restore", folder, "--at", as_argument(time_ms), "--yes")
        for database in DATABASES:
            _, count, found = cluster.ask([("SELECT", database), ("DBSIZE",), ("MGET", *KEYS)])
            assert (count, found.count(None)) == (len(KEYS), 0), f"database {database} has other keys"
            values |= {(database, key): int(value) for key, value in zip(KEYS, found, strict=True)}
    return values


@pytest.mark.parametrize("is_atomic", [True, False], ids=["atomic", "key by key"])
@pytest.mark.slow
def test_restores_during_reshards(certificates: Path, tmp_path: Path, is_atomic: bool) -> None:
    effects = Effects.REROUTES | Effects.SPLITS_SLOTS
    setup = Setup(replicas=0, slow_snapshots=is_atomic, archive="1d")
    deployment = Deployment(setup, effects, certificates, tmp_path / "run.log")
    deployment.effects = effects
    operator, rng = Operator(deployment, tmp_path), Random(0)
    with deployment.running():
        counters = Counters(deployment)
        with writing(counters.count, DATABASES), operator.archiver as archiver:
            first_ms = archiver.moment()
            caught = reshard_repeatedly(operator, first_ms, is_atomic=is_atomic)
        checkpoints, periods = checkpoints_since(archiver, 0), archiver.index().periods
        times_ms = [each.time_ms for each in rng.sample(caught, MOMENTS)]
        times_ms += [rng.randint(each.first_ms, each.last_ms) for each in rng.choices(periods, k=MOMENTS)]
        for time_ms in times_ms:
            last = [each for each in checkpoints if each.time_ms <= time_ms][-1]
            for at, value in restored(operator, archiver.folder, time_ms).items():
                assert value in counters.possible(at, last.time_ms - last.within_ms, time_ms), (at, last)


def transfer(deployment: Deployment, seed: int, ended: threading.Event) -> None:
    """One account pays all the others, so every shard takes part and the total stays 0."""
    rng = Random(seed)
    with closing(Session(deployment, rng, "default", True, 0, 2)) as session:
        while not ended.is_set():
            payer, amount = rng.choice(TAGS), rng.randrange(1, 1_000_000)
            payments = [("DECRBY", payer, amount * len(TAGS)), *(("INCRBY", each, amount) for each in TAGS)]
            assert session.send(payer, ("MULTI",), *payments, ("EXEC",))[-1].startswith(b"*")


def restored_balances(operator: Operator, *origin: object) -> list[int]:
    with operator.deployment.connect(operator.deployment.proxy_port) as cluster:
        cluster.call("FLUSHALL")
        operator.ctl("restore", *origin, "--yes")
        return [int(each) for each in cluster.call("MGET", *TAGS)]


@pytest.mark.slow
@pytest.mark.parametrize("cache", [False, True], ids=["default", "cache"])
def test_transfers_across_shards_keep_their_total(certificates: Path, tmp_path: Path, cache: bool) -> None:
    def back_up() -> Path | None:
        """On a busy machine, a backup may give up the clean cut and say so."""
        directory = tmp_path / f"backup-{now_ms()}"
        try:
            said = operator.ctl("backup", directory)
        except CtlFailedError as failed:
            if "in part" not in (said := str(failed)):
                raise
        return None if "in part" in said else directory

    setup = Setup(replicas=0, cache=cache, archive="1d")
    deployment = Deployment(setup, Effects.NONE, certificates, tmp_path / "run.log")
    operator = Operator(deployment, tmp_path)
    with deployment.running():
        assert len({deployment.cluster.primary_of(each).port for each in TAGS}) == deployment.setup.shards
        with writing(partial(transfer, deployment), range(2)):
            wait_until(lambda: deployment.cluster.primary_of(TAGS[0]).call("EXISTS", TAGS[0]))
            backups = [wait_until(back_up, "a backup is cut cleanly") for _ in range(2 * MOMENTS)]
            with operator.archiver as archiver:
                times = [as_argument(archiver.moment()) for _ in range(MOMENTS)]
        for origins in ([(each,) for each in backups], [(archiver.folder, "--at", each) for each in times]):
            balances = [restored_balances(operator, *each) for each in origins]
            assert not any(map(sum, balances)), (origins, balances)
            assert balances[0] != balances[-1], "no transfer ran meanwhile"
