"""Plays a scenario. In a round, clients work while the events happen. Then the cluster is checked at rest."""

import threading
import time
import traceback
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from datetime import datetime
from itertools import chain
from pathlib import Path
from random import Random
from typing import NamedTuple

from random_commands import scripts
from shoal.testing import Error
from waiting import wait_until
from whole_cluster.copies import compare_imported_files, compare_refilled, read_cluster, verify_replicas
from whole_cluster.deployment import Deployment
from whole_cluster.effects import Effects
from whole_cluster.events import EVENTS, Action, NotApplicableError, effects_of, on_cluster
from whole_cluster.load import LoadMeter
from whole_cluster.moving_out import moving_out
from whole_cluster.operator import CtlFailedError, Operator
from whole_cluster.outages import Outage, Symptom, Window
from whole_cluster.probes import Proxied, Single, observe
from whole_cluster.restores import Restores
from whole_cluster.scenario import Event, Scenario
from whole_cluster.session import NotExecutedError, Session, UnknownOutcomeError
from whole_cluster.workloads import WORKLOADS
from whole_cluster.workloads.base import Workload

_WARM_UP_S = 0.2
_DOCUMENTS = 1500
_SYMPTOMS_SHOWN = 5


class Failure(NamedTuple):
    """`check` names a workload, an event, a probe, or a stage of the run."""

    check: str
    text: str


@dataclass
class Outcome:
    directory: Path
    failures: list[Failure] = field(default_factory=list)
    rounds: int = 0  # that were begun
    events: Counter[str] = field(default_factory=Counter)
    requests: int = 0


def play(scenario: Scenario, certificates: Path, directory: Path) -> Outcome:
    """Stops after the first round with a failure. The logs of the run and the nodes go to `directory`."""
    directory.mkdir()
    effects = effects_of(chain(*scenario.rounds))
    deployment = Deployment(scenario.setup, effects, certificates, directory / "run.log")
    deployment.note(repr(scenario))
    run = _Run(scenario, Operator(deployment, directory))
    with deployment.running():
        try:
            run.play()
        finally:
            for server in deployment.cluster.nodes:
                if server.directory.exists():
                    (directory / f"{server.port}.log").write_text(server.log)
    return run.outcome


class _Run:
    def __init__(self, scenario: Scenario, operator: Operator) -> None:
        self.outcome = Outcome(operator.directory)
        self._scenario, self._operator, self._deployment = scenario, operator, operator.deployment
        self._steps: dict[Workload, list[Callable[[], None]]] = {}
        self._unfinished: list[Effects] = []
        self._restores: Restores | None = None

    def play(self) -> None:
        with self._checking("archive"), ExitStack() as stack:
            if self._scenario.setup.archive:
                stack.enter_context(self._operator.archiver)
                self._restores = Restores(self._operator, Random(repr(self._scenario)))
            self._play_rounds()
            self._stage("files", self._check_files)
            if self._restores:
                self._stage("restores", self._restores.compare)
        self._probe()

    def _play_rounds(self) -> None:
        with ExitStack() as stack:
            stack.callback(self._dismiss_clients)
            if self._scenario.setup.autopilot:
                self._stage("autopilot", stack.enter_context(self._operator.autopilot).settle)
            move = (
                stack.enter_context(moving_out(self._deployment))
                if self._scenario.setup.live_import
                else None
            )
            for events in self._scenario.rounds or [[]]:
                if not self._steps or Effects.LOSES in self._deployment.effects:
                    self._stage("set-up", self._start_afresh)
                if move:
                    self._stage("live import", move.begin)
                self._stage("recovery", self._play_round, events)
                self._stage("copies", self._check_at_rest)
                if move:
                    self._stage("live import", move.end)
                if self._restores:
                    self._stage("archive", self._restores.record, f"round {self.outcome.rounds}")
                    self._stage("resyncs", self._restores.check_resyncs, events)

    def _probe(self) -> None:
        for name in () if self.outcome.failures else self._scenario.probes:
            with self._checking(f"{name} on the single server"):
                expected = observe(name, Single, self._deployment)
                with self._checking(name):
                    found = observe(name, Proxied, self._deployment)
                    assert found == expected, f"one server: {expected!r:.300}; the cluster: {found!r:.300}"

    def _stage(self, check: str, work: Callable[..., None], *arguments: object) -> None:
        if not self.outcome.failures:
            with self._checking(check):
                work(*arguments)

    @contextmanager
    def _checking(self, check: str) -> Iterator[None]:
        try:
            yield
        except Exception as error:  # noqa: BLE001 - also in a thread, it fails the run
            text = str(error) if isinstance(error, AssertionError | Error) else traceback.format_exc()
            self._deployment.note(f"FAILED {check}: {text}")
            self.outcome.failures.append(Failure(check, text))

    # Clients

    def _start_afresh(self) -> None:
        """Also after a round that may have lost writes, since no workload knows its data then."""
        deployment = self._deployment
        self._dismiss_clients()
        deployment.effects = Effects.NONE
        with deployment.connect_single() as single, deployment.connect(deployment.proxy_port) as cluster:
            for server in (single, cluster):
                server.ask([("FLUSHALL",), scripts.LOADING[0]])
            if indexes := deployment.setup.indexes:
                for number in range(indexes):
                    cluster.call("FT.CREATE", number, "PREFIX", 1, f"text:{number}:", "SCHEMA", "t", "TEXT")
                cluster.ask([("HSET", f"text:{n % indexes}:{n}", "t", f"word{n}") for n in range(_DOCUMENTS)])
        for number, client in enumerate(self._scenario.clients, 1):
            workload = WORKLOADS[client.workload](deployment, client, number)
            self._steps[workload] = []
            with self._checking(client.workload):
                self._steps[workload] = workload.start()
        self._operator.hot_slots = sorted({slot for workload in self._steps for slot in workload.slots()})

    def _dismiss_clients(self) -> None:
        for workload in self._steps:
            self.outcome.requests += sum(session.served for session in workload.sessions)
            workload.close()
        self._steps = {}

    def _repeat(self, workload: Workload, step: Callable[[], None], ended: threading.Event) -> None:
        """On a busy machine it slows down, which leaves time for the events."""
        with self._checking(workload.client.workload):
            took_s = 0.0
            while not ended.wait(workload.pause_s + min(took_s, _WARM_UP_S)):
                start_s = time.monotonic()
                with suppress(UnknownOutcomeError, NotExecutedError):
                    step()
                took_s = time.monotonic() - start_s

    # Rounds

    def _play_round(self, events: list[Event]) -> None:
        deployment, ended = self._deployment, threading.Event()
        self.outcome.rounds += 1
        deployment.note(f"ROUND {self.outcome.rounds}: {events}")
        deployment.begin_round(effects_of(events))
        self._unfinished = []
        self._operator.choose_spare()
        clients = [(workload, step, ended) for workload, steps in self._steps.items() for step in steps]
        causes = [(event, len(on_cluster(events)) == 1) for event in events]
        with LoadMeter(deployment.cluster.directory) as load:
            with _in_threads(self._repeat, clients):
                try:
                    with _in_threads(self._cause, causes):
                        pass
                    self._operator.recover(self._unfinished)
                finally:
                    _end(deployment.outages.all)
                    ended.set()
            self._write_to_every_shard()
        self._stage("outages", self._check_outages, load.allowance_s)
        deployment.cluster.settle()
        if any(event.kind == "change-users" for event in events) or deployment.deleted_users:
            self._stage("users", self._check_users)

    def _check_users(self) -> None:
        deployment = self._deployment

        def views() -> set[tuple[bytes, ...]]:
            questions = ("ACL", "USERS"), ("CONFIG", "GET", "acllog-max-len")
            members = [server for shard in deployment.shards() for server in shard.members]
            return {
                tuple(word for ask in questions for word in deployment.call(each, *ask)) for each in members
            }

        wait_until(lambda: len(views()) == 1, "all nodes have the same users and settings")
        assert deployment.deleted_users.isdisjoint(*views()), "a deleted user has returned"

    def _check_outages(self, allowance_s: float) -> None:
        deployment, outages = self._deployment, self._deployment.outages
        deployment.note(f"{len(outages.symptoms)} symptoms; the load allows {allowance_s:.2f} s more")
        if found := outages.symptoms_outside(allowance_s):
            lines = [
                f"{len(found)} errors or delays have no excuse, even with {allowance_s:.2f} s for the load:"
            ]
            lines += [
                f"{_times(each)}, slot {each.slot}, nodes {sorted(each.nodes)}: {each.text}"
                for each in found[:_SYMPTOMS_SHOWN]
            ]
            lines += [
                f"excused: {_times(each)}, slots {each.slots!s:.60}, nodes {sorted(each.nodes)}"
                for each in outages.windows()
            ]
            raise AssertionError("\n".join(lines))

    def _cause(self, event: Event, is_alone: bool) -> None:
        time.sleep(_WARM_UP_S + event.after_s)
        kind, action = EVENTS[event.kind], Action(self._operator, event, is_alone)
        needs_repair = self._deployment.setup.autopilot and kind.effects.is_fault
        with self._checking(event.kind), suppress(NotApplicableError):
            try:
                if not kind.suits(self._deployment.setup):  # shrinking has removed the setting
                    return
                kind.run(action)
            except (CtlFailedError, Error, OSError) as error:
                self._unfinished.append(kind.effects)
                self._deployment.note(f"{event.kind} has stopped: {error!r:.150}")
                needs_repair = True  # it may have left a node down or a slot open
                if is_alone and not kind.may_stop:
                    raise
            finally:
                if not needs_repair:
                    _end(action.outages)
            self.outcome.events[event.kind] += 1

    def _write_to_every_shard(self) -> None:
        session = Session(self._deployment, Random(0), "default", False, 0, 2)
        try:
            for key in self._deployment.key_of_each_shard():
                wait_until(lambda key=key: session.call("INCR", key), not_yet=UnknownOutcomeError)
        finally:
            session.close()

    def _check_at_rest(self) -> None:
        self._deployment.note("at rest")
        for workload in self._steps:
            with self._checking(workload.client.workload):
                for session in workload.sessions:
                    session.drain()
                    session.tidy()
                workload.finish()
        data = read_cluster(self._deployment)
        for workload in self._steps:
            with self._checking(workload.client.workload):
                workload.verify(data)

    def _check_files(self) -> None:
        deployment, backup = self._deployment, self._operator.directory / "backup"
        deployment.note("files")
        data = read_cluster(deployment, reload=True)
        verify_replicas(self._operator)
        compare_imported_files(self._operator, data)
        if self.outcome.events["backup"]:
            self._operator.ctl("backup", backup)
            with deployment.connect(deployment.proxy_port) as cluster:
                cluster.call("FLUSHALL")
            self._operator.ctl("restore", backup, "--yes")
            compare_refilled(deployment, data)


def _end(outages: list[Outage]) -> None:
    for outage in outages:
        outage.end_s = min(outage.end_s, time.monotonic())


def _times(span: Symptom | Window) -> str:
    """As in the logs."""
    offset_s = time.time() - time.monotonic()
    times = (datetime.fromtimestamp(each_s + offset_s).time() for each_s in (span.begin_s, span.end_s))
    return " to ".join(each.isoformat("milliseconds") for each in times)


@contextmanager
def _in_threads(function: Callable[..., None], calls: list[tuple]) -> Iterator[None]:
    threads = [threading.Thread(target=function, args=arguments, daemon=True) for arguments in calls]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        for thread in threads:
            thread.join()
