"""Runs a scenario: each verb under its faults, and then, unless it has got through, without them."""

from contextlib import ExitStack
from pathlib import Path
from random import Random

from live_imports import SYNC_AT_ONCE
from no_harm.jobs import FollowingJob, Job, World, job_for
from no_harm.machine import Machine
from no_harm.model import DATABASES, Source, read
from no_harm.scenario import Scenario, Step
from shoal.testing import Cluster
from waiting import standing_still

CONFIG = {
    **SYNC_AT_ONCE, "save": "", "cluster-databases": DATABASES, "cluster-node-timeout": 60_000,
    "proto-max-bulk-len": "1mb", "client-query-buffer-limit": "1mb", "notify-keyspace-events": "EA",
}  # fmt: skip
HARMLESS = {"large value", "source's clock", "target's clock"}
"""A verb must succeed in spite of these."""
FOLLOWED_FAULT_S = 2.5
"""How long a verb that follows runs under its faults: enough for a backup to fall due."""


def run(scenario: Scenario, directory: Path) -> None:
    machine = Machine(directory)
    if scenario.has_store:
        stored = f'"{directory}/store/$BACKUP_NAME"'
        machine.environment |= {
            "SHOAL_STORE_WITH": f'install -D "$BACKUP_FILE" {stored}',
            "SHOAL_FETCH_WITH": f'cp {stored} "$BACKUP_FILE"',
            "SHOAL_REMOVE_WITH": f"rm {stored}",
        }
    with (
        Cluster(shards=2, replicas=0, config=CONFIG) as first,
        Cluster(shards=3, replicas=0, config=CONFIG) as target,
    ):
        source = Source(first, Random(scenario.seed))
        world = World(machine, source, target, scenario.keep_last, Random(scenario.seed))
        for number, step in enumerate(scenario.steps, 1):
            print(f"--- step {number}: {step}")
            try:
                _run_step(world, step)
            except Exception as error:
                error.add_note(f"in step {number} of {scenario}")
                raise


def _run_step(world: World, step: Step) -> None:
    source = world.source
    source.write(max(2, 40 - len(source.data)))
    _set_node_clocks(world, step)
    if "large value" in step.faults and not step.follows:
        source.add_large_value(step.faults["large value"])
    job = job_for(world, step)
    if not _run_verb(job, step):
        _run_verb(job, Step(step.verb, {}))
    source.require_snapshot(read(source.cluster), [source.data], "the source has changed")


def _run_verb(job: Job, step: Step) -> bool:
    """Returns whether it has done all of its work."""
    machine = job.machine
    follower = job if isinstance(job, FollowingJob) and step.follows else None
    impatience = ("--timeout", 2) if "source stalls" in step.faults else ()
    with ExitStack() as faults:
        if not step.at_send:
            _strike(job.world, step, faults)
        before = job.source.data
        with machine.running(*job.arguments, *impatience):
            if follower and step.at_send:
                follower.catch_up()
            if has_struck := bool(step.faults) and machine.freeze_at_send(step.at_send or 1):
                if step.at_send:
                    _strike(job.world, step, faults)
                _stall(job.world, step)
            may_fail = bool(
                impatience or ((has_struck or not step.at_send) and step.faults.keys() - HARMLESS)
            )
            is_complete = True
            if follower:
                machine.run_for(FOLLOWED_FAULT_S if may_fail else 0)
                if is_complete := step.outlasts or not may_fail:
                    faults.close()
                    is_complete = follower.catch_up()
            status = machine.interrupt() if follower else machine.status()
    is_done = is_complete and status == 0
    assert is_done or may_fail, f"without a fault, {step.verb} fails: {machine.output}"
    job.judge(status, [before, job.source.data])
    return is_done


def _set_node_clocks(world: World, step: Step) -> None:
    """They are wrong for a whole step, because setting them changes the keys' remaining time."""
    for cluster, fault in ((world.source.cluster, "source's clock"), (world.target, "target's clock")):
        for node in cluster.nodes:
            node.call("DEBUG", "CLOCK-OFFSET", 1000 * step.faults.get(fault, 0))


def _strike(world: World, step: Step, lifting: ExitStack) -> None:
    """ctl is frozen, or has not started."""
    machine, source = world.machine, world.source
    for fault, amount in step.faults.items():
        if fault == "ctl's clock":
            machine.clock_ahead_s.set(amount)
            lifting.callback(machine.clock_ahead_s.set, 0)
        elif fault == "full disk":
            lifting.enter_context(machine.full_disk(amount))
        elif fault in ("flush", "empty restart"):
            source.empty(amount, by_restart=fault != "flush")
            _set_node_clocks(world, step)
        elif fault == "large value" and step.follows:
            source.add_large_value(amount)
    if step.follows or not step.at_send:
        source.write(world.rng.randrange(3))


def _stall(world: World, step: Step) -> None:
    """Thaws ctl after its own stall. Those of the nodes follow."""
    world.machine.run_for(step.faults.get("ctl stalls", 0))
    for cluster, fault in ((world.source.cluster, "source stalls"), (world.target, "target stalls")):
        if fault in step.faults:
            with standing_still(world.rng.choice(cluster.nodes).pid):
                world.machine.thaw()
                world.machine.run_for(step.faults[fault])
    world.machine.thaw()
