"""`ctl cluster archive`: runs the links, the rounds of checkpoints, the backups and the uploads side by side.

Once it has started, only a log that cannot be written stops it. Everything else is reported and retried.
A full disk stops it only if the retention and the store cannot make room.
"""

import math
import time
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from pathlib import Path

import trio

from ctl.backup.execute.archive.backup_process import BackupLauncher
from ctl.backup.execute.archive.follower import PrimaryFollower
from ctl.backup.execute.archive.lag import report_lag_forever
from ctl.backup.execute.archive.recorder import Recorder
from ctl.backup.execute.archive.topology import PATIENCE_S, Topology
from ctl.backup.execute.archive.writer import ArchiveSettings, ArchiveWriter, open_writer
from ctl.backup.execute.files import DiskFullError, read_manifest
from ctl.backup.execute.schedule import RETRY_S, Schedule, due_in_s, make_room, retry_upload
from ctl.backup.execute.segments.folder import read_catalog, read_damage
from ctl.backup.execute.series import locked, read_all, read_record
from ctl.backup.execute.settings import read_settings
from ctl.backup.execute.take import BackupRequest
from ctl.backup.plan.archive.checkpoints import InvalidRoundError
from ctl.backup.plan.archive.clock import Round, RoundClock
from ctl.backup.plan.archive.events import OnEvent, Problem, Stopped
from ctl.backup.plan.archive.following import own_cluster
from ctl.backup.plan.archive.index import GAP_MS, ArchiveIndex
from ctl.backup.plan.archive.records import Checkpoint
from ctl.backup.plan.backup import REPLAY_SETTINGS, Manifest, choose_sources
from ctl.backup.plan.series import SavedBackup
from ctl.core.execute.connect.fleet import Fleet, as_ctl_errors, login_state
from ctl.core.execute.connect.polling import Polling
from ctl.core.execute.read.gather import gather, pause_after, require_joined
from ctl.core.execute.read.settings import current_settings
from ctl.errors import CtlError, UsageError
from ctl.snapshot import ClusterSnapshot
from ctl.text import span

ROUND_S = 0.1
ROUND_MAX_S = 0.5
REPORTS_PER_S = 200
ROUND_ATTEMPTS = 5
STOP_S = 3.0
"""How long a stopping archiver waits for its last checkpoint."""
MAKE_ROOM = "What was archived is intact. Free some space, or start it with lower --keep-… options."
FREE_SPACE = "What was archived is intact. Free space for one more backup: only that lets older data go."


@dataclass(frozen=True, slots=True)
class ArchiveJob:
    """`locate` is called again and again, since a local cluster's nodes and password may change."""

    locate: Callable[[], BackupRequest]
    schedule: Schedule
    every_s: float
    settings: ArchiveSettings


async def archive(job: ArchiveJob, on_event: OnEvent, stop: trio.Event) -> None:
    """Archives until `stop` is set, and then logs a last checkpoint. Raises CtlError."""
    folder = job.schedule.folder

    def warn(text: str) -> None:
        on_event(Problem(text))

    while True:
        snapshot = await _look(job)
        try:
            async with open_writer(folder, job.schedule.store, warn, job.settings) as writer:
                ours = _archived_cluster(folder, writer.last_checkpoint, writer.index, snapshot)
                await Archiver(job, writer, ours, on_event).run(stop)
        except DiskFullError as error:
            try:
                has_room = await _make_room(job, warn)
            except CtlError as other:
                text = f"{error.text}, and no room can be made: {other.text}"
                raise CtlError(text, other.hint, status=other.status) from other
            if not has_room:
                can_prune = len(read_all(folder)[0]) > 1
                raise CtlError(error.text, MAKE_ROOM if can_prune else FREE_SPACE) from error
        else:
            on_event(Stopped(writer.last_checkpoint.time_ms if writer.last_checkpoint else None))
            if writer.is_store_behind:
                raise CtlError(
                    "the latest changes cannot be restored from the store",
                    f"Keep {folder}: the next run stores them.",
                )
            return


async def _look(job: ArchiveJob) -> ClusterSnapshot:
    ask = job.locate()
    async with Fleet(ask.credentials) as fleet:
        return require_joined(await gather(fleet, ask.seeds, patience_s=PATIENCE_S))


async def _make_room(job: ArchiveJob, warn: Callable[[str], None]) -> bool:
    folder, snapshot = job.schedule.folder, await _look(job)
    if catalog := read_catalog(folder):
        snapshot = _archived_cluster(folder, catalog.last_checkpoint, catalog.index, snapshot)
    with locked(folder):
        return await make_room(job.schedule, snapshot, warn)


def _archived_cluster(
    folder: Path, last: Checkpoint | None, index: ArchiveIndex, snapshot: ClusterSnapshot
) -> ClusterSnapshot:
    """Raises UsageError if the folder's archive is that of another cluster."""
    if last is None:
        return snapshot
    known = {each.node_id for each in last.shards}
    if latest := _latest_backup(folder, index):
        known.update(latest.manifest.nodes)
    ours = own_cluster(snapshot, known)
    if not ours.views:
        raise UsageError(f"{folder} has the archive of another cluster", "Give each cluster its own folder.")
    return ours


def _latest_backup(folder: Path, index: ArchiveIndex) -> SavedBackup | None:
    """That of the latest starting point, unless it was removed or is damaged."""
    if not index.starting_points:
        return None
    directory = folder / index.starting_points[-1].backup
    try:
        return SavedBackup(directory.name, read_manifest(directory), read_record(directory))
    except CtlError:
        return None


class Archiver:
    def __init__(
        self, job: ArchiveJob, writer: ArchiveWriter, snapshot: ClusterSnapshot, on_event: OnEvent
    ) -> None:
        self._job = job
        self._writer = writer
        self._on_event = on_event
        self._ask = job.locate()
        self._recorder = Recorder(writer, on_event)
        self._topology = Topology(Fleet(self._ask.credentials), self._ask.seeds, snapshot)
        self._followers: dict[str, PrimaryFollower] = {}
        self._settings: set[tuple[str, str]] = set()
        self._started_ms = _now_ms()
        self._clock = RoundClock()

    async def run(self, stop: trio.Event) -> None:
        """Returns after `stop` is set."""
        with as_ctl_errors(), closing(BackupLauncher()) as launcher:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._recorder.flush_forever)
                nursery.start_soon(self._writer.upload_forever)
                nursery.start_soon(self._stay_logged_in)
                nursery.start_soon(self._topology.refresh_forever)
                nursery.start_soon(self._back_up_forever, launcher)
                while not stop.is_set():
                    self._update_followers(nursery)
                    await self._take_round()
                    await trio.sleep(min(max(ROUND_S, len(self._followers) / REPORTS_PER_S), ROUND_MAX_S))
                    await self._recorder.log_checkpoints()
                await self._log_last_checkpoint()
                nursery.cancel_scope.cancel()

    def _warn(self, text: str) -> None:
        self._on_event(Problem(text))

    # Connections

    def _update_followers(self, nursery: trio.Nursery) -> None:
        primaries = self._topology.primaries
        for node_id in self._followers.keys() - primaries.keys():
            self._followers.pop(node_id).scope.cancel()
        for node_id in primaries.keys() - self._followers.keys():
            follower = PrimaryFollower(
                primaries[node_id],
                self._topology,
                self._recorder,
                ask=self._ask,
                on_event=self._on_event,
            )
            self._followers[node_id] = follower
            nursery.start_soon(follower.run)

    async def _stay_logged_in(self) -> None:
        """Reports the lag and logs settings. Replaces the connections if the login has changed."""
        while True:
            async with self._topology.fleet as fleet, trio.open_nursery() as nursery:
                nursery.start_soon(
                    report_lag_forever,
                    fleet.credentials,
                    self._topology.addresses,
                    lambda: self._writer.archived_until_ms or self._started_ms,
                    self._warn,
                )
                nursery.start_soon(self._log_settings_forever, fleet)
                self._topology.fleet = await self._next_login()
                nursery.cancel_scope.cancel()
            while self._followers:
                self._followers.popitem()[1].scope.cancel()

    async def _log_settings_forever(self, fleet: Fleet) -> None:
        """Logs them when they change, and after each backup, which may have seen others in between."""
        logged, refusals = None, list[str]()
        while True:
            with suppress(CtlError):  # a node is down, and the next snapshot leaves it out
                settings, refusals = await read_settings(fleet, self._topology.snapshot)
                if settings.users and logged != (logged := (settings, self._writer.index.starting_points)):
                    self._writer.append(replace(settings, time_ms=_now_ms()))
            await trio.sleep(60 if refusals else self._topology.refresh_period_s)  # spares ACL LOG

    async def _next_login(self) -> Fleet:
        login, polling = login_state(self._ask.credentials), Polling(every_s=1)
        while True:
            await polling.pause()
            with suppress(CtlError):  # the record or a certificate is being replaced
                self._ask = self._job.locate()
                self._topology.seeds = self._ask.seeds
                if login_state(self._ask.credentials) != login:
                    return Fleet(self._ask.credentials)

    # Checkpoints

    async def _take_round(self) -> Checkpoint | None:
        """Returns its checkpoint, unless it has failed or is held back."""
        timeline = self._recorder.timeline
        for _ in range(ROUND_ATTEMPTS):
            started = trio.current_time()
            try:
                shards = await self._topology.read_round()
            except InvalidRoundError as error:
                timeline.note_obstacle(str(error))
                await trio.sleep(ROUND_S / 10)
                continue
            steady_ms, now_ms = round(trio.current_time() * 1000), _now_ms()
            if (within_ms := math.ceil(steady_ms - started * 1000) + 2) <= GAP_MS:
                return self._date(Round(shards, steady_ms, within_ms), now_ms - steady_ms)
        return None

    def _date(self, new: Round, own_offset_ms: int) -> Checkpoint | None:
        was_trusted = not self._clock.skew_ms
        dated = self._clock.add(new, own_offset_ms, self._topology.clock_offset_ms)
        if skew_ms := self._clock.skew_ms:
            direction = "ahead" if skew_ms > 0 else "behind"
            text = f"this machine's clock seems {span(abs(skew_ms) / 1000)} {direction}"
            self._recorder.timeline.note_obstacle(text)
            if was_trusted:
                self._warn(text)
        return self._propose(dated)

    def _propose(self, rounds: list[Round]) -> Checkpoint | None:
        """Returns the last checkpoint."""
        proposed = [self._recorder.timeline.propose(*each) for each in rounds]
        return proposed[-1] if proposed else None

    async def _log_last_checkpoint(self) -> None:
        timeline = self._recorder.timeline
        with trio.move_on_after(STOP_S):
            offset_ms = self._topology.clock_offset_ms or 0
            final = await self._take_round() or self._propose(self._clock.release(offset_ms))
            polling = Polling()
            while final and timeline.last and timeline.last.time_ms < final.time_ms:
                await polling.pause()
                await self._recorder.log_checkpoints(skip_idle=False)

    # Backups

    async def _back_up_forever(self, launcher: BackupLauncher) -> None:
        failures = 0
        while True:
            points = self._writer.index.starting_points[-1:]
            try:
                if not failures:
                    await self._wait_until_due()
                elif not await self._needs_early_backup(must_be_stored=False):
                    await retry_upload(self._job.schedule, self._job.every_s)
                await self._back_up(launcher)
                failures = 0
            except CtlError as error:
                was_taken = self._writer.index.starting_points[-1:] != points
                wait_s = min(RETRY_S if was_taken else 2**failures, RETRY_S, self._job.every_s)
                failures += 1
                self._on_event(
                    Problem(f"the backup failed: {error.text}", f"Trying again in {span(wait_s)}.")
                )
                await self._writer.prune()  # the disk may be full
                await trio.sleep(wait_s)

    async def _wait_until_due(self) -> None:
        with trio.move_on_after(due_in_s(self._job.schedule.folder, self._job.every_s)):
            while not await self._needs_early_backup(must_be_stored=bool(self._job.schedule.store.store)):
                await Polling(60, every_s=1).until(self._is_log_damaged)

    def _is_log_damaged(self) -> bool:
        """Whether --verify or an upload has found a loss that only a new starting point can get past."""
        points, damaged = self._writer.index.starting_points[-1:], read_damage(self._job.schedule.folder)
        intact_from = max([self._writer.lost_before, *(each.segment + 1 for each in damaged)])
        return any(point.segment < intact_from for point in points)

    async def _needs_early_backup(self, *, must_be_stored: bool) -> bool:
        latest = _latest_backup(self._job.schedule.folder, self._writer.index)
        if latest is None or latest.name not in [each.backup for each in await self._writer.usable_points()]:
            return True
        if self._is_log_damaged():
            return True
        if must_be_stored and not latest.record.stored:
            return True  # the stored changes are useless without it
        return await self._have_settings_changed(latest.manifest)

    async def _have_settings_changed(self, manifest: Manifest) -> bool:
        """Whether a node has a replay setting that neither the backup nor the previous call saw."""
        try:
            with as_ctl_errors():
                found = await current_settings(self._topology.fleet, self._topology.snapshot, REPLAY_SETTINGS)
        except CtlError:
            return False  # a node is down, or the user may not read them, which each backup reports
        known = self._settings.union(*(shard.settings.items() for shard in manifest.shards))
        self._settings = {pair for each in found.values() for pair in each.items()}
        return not self._settings <= known

    async def _back_up(self, launcher: BackupLauncher) -> None:
        await self._wait_for_sources()
        await self._recorder.begin_backup()
        if self._ask.from_replicas:
            await self._wait_for_sources()
        ask = replace(self._ask, seeds=self._topology.addresses())
        added = await launcher.add_backup(ask, self._job.schedule, self._recorder.accept_backup)
        self._on_event(added)
        await self._writer.prune()

    async def _wait_for_sources(self) -> None:
        """Waits until a backup can be taken that the log continues: every shard is followed, and its source
        has what was logged so far.
        """
        goals: dict[str, int] = {}
        warn_at = trio.current_time() + 2
        while reason := await self._backup_obstacle(goals):
            if trio.current_time() > warn_at:
                self._warn(f"the backup has to wait: {reason}")
                warn_at = trio.current_time() + RETRY_S
            await pause_after(self._topology.snapshot.views, 2 * ROUND_S)

    async def _backup_obstacle(self, goals: dict[str, int]) -> str:
        self._topology.refresh_soon()
        try:
            sources = choose_sources(self._topology.snapshot, replicas=self._ask.from_replicas)
        except CtlError as error:
            return error.text
        for source in sources:
            follower = self._followers.get(source.primary.node_id)
            if follower is None or follower.end is None:
                return self._recorder.timeline.obstacle or f"there is no link to {source.primary.name}"
            goal = goals.setdefault(follower.end.replication_id, follower.end.offset)
            if not source.giver.is_primary and (source.giver.replication_offset or 0) < goal:
                return f"{source.giver.name} is behind its primary"
        return ""


def _now_ms() -> int:
    return math.ceil(time.time() * 1000)
