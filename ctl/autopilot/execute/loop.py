"""The autopilot's loop: observe, decide, act, report.

A round without an action takes no lock. Before an action, the autopilot takes the lock, observes and decides
again, and checks the pause. So two autopilots never repeat each other's work.
"""

import math
import random
import time
import traceback
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

import trio

from ctl.autopilot.execute import local_nodes
from ctl.autopilot.execute.changes import OvertakenError, WatchedChange, is_syncing, yield_to_others
from ctl.autopilot.execute.load_sampler import LoadSampler
from ctl.autopilot.execute.observer import Observer, snapshot_of
from ctl.autopilot.execute.spec_source import SpecFile
from ctl.autopilot.plan.decision import Act, Blocked, Decision, Form, Observation, Settled, Wait
from ctl.autopilot.plan.history import History
from ctl.autopilot.plan.log import Entry
from ctl.autopilot.plan.reconcile import reconcile
from ctl.autopilot.plan.spec import Spec
from ctl.autopilot.plan.startup import start_up
from ctl.changes.execute.change import ChangeTarget
from ctl.changes.execute.journal.autopilot_status import Publisher, publishing
from ctl.changes.execute.journal.journal import AUTOPILOT, RunIds, remove_stale
from ctl.changes.execute.journal.lock import LockedError, claimed
from ctl.changes.plan.autopilot_status import Report, State
from ctl.changes.plan.change import Change, Start
from ctl.core.execute.connect.fleet import DEFAULT_TIMEOUT_S, Fleet, as_ctl_errors, login_state
from ctl.core.plan.steps import Event, Note
from ctl.errors import CtlError
from ctl.local.execute.cluster import load
from ctl.membership.execute.create import create_local, join
from ctl.pin import Pin
from ctl.slots.execute.loss_watch import LostKeysError, may_have_lost_keys
from ctl.snapshot import ClusterSnapshot, poll_period_s
from ctl.text import listed

ROUND_EVERY_S = 1.0
WAITING_EVERY_S = 0.3
PATIENCE_S = 1.0
FACTS_EVERY_S = 30.0
BACKOFF_MAX_S = 10.0
ERRORS_MAX = 3
"""`converge` gives up after this many failed rounds in a row."""
OUTDATED = "the cluster has just changed"
NO_NODES = ClusterSnapshot(())


class Autopilot:
    """Keeps the cluster at `where` in the declared shape, and passes its log to `on_entry`.

    A step may stall for `where.timeout_s`. `create_in` is the directory of a local cluster that does not
    exist yet.
    """

    _fleet: Fleet
    _publisher: Publisher

    def __init__(
        self,
        where: ChangeTarget,
        declared: Spec | SpecFile,
        on_entry: Callable[[Entry], None],
        *,
        create_in: Path | None = None,
        pin: Pin | None = None,
    ) -> None:
        self._where = where
        self._file = declared if isinstance(declared, SpecFile) else None
        self._spec = declared.spec if isinstance(declared, SpecFile) else declared
        self._on_entry = on_entry
        self._create_in = create_in
        self._observer = Observer(where.seeds, DEFAULT_TIMEOUT_S, pin)
        self._sampler = LoadSampler()
        self._history = History()
        self._snapshot = NO_NODES
        self._report = Report("", "waiting", "starting")
        self._logged = Entry("note", "")
        self._unpublished = 0
        self._errors = 0
        self._progressed_at_s = math.inf
        self._abandoned: dict[tuple[str, RunIds], str] = {}  # the names of stopped moves' targets
        self._loss: LostKeysError | None = None

    async def run(self) -> None:
        """Runs until it is cancelled."""
        self._observer.patience_s = PATIENCE_S
        while True:
            try:
                await self._rounds(lambda _: False)
            except CtlError as error:
                self._log(Entry("blocked", error.text, hint=error.hint))
            except Exception as error:  # noqa: BLE001  # a bug must not leave the cluster unattended
                self._log(Entry("blocked", f"internal error: {error!r}", hint=traceback.format_exc()))
            await trio.sleep(BACKOFF_MAX_S)

    async def converge(self) -> str:
        """Runs until the cluster is settled, and returns its shape. Raises CtlError if the autopilot is
        blocked or paused, has waited in vain for the grace period and the timeout, or may have lost keys.
        """

        def is_done(error: CtlError | None) -> bool:
            report, limit_s = self._report, self._spec.grace_period_s + self._where.timeout_s
            if error is not None and self._errors >= ERRORS_MAX:
                raise error
            if error is None and report.state in ("blocked", "paused"):
                raise CtlError(report.reason, report.hint)
            if report.state == "waiting" and trio.current_time() - self._progressed_at_s > limit_s:
                raise CtlError(f"after {limit_s:g} s: {report.reason}", "Allow more time with --timeout.")
            return report.state == "settled"

        self._progressed_at_s = trio.current_time()
        await self._rounds(is_done)
        if self._loss:
            raise self._loss
        return self._report.reason

    async def _rounds(self, is_done: Callable[[CtlError | None], bool]) -> None:
        while True:
            login = login_state(self._where.credentials)
            credentials = self._where.credentials
            async with Fleet(credentials) as self._fleet, publishing(credentials) as self._publisher:
                self._report = replace(self._report, who=self._publisher.who)
                while login_state(self._where.credentials) == login:
                    if is_done(await self._guarded_round()):
                        return
                    await trio.sleep(self._delay_s())

    def _delay_s(self) -> float:
        if self._errors:
            return min(WAITING_EVERY_S * 2.0 ** min(self._errors - 1, 10), BACKOFF_MAX_S)
        delay_s = {"acting": 0.05, "waiting": WAITING_EVERY_S}.get(self._report.state, ROUND_EVERY_S)
        return delay_s * random.uniform(0.8, 1) + poll_period_s(self._snapshot.views)

    async def _guarded_round(self) -> CtlError | None:
        """Runs a round; reports and returns its error, if any."""
        try:
            with as_ctl_errors():
                await self._round()
        except (LockedError, OvertakenError) as error:
            await self._enter("waiting", error.text)
        except (CtlError, OSError) as error:
            await trio.lowlevel.checkpoint_if_cancelled()  # some steps turn a cancellation into an error
            failure = error if isinstance(error, CtlError) else CtlError(str(error))
            self._errors += 1
            if self._errors >= ERRORS_MAX:
                await self._enter("blocked", failure.text, failure.hint)
            else:
                await self._enter("waiting", failure.text)
            return failure
        self._errors = 0
        return None

    async def _round(self) -> None:
        self._reload()
        if self._file and self._file.is_changing:
            raise OvertakenError(f"{self._file.path} is being changed")
        if self._create_in is not None:
            return await self._create(self._create_in)
        with local_nodes.finishing_creation(self._where.local):
            observation, decision = await self._decide(fresh=False)
            self._warn_of_losses()
            if reason := await self._reason_to_pause(self._snapshot):
                return await self._enter("paused", reason)
            match decision:
                case Form():
                    await self._form(decision)
                case Act():
                    await self._act(decision, observation)
                case Wait(reason):
                    await self._enter("waiting", reason)
                case Blocked(reason, hint):
                    await self._enter("blocked", reason, hint)
                case Settled(summary):
                    await self._settle(summary)
        return None

    def _warn_of_losses(self) -> None:
        """Checks each target of a stopped move once the cluster serves and the target answers or is gone."""
        snapshot = self._snapshot
        if not (snapshot.views and all(view.state_ok for view in snapshot.views)):
            return
        for target, run_ids in list(self._abandoned):
            if (member := snapshot.member(target)) is None or member.view:
                name = self._abandoned.pop((target, run_ids))
                if may_have_lost_keys(snapshot, target, run_ids):
                    self._loss = LostKeysError({target: name})
                    self._note(f"{self._loss.text}. {self._loss.hint}")

    def _reload(self) -> None:
        """Reads the file and the local cluster's record again. Raises CtlError if that cluster is gone."""
        if file := self._file:
            before = file.error
            file.refresh(trio.current_time())
            if file.error and file.error is not before:
                self._note(f"{file.error.text}; the last valid version stays in force")
            if file.spec != self._spec:
                self._spec = file.spec
                self._note(f"{file.path} was reloaded")
        former = self._where.local
        if now := local_nodes.reloaded(former) if former else self._create_in and load(self._create_in):
            self._where, self._create_in = replace(self._where, local=now), None
            if former is None or former.credentials != now.credentials:
                self._where = replace(self._where, credentials=now.credentials)

    async def _decide(self, *, fresh: bool) -> tuple[Observation, Decision]:
        """With `fresh`, all facts are read again, but the loads stay those of the decision to confirm."""
        spec, self._snapshot = self._spec, NO_NODES
        age_s = 0 if fresh else FACTS_EVERY_S if self._report.state == "settled" else 2 * ROUND_EVERY_S
        try:
            observation = await self._observer.observe(
                self._fleet, spec, self._where.local, facts_age_s=age_s
            )
        except CtlError:
            self._history = replace(self._history, since_s={})  # a node may return unseen meanwhile
            raise
        inspection = observation.inspection
        self._snapshot = snapshot_of(observation)
        self._report = replace(
            self._report, spares=tuple(str(each.address) for each in observation.outsiders)
        )
        if inspection and not fresh:
            await self._sampler.sample(self._fleet, self._snapshot, spec)
        if is_syncing(self._snapshot):
            self._progressed_at_s = trio.current_time()
        observation = replace(observation, loads=self._sampler.loads)
        self._history = self._history.observed(observation)
        return observation, (reconcile if inspection else start_up)(spec, observation, self._history)

    async def _reason_to_pause(self, snapshot: ClusterSnapshot) -> str:
        """What an operator or a drill has done to keep the autopilot from acting; empty if nothing."""
        self._reload()
        if reason := local_nodes.stopped_by_operator(self._where.local, snapshot):
            return reason
        if not snapshot.views:  # no node can tell, so a pause lasts
            return self._report.reason if self._report.state == "paused" else ""
        return await self._publisher.reason_to_pause(self._fleet, snapshot)

    async def _settle(self, summary: str) -> None:
        if self._report.state != "settled":
            remove_stale(self._where.journals[0])
            await local_nodes.tidy_record(self._where.local, self._snapshot)
        if error := (self._file and self._file.error) or self._sampler.error:
            await self._enter("blocked", error.text, error.hint)
        elif refusing := [str(view.address) for view in self._snapshot.views if not view.state_ok]:
            await self._enter("waiting", f"{listed(refusing, 'says')} cluster_state:fail")
        elif self._spec.rebalance != "off" and not self._sampler.loads:
            await self._enter("waiting", "the load is being measured")
        else:
            await self._enter("settled", summary)

    async def _create(self, directory: Path) -> None:
        wanted = local_nodes.new_cluster(directory, self._spec, self._where.credentials)
        async with self._action(*local_nodes.creation_texts(wanted)):
            await create_local(wanted, self._on_event, timeout_s=None)

    async def _form(self, form: Form) -> None:
        nodes = [node.address for node in form.layout.nodes]
        async with claimed(self._where.credentials, nodes, AUTOPILOT):
            _, again = await self._decide(fresh=True)
            if not isinstance(again, Form) or [node.address for node in again.layout.nodes] != nodes:
                raise OvertakenError(OUTDATED)
            async with self._action(again.title, again.reason):
                for note in again.layout.notes:
                    self._note(note)
                await join(again.layout, self._where.credentials, self._on_event, timeout_s=None)

    async def _act(self, act: Act, observation: Observation) -> None:
        change, where, spec = act.change, self._where, self._spec
        yield_to_others(where, self._snapshot, change)
        crashed = [s.address for s in change.steps if isinstance(s, Start) and s.address in observation.own]
        if where.local and len(crashed) == len(change.steps):
            async with self._action(change.title, act.reason, change):
                await local_nodes.restart(where.local, crashed, self._fleet, self._on_event, where.timeout_s)
            return

        async def objection(snapshot: ClusterSnapshot) -> str:
            reason = await self._reason_to_pause(snapshot)
            return reason or ("" if self._spec == spec else "the declared shape has changed")

        planned = change.steps, change.roster
        watched = WatchedChange(where, self._snapshot, change, self._note)
        async with watched.locked() as context:
            self._reload()
            _, again = await self._decide(fresh=True)
            if not isinstance(again, Act) or (again.change.steps, again.change.roster) != planned:
                raise OvertakenError(OUTDATED)
            yield_to_others(where, self._snapshot, change)
            context.local = self._where.local
            async with self._action(change.title, again.reason, change):
                try:
                    await watched.run(context, objection)
                finally:
                    for target, run_ids in watched.abandoned.items():
                        self._abandoned[target, run_ids] = change.roster.name(target)

    @asynccontextmanager
    async def _action(self, title: str, reason: str, change: Change | None = None) -> AsyncIterator[None]:
        """Announces an action, checks the pause once more, and records how the block ends.

        The planner decides when to repeat a `change` that has failed, so its error is not raised.
        """
        await self._publish(self._report.in_state("acting", reason))
        if pause := await self._reason_to_pause(self._snapshot):
            raise OvertakenError(pause)
        await self._publish(self._report.started(title, reason, time.time()))
        self._log(Entry("acting", title, reason))
        for risk in change.risks if change else ():
            self._note(risk)
        failure = None
        try:
            with as_ctl_errors():
                yield
        except (CtlError, OSError) as error:
            await trio.lowlevel.checkpoint_if_cancelled()
            failure = error
        is_overtaken = isinstance(failure, OvertakenError)
        self._log(
            Entry("stopped" if is_overtaken else "failed" if failure else "done", title, str(failure or ""))
        )
        self._progressed_at_s = now_s = trio.current_time()
        await self._publish(self._report.finished(str(failure or "")))
        if change is None and failure:
            raise failure
        if change and not is_overtaken:
            self._history = self._history.acted(change, now_s, failed=failure is not None)

    async def _enter(self, state: State, reason: str, hint: str = "") -> None:
        await self._publish(self._report.in_state(state, reason, hint))
        self._log(Entry(state, reason, hint=hint))

    async def _publish(self, report: Report) -> None:
        self._report = report
        problem = await self._publisher.publish(self._snapshot, report)
        self._unpublished = self._unpublished + 1 if problem and not self._errors else 0
        if self._unpublished == ERRORS_MAX:
            self._note(f"`ctl cluster status` cannot show this autopilot: {problem}")

    def _log(self, entry: Entry) -> None:
        if not entry.repeats(self._logged):
            self._logged = entry
            self._on_entry(entry)

    def _note(self, text: str) -> None:
        self._on_entry(Entry("note", text))

    def _on_event(self, event: Event) -> None:
        if isinstance(event, Note):
            self._note(event.text)
