"""Plays a scenario, one event in each round, and collects the failures.

It is a program, which `failures.measuring` starts in a private network.
"""

import os
import pickle
import sys
import threading
import time
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from random import Random

import psutil

from failures.cells import RETURN_S
from waiting import wait_until
from whole_cluster.load import LoadMeter
from whole_cluster.stalls.events import Player, note
from whole_cluster.stalls.excuses import Cause, Excuses, Round
from whole_cluster.stalls.machines import Machines
from whole_cluster.stalls.scenario import Event, Scenario
from whole_cluster.stalls.workloads import LargeValues, Ledger, Workload, workloads

PAUSE_S = 0.6
"""The mean time between two steps of a client."""
RUSHED_STEPS = 3


class Run:
    def __init__(self, scenario: Scenario, directory: Path) -> None:
        self.failures: list[tuple[str, str]] = []
        self._machines = Machines(
            scenario.setup, directory, sum(bool(each.restart) for each in scenario.events)
        )
        self._roles = self._machines.settle()
        self._excuses, self._rng, self._rush = Excuses(), Random(scenario.seed), threading.Event()
        self._large = LargeValues(self._machines, self._excuses, self._rng)
        self._workloads = [*workloads(self._machines, self._excuses, self._rng), self._large]
        self._clients = [client for workload in self._workloads for client in workload.clients]
        self._finished_s: dict[Callable[[], None], float] = {}  # when each step's latest complete run began

    def play(self, event: Event) -> None:
        note(f"{event} in {self._roles}")
        player = Player(self._machines, self._roles, self._large, self._rush)
        self._greet()
        with LoadMeter(self._machines.files) as meter, self._working(), self._checking("event"):
            self._await_service()
            player.play(event)
            back_s = max((each.end_s + RETURN_S for each in player.faults if each.is_failure), default=0)
            time.sleep(max(back_s - time.monotonic(), 0))
            self._machines.settle()
            self._await_service()
        if any(check == "event" for check, _ in self.failures):
            return
        played = Round(self._machines.setup, self._roles, self._machines.settle(), player.faults)
        self._roles = played.after
        self._excuses.add(played, meter.allowance_s, time.monotonic())
        note(f"the round ends with an allowance of {meter.allowance_s:.1f} s")
        self._greet()
        for workload in self._workloads:
            with self._checking("model"):
                self.failures += [("model", text) for text in workload.check(self._roles)]
        self.failures += self._unexcused()
        self.failures += [("failover", text) for text in self._needless_failovers(played)]
        self.failures += [("kept files", text) for text in self._unkept_writes(played)]
        self._machines.delete_kept()
        with self._checking("copies"):
            wait_until(self._are_copies_equal, "the replicas equal their primaries")

    @contextmanager
    def _checking(self, check: str) -> Iterator[None]:
        try:
            yield
        except Exception as error:  # noqa: BLE001
            traceback.print_exc()
            self.failures.append((check, f"{error} ({time.monotonic():.3f})" if error.args else repr(error)))

    def _greet(self) -> None:
        for client in self._clients:
            if client.shard is not None:
                client.machine = self._roles[client.shard].primary

    @contextmanager
    def _working(self) -> Iterator[None]:
        ended = threading.Event()
        threads = [
            threading.Thread(target=self._repeat, args=(workload, step, Random(self._rng.random()), ended))
            for workload in self._workloads
            for step in workload.steps
        ]
        for thread in threads:
            thread.start()
        yield
        ended.set()
        for thread in threads:
            thread.join()

    def _repeat(
        self, workload: Workload, step: Callable[[], None], rng: Random, ended: threading.Event
    ) -> None:
        with self._checking("reply"):
            rushed = 0
            while not ended.is_set():
                begin_s, rushed = time.monotonic(), rushed + 1 if self._rush.is_set() else 0
                step()
                if all(client.failed_s < begin_s for client in workload.clients):
                    self._finished_s[step] = begin_s
                    (self._rush if rushed < RUSHED_STEPS else ended).wait(rng.uniform(0, 2 * PAUSE_S))
                else:
                    ended.wait(PAUSE_S / 3)

    def _await_service(self) -> None:
        """Until every step has run once more without an error. So refusing all requests fails."""
        now_s, steps = time.monotonic(), [step for workload in self._workloads for step in workload.steps]
        wait_until(
            lambda: self.failures or all(self._finished_s.get(step, 0) > now_s for step in steps),
            "all clients are served",
        )

    def _unexcused(self) -> Iterator[tuple[str, str]]:
        for client in self._clients:
            for each in client.symptoms:
                if not self._excuses.cover(each):
                    yield each.kind.name.lower(), f"{each.text} ({each.begin_s:.3f} to {each.end_s:.3f})"
            client.symptoms.clear()

    def _needless_failovers(self, played: Round) -> Iterator[str]:
        for shard, (before, after) in enumerate(zip(played.before, played.after, strict=True)):
            if played.has_failed_over(shard) and not played.failures_of_primary(shard):
                yield f"the primary of shard {shard} has not failed, but {before} has become {after}"

    def _unkept_writes(self, played: Round) -> Iterator[str]:
        """A primary that is killed without an AOF has nothing to keep. The same goes for its successor."""
        for ledger in self._workloads:
            if not (isinstance(ledger, Ledger) and ledger.lost and played.has_failed_over(ledger.shard)):
                continue
            faults = played.failures_of_primary(ledger.shard) + played.kills_of_successors(ledger.shard)
            note(f"shard {ledger.shard} has lost {ledger.lost}")
            if any(fault.cause is Cause.KILL for fault in faults) and not played.setup.appendonly:
                continue
            machines = {fault.machine for fault in faults}
            paths = [each[0] for each in map(self._machines.kept, machines) if each]
            kept = b"".join(map(self._machines.kept_bytes, machines))
            if missing := [value for value in ledger.lost if value not in kept]:
                yield f"the nodes {machines} keep {paths}, without the lost {missing}"
                continue
            findings = self._machines.findings()
            if unnamed := [path for path in paths if str(path) not in findings]:
                yield f"ctl cluster check does not name the kept files {unnamed}: {findings}"

    def _are_copies_equal(self) -> bool:
        digests = [
            {self._machines.call(each, "DEBUG", "DIGEST") for each in roles.members} for roles in self._roles
        ]
        return all(len(each) == 1 for each in digests)


def main() -> None:
    directory, scenario = pickle.load(sys.stdin.buffer)
    os.setsid()  # as each node does
    run, rounds = Run(scenario, directory), 0
    while rounds < len(scenario.events) and not run.failures:
        run.play(scenario.events[rounds])
        rounds += 1
    for check, text in run.failures:
        note(f"{check}: {text}")
    note(f"CPU time: {sum(sum(each.cpu_times()[:4]) for each in psutil.process_iter()):.1f} s")
    (directory / "outcome").write_bytes(pickle.dumps((rounds, run.failures)))
    os._exit(0)  # the nodes end with the private network, also if they are stopped


if __name__ == "__main__":
    main()
