"""Runs one cell: a new cluster, some writers, the fault, and the nodes' return.

It is a program, which `measuring.py` starts.
"""

import math
import pickle
import signal
import sys
import time
from collections.abc import Iterable
from datetime import datetime
from itertools import pairwise

from failures.cells import Cell, Event, Outcome, ProxyOutcome, Target
from failures.nodes import Nodes
from failures.writers import Application, Prober, ProxyProber, Write, Writer
from waiting import TIMEOUT_S, wait_until

WATCH_S = 1.0
"""How long the writers run before the fault, and after all has settled."""


class Trial:
    def __init__(self, cell: Cell, nodes: Nodes, fault_s: float) -> None:
        self._cell = cell
        self._fault_s = fault_s
        self._nodes = nodes
        self._shards = shards = nodes.create()
        machines, first = list(nodes.network.machines), shards[0].machines
        choices = {Target.PRIMARY: first[:1], Target.REPLICA: first[1:2], Target.SHARD: first}
        self._victims = choices.get(cell.target, machines)
        self._survivors = [each for each in machines if each not in self._victims]
        self._struck = shards if cell.target is Target.ALL else shards[:1]
        self._probers = [Prober(shard, nodes, machine) for shard in shards for machine in shard.machines]
        entry = (self._survivors or machines)[-1]
        self._applications = [
            Application(shard, nodes, entry, uses_proxy=uses_proxy)
            for shard in shards[:2]
            for uses_proxy in ([False] if nodes.peer else [False, True])
        ]
        is_silent = cell.event in (Event.DARK, Event.PARTITION)
        self._proxied = [ProxyProber(shards[0], nodes, entry)] if is_silent and not nodes.peer else []
        self._writers: list[Writer] = [*self._probers, *self._applications, *self._proxied]
        # Under Redis's rule, the other primaries elect a successor.
        self._can_fail_over = cell.has_successor and not (nodes.peer and len(shards) == 1)
        self._is_down_for_good = cell.event is Event.KILL and cell.has_successor and not self._can_fail_over
        self._replicated_s = self._struck_s = self._returned_s = self._ended_s = math.inf
        self._start_s = 0.0

    def run(self) -> Outcome:
        for writer in self._writers:
            writer.start()
        self._prepare()
        for writer in self._writers:
            writer.errors.clear()
        self._struck_s = _note("the fault begins")
        self._strike()
        if self._cell.event is not Event.RESTART:
            wait_until(self._has_lasted, "a replica takes over")
        if self._cell.event is not Event.KILL:
            self._bring_back()
        if not self._is_down_for_good:
            running = self._survivors if self._cell.event is Event.KILL else self._nodes.network.machines
            wait_until(lambda: self._nodes.are_settled(running), "the cluster settles", not_yet=OSError)
            self._ended_s = self._watch()
        for writer in self._writers:
            writer.ended.set()
        for writer in self._writers:
            writer.join()
        return self._outcome()

    def _prepare(self) -> None:
        """Leaves each node with a snapshot that lacks the latest writes, as after some hours of service."""
        self._watch(0)
        for machine in self._nodes.network.machines:
            self._nodes.call(machine, "SAVE")
        self._replicated_s = self._watch()
        for shard in self._shards:
            with self._nodes.connect(shard.machines[0]) as connection:
                connection.call("SET", f"{{{shard.key}}}:mark", "")
                connection.call("WAIT", len(shard.machines) - 1, 0)

    def _watch(self, duration_s: float = WATCH_S) -> float:
        """Waits until each shard and each application has written after that time, which it returns."""
        end_s = time.monotonic() + duration_s
        groups = [[each for each in self._probers if each.shard is shard] for shard in self._shards]
        groups += [[each] for each in (*self._applications, *self._proxied)]
        wait_until(
            lambda: all(any(each.has_written_since(end_s) for each in group) for group in groups),
            "all clients write",
        )
        return end_s

    def _strike(self) -> None:
        event, network = self._cell.event, self._nodes.network
        if event is Event.PARTITION:
            alone = [[each] for each in self._victims]
            network.partition([self._victims, self._survivors] if self._survivors else alone)
            return
        if event is Event.DARK:
            network.unplug(self._victims)
        for machine in self._victims:
            self._nodes.processes[machine].send_signal(
                signal.SIGTERM if event is Event.STOP else signal.SIGKILL
            )

    def _has_lasted(self) -> bool:
        replicas = self._shards[0].machines[1:]
        has_failed_over = any(each.acknowledged for each in self._probers if each.machine in replicas)
        return time.monotonic() > self._struck_s + self._fault_s and (
            has_failed_over or not self._can_fail_over
        )

    def _bring_back(self) -> None:
        if self._cell.event is Event.PARTITION:
            self._returned_s = _note("the partition heals")
            self._nodes.network.heal()
            return
        for machine in self._victims:
            self._nodes.processes[machine].wait(TIMEOUT_S)
        if self._cell.event is Event.DARK:
            self._nodes.network.reboot(self._victims)
        self._returned_s = _note("the nodes start")
        self._nodes.start(self._victims)
        self._start_s = _note("the nodes run") - self._returned_s

    def _outcome(self) -> Outcome:
        gaps, others_gaps, lost = [], [], []
        for shard in self._shards:
            probers = [each for each in self._probers if each.shard is shard]
            missing = self._lost([each for each in self._writers if each.shard is shard])
            lost += missing
            kept_s = sorted(write.answered_s for write in _writes_of(probers) - missing)
            times_s = [self._struck_s, *(each for each in kept_s if each > self._struck_s)]
            (gaps if shard in self._struck else others_gaps).extend(pairwise(times_s))
        if self._is_down_for_good:
            gaps.append((self._struck_s, math.inf))
        begin_s, end_s = max(gaps, key=lambda gap: gap[1] - gap[0])
        errors = {each.name: set() for each in self._applications}
        others_errors = set()
        for each in self._writers:
            if each.shard not in self._struck:
                others_errors |= each.errors - {"MOVED"}
            elif each in self._applications:
                errors[each.name] |= each.errors
        return Outcome(
            outage_s=end_s - begin_s,
            after_return_s=max(0, *(end - max(begin, self._returned_s) for begin, end in gaps)),
            start_s=self._start_s,
            awaited_return=self._cell.event is not Event.RESTART and begin_s + 1 < self._returned_s < end_s,
            others_s=max((end - begin for begin, end in others_gaps), default=0),
            lost_s=max(each.answered_s for each in lost) - min(each.sent_s for each in lost) if lost else 0,
            lost_replicated=any(each.answered_s < self._replicated_s for each in lost),
            had_two_primaries=self._had_two_primaries(),
            errors=errors,
            others_errors=others_errors,
            longest_call_s={e.name: e.longest_s for e in self._applications if e.shard is self._shards[0]},
            proxy=next(map(self._proxy_outcome, self._proxied), None),
        )

    def _proxy_outcome(self, prober: ProxyProber) -> ProxyOutcome:
        gaps = pairwise(write.answered_s for write in prober.acknowledged)
        return ProxyOutcome(
            after_return_s=max(end - max(begin, self._returned_s) for begin, end in gaps),
            unconfirmed_s=prober.unconfirmed_s,
        )

    def _lost(self, writers: list[Writer]) -> set[Write]:
        """Of the writers of one shard."""
        serving = [e.machine for e in writers if e in self._probers and e.has_written_since(self._ended_s)]
        with self._nodes.connect((serving or self._survivors)[0]) as connection:
            connection.call("READONLY")
            kept = set(map(int, connection.call("SMEMBERS", writers[0].shard.key)))
        return {each for each in _writes_of(writers) if each.number not in kept}

    def _had_two_primaries(self) -> bool:
        """Whether a node began to acknowledge writes between two of another node of its shard."""
        terms = [(e.shard, e.acknowledged[0], e.acknowledged[-1]) for e in self._probers if e.acknowledged]
        return any(
            shard is other and first.answered_s < begin.sent_s and begin.answered_s < last.sent_s
            for shard, first, last in terms
            for other, begin, _ in terms
        )


def _writes_of(writers: Iterable[Writer]) -> set[Write]:
    return {write for writer in writers for write in writer.acknowledged}


def _note(what: str) -> float:
    """Logs the time of day, which the nodes' logs use. Returns the monotonic time."""
    print(f"{datetime.now():%H:%M:%S.%f} {what}", flush=True)
    return time.monotonic()


def main() -> None:
    directory, cell, peer, certificates, fault_s = pickle.load(sys.stdin.buffer)
    outcome = Trial(cell, Nodes(cell.setup, directory, peer, certificates), fault_s).run()
    (directory / "outcome").write_bytes(pickle.dumps(outcome))


if __name__ == "__main__":
    main()
