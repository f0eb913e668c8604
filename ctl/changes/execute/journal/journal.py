"""The journal of a change: a file that outlives ctl, so that `resume` and `rollback` know what to do.

Each line is a JSON document, written and fsync'd before the action that it names:

    {"kind": "plan", "format": 1, "plan": {…}}      first; the whole plan, as `--out` writes it, and "atomic"
    {"kind": "begin", "step": 3}                    before a step
    {"kind": "slots", "step": 3, "slots": […]}      before a group of slots is opened
    {"kind": "target", "id": …, "run_ids": […]}     before keys move to it; empty once saved or reported lost
    {"kind": "clean", "id": …, "slots": […]}        before their first MIGRATE; see `Leftovers`
    {"kind": "doubt", "keys": […]}                  their MIGRATE has no answer; "settled" takes that back
    {"kind": "users", "step": 3, "own": {…}, …}     before a command restarts a node; see `FormerUsers`
    {"kind": "settings", "step": 3, "values": …}    likewise; again without values once the check has passed
    {"kind": "done", "step": 3}                     all nodes agree on the step's result
    {"kind": "direction", "word": "rollback"}       from here on the steps are undone

The file is removed at the end, so an existing journal means an unfinished change. It need not record how far
a step got: steps are idempotent and check the cluster first. A last line truncated by a crash is dropped,
since its action had not started. Kinds that only earlier releases wrote are ignored.

Journals of a local cluster are in its directory, all others under $XDG_STATE_HOME/shoal (or
~/.local/state/shoal; without a writable home, $TMPDIR/shoal-UID). The node ids in a journal's plan identify
its cluster. The file is locked (flock) while a ctl works on it, and private, since a plan may hold a
password.

An autopilot plans again from the cluster's state instead of resuming. So its journal counts only while it is
locked, and a stale one blocks nobody.
"""

import fcntl
import json
import os
import secrets
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from time import sleep, strftime
from typing import TYPE_CHECKING, Any

from ctl.changes.execute.journal.leftovers import Leftovers
from ctl.core.plan.steps import PlanError
from ctl.errors import CtlError
from ctl.local.execute.cluster import JOURNALS, LocalCluster
from ctl.snapshot import ClusterSnapshot
from node.base.files import sync_directory

if TYPE_CHECKING:
    from ctl.changes.plan.change import Change
    from ctl.changes.plan.change_file import Json
    from ctl.restarts.plan.rolling import FormerSettings, FormerUsers

FORMAT = 1
AUTOPILOT = "autopilot"
SUFFIX = ".journal"
IN_HOME = Path(".local/state/shoal")

RunIds = tuple[str, ...]
"""The run ID of a target of slots, and then those of its replicas."""


def state_directory() -> Path:
    """The directory for new journals of clusters that are not local."""
    usual = _usual_directory()
    if usual is not None and (os.environ.get("XDG_STATE_HOME") or _can_write(usual)):
        return usual
    return _temporary_directory() or usual or Path("/") / IN_HOME


def journals_of(local: LocalCluster | None) -> list[Path]:
    """The directories that may hold a cluster's journals; new journals go into the first."""
    directories = (local.directory / JOURNALS if local else None, state_directory(), _usual_directory())
    return list(dict.fromkeys(filter(None, directories)))


def _usual_directory() -> Path | None:
    """The user's directory for journals. None for a user ID without a name and without HOME."""
    if chosen := os.environ.get("XDG_STATE_HOME"):
        return Path(chosen) / "shoal"
    try:
        return Path.home() / IN_HOME
    except RuntimeError:
        return None


def _can_write(directory: Path) -> bool:
    nearest = next(each for each in (directory, *directory.parents) if os.path.exists(each))
    return os.path.isdir(nearest) and os.access(nearest, os.W_OK | os.X_OK)


def _temporary_directory() -> Path | None:
    """Creates a directory in TMPDIR. None unless it is private: journals hold passwords and commands."""
    directory = Path(os.environ.get("TMPDIR") or "/tmp") / f"shoal-{os.getuid()}"
    try:
        directory.mkdir(mode=0o700, exist_ok=True)
        found = directory.lstat()
    except OSError:
        return None
    return directory if found.st_uid == os.getuid() and not found.st_mode & 0o077 else None


@dataclass(frozen=True)
class UnfinishedChange:
    """An unfinished change: its plan, the started and the finished steps, and whether it was rolling back.

    `path` is None when there is no journal, and open slots were found instead. `users` and `settings` are
    by step, for the restarts that were interrupted. Without `atomic`, it was begun with --no-atomic.
    """

    path: Path | None
    change: Change
    begun: frozenset[int]
    done: frozenset[int]
    rolling_back: bool
    users: Mapping[int, FormerUsers] = field(default_factory=dict)
    settings: Mapping[int, FormerSettings] = field(default_factory=dict)
    unsaved: Mapping[str, RunIds] = field(default_factory=dict)
    atomic: bool = True
    leftovers: Leftovers = field(default_factory=Leftovers, compare=False)

    @property
    def rests(self) -> bool:
        """Whether the change stopped to wait for clients. Such a change does not block other changes."""
        return self.change.waits_at(self.begun - self.done) and not self.rolling_back


class Journal:
    """A journal that this ctl writes. Raises CtlError if a write fails; the action must not run then."""

    def __init__(self, path: Path, descriptor: int) -> None:
        self.path = path
        self._descriptor = descriptor

    @classmethod
    def create(cls, directory: Path, change: Change, *, atomic: bool = True) -> Journal:
        """Creates a journal that holds the plan. It is on disk when this returns."""
        from ctl.changes.plan.change_file import (
            to_json,  # callers that only look for a journal need not import it
        )

        name = f"{strftime('%Y%m%dT%H%M%S')}-{change.verb}-{secrets.token_hex(3)}{SUFFIX}"
        path = directory / name
        try:
            directory.mkdir(mode=0o700, parents=True, exist_ok=True)
            descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_APPEND, 0o600)
        except OSError as error:
            raise CtlError(
                f"cannot write a journal to {directory}: {error.strerror}",
                "Nothing was done. Outside a local cluster, XDG_STATE_HOME names another place.",
            ) from error
        journal = cls(path, descriptor)
        fcntl.flock(descriptor, fcntl.LOCK_EX)  # another ctl may be testing the lock
        try:
            journal._write({"kind": "plan", "format": FORMAT, "plan": to_json(change), "atomic": atomic})
            sync_directory(directory)
        except BaseException:
            journal.finish()
            raise
        return journal

    @classmethod
    def reopen(cls, found: UnfinishedChange) -> Journal:
        """Opens a journal to continue it. Raises CtlError if another ctl on this machine is using it."""
        assert found.path is not None, "there is no journal"
        try:
            descriptor = os.open(found.path, os.O_RDWR | os.O_APPEND)
        except OSError as error:
            raise CtlError(f"cannot open {found.path}: {error.strerror}") from error
        while not _try_lock(descriptor):
            if at_work(found):
                os.close(descriptor)
                raise CtlError(
                    f"another ctl is already running this {found.change.verb}",
                    f"Its journal is {found.path}.",
                )
            sleep(0.01)  # a dashboard or `status` is only testing the lock
        # Drop a truncated last line, or it would become the start of the next record.
        os.ftruncate(descriptor, found.path.read_bytes().rfind(b"\n") + 1)
        return cls(found.path, descriptor)

    def begin(self, step: int) -> None:
        self._write({"kind": "begin", "step": step})

    def slots(self, step: int, slots: Iterable[int]) -> None:
        self._write({"kind": "slots", "step": step, "slots": list(slots)})

    def target(self, node_id: str, run_ids: RunIds) -> None:
        self._write({"kind": "target", "id": node_id, "run_ids": list(run_ids)})

    def follow(self, leftovers: Leftovers) -> None:
        """Records all further changes of `leftovers`."""
        leftovers.on_record = [self._write]

    def users(self, step: int, users: FormerUsers) -> None:
        run_id, own, shared = users
        self._write({"kind": "users", "step": step, "run_id": run_id, "own": {**own}, "shared": {**shared}})

    def settings(self, step: int, former: FormerSettings | None) -> None:
        self._write({"kind": "settings", "step": step, **(former._asdict() if former else {})})

    def done(self, step: int) -> None:
        self._write({"kind": "done", "step": step})

    def direction(self, direction: str) -> None:
        """Records whether this run is a `resume` or a `rollback`."""
        self._write({"kind": "direction", "word": direction})

    def finish(self) -> None:
        """Removes the journal once the change is complete or fully undone."""
        self.path.unlink(missing_ok=True)
        self.close()

    def close(self) -> None:
        """Closes the file but keeps it. May be called more than once."""
        if self._descriptor >= 0:
            os.close(self._descriptor)
            self._descriptor = -1

    def _write(self, record: dict[str, Json]) -> None:
        try:
            line = json.dumps(record, separators=(",", ":")).encode() + b"\n"
            while line:
                line = line[os.write(self._descriptor, line) :]
            os.fsync(self._descriptor)
        except OSError as error:
            raise CtlError(
                f"cannot write the journal {self.path}: {error.strerror}",
                "Stopped before the next step. Free some space first.",
            ) from error


def unfinished(directories: Iterable[Path], snapshot: ClusterSnapshot) -> list[UnfinishedChange]:
    """Journals about this cluster, the oldest first. Raises CtlError for one that cannot be read."""
    return involving(directories, snapshot.identities)


def involving(directories: Iterable[Path], node_ids: Collection[str]) -> list[UnfinishedChange]:
    """Like `unfinished`, for the cluster that has any of these nodes."""
    found = [read(path) for directory in directories for path in _paths(directory) if not _is_stale(path)]
    return [each for each in found if each and any(s.node in node_ids for s in each.change.roster.seats)]


def remove_stale(directory: Path) -> None:
    """Removes the journals that killed autopilots have left."""
    for path in filter(_is_stale, _paths(directory)):
        path.unlink(missing_ok=True)


def _is_stale(path: Path) -> bool:
    return f"-{AUTOPILOT}-" in path.name and not _is_locked(path)


def is_interrupted(local: LocalCluster, verb: str) -> bool:
    """Whether the cluster has a journal of this verb that no ctl is running."""
    return any(
        f"-{verb}-" in path.name and not _is_locked(path) for path in _paths(local.directory / JOURNALS)
    )


def at_work(found: UnfinishedChange) -> bool:
    """Whether a ctl on this machine is running this change now."""
    return found.path is not None and _is_locked(found.path)


def _is_locked(path: Path) -> bool:
    try:
        with open(path, "rb") as file:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    except OSError:
        return False
    return False


def _try_lock(descriptor: int) -> bool:
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def _paths(directory: Path) -> list[Path]:
    return sorted(directory.glob(f"*{SUFFIX}")) if os.access(directory, os.R_OK | os.X_OK) else []


def read(path: Path) -> UnfinishedChange | None:
    """Reads a journal.

    None for a journal that was cut off before its plan was on disk. Raises CtlError for a damaged one.
    """
    from ctl.changes.plan.change_file import change_of  # as above

    try:
        records = list(_records(path.read_text()))
        if not records:
            return None
        head, *rest = records
        if head["format"] != FORMAT:
            raise CtlError(f"{path} has format {head['format']}, but this ctl reads format {FORMAT}")
        change = change_of(head["plan"])
        begun, done = _numbers(rest, "begin"), _still_done(rest)
        directions = [r["word"] for r in rest if r["kind"] == "direction"]
        return UnfinishedChange(
            path,
            change,
            begun,
            done,
            rolling_back=directions[-1:] == ["rollback"],
            users=_users(rest),
            settings=_settings(rest),
            unsaved=_unsaved(rest),
            atomic=head.get("atomic") is not False,
            leftovers=_leftovers(rest),
        )
    except FileNotFoundError:
        return None
    except OSError as error:
        raise CtlError(f"cannot read {path}: {error.strerror}") from error
    except (ValueError, KeyError, TypeError, PlanError) as error:
        raise CtlError(
            f"the journal {path} is damaged ({error})",
            "Move it away. `ctl cluster resume` can finish open slots without it.",
        ) from error


def _still_done(records: Iterable[Mapping[str, Json]]) -> frozenset[int]:
    """The finished steps, except those that a rollback has reached."""
    done, is_undoing = frozenset[int](), False
    for record in records:
        if record["kind"] == "direction":
            is_undoing = record["word"] == "rollback"
        elif not is_undoing:
            done |= _numbers([record], "done")
        elif reached := _numbers([record], "begin"):
            done &= frozenset(range(min(reached)))
    return done


def _leftovers(records: Iterable[Mapping[str, Json]]) -> Leftovers:
    found = Leftovers()
    for record in records:
        found.replay(record)
    return found


def _unsaved(records: Iterable[Mapping[str, Any]]) -> dict[str, RunIds]:
    """The targets that have yet to save moved keys. Raises KeyError, TypeError."""
    latest = {record["id"]: tuple(record["run_ids"]) for record in records if record["kind"] == "target"}
    return {target: run_ids for target, run_ids in latest.items() if run_ids}


def _users(records: Iterable[Mapping[str, Json]]) -> dict[int, FormerUsers]:
    """The users that nodes have yet to get back, by step. Raises ValueError."""
    from ctl.restarts.plan.rolling import FormerUsers  # as in `Journal.create`

    found: dict[int, FormerUsers] = {}
    for record in records:
        match record:
            case {"kind": "done", "step": int(step)}:
                found.pop(step, None)
            case {"kind": "users", "step": int(step), "own": dict(own), "shared": dict(shared)}:
                rules = ({name: str(text) for name, text in users.items()} for users in (own, shared))
                found[step] = FormerUsers(str(record["run_id"]), *rules)
            case {"kind": "users"}:
                raise ValueError("a record of users is incomplete")
    return found


def _settings(records: Iterable[Mapping[str, Json]]) -> dict[int, FormerSettings]:
    """The settings that nodes have yet to be checked against, by step."""
    from ctl.restarts.plan.rolling import FormerSettings  # as above

    found: dict[int, FormerSettings] = {}
    for record in records:
        match record:
            case {"kind": "settings", "step": int(step), "values": dict(values), "info": dict(info)}:
                before, seen = ({name: str(text) for name, text in each.items()} for each in (values, info))
                found[step] = FormerSettings(before, seen, str(record.get("failed_run_id", "")))
            case {"kind": "settings" | "done", "step": int(step)}:
                found.pop(step, None)
    return found


def _numbers(records: Iterable[Mapping[str, Json]], kind: str) -> frozenset[int]:
    """The step numbers in the records of `kind`. Raises ValueError if one is not a number."""
    numbers = [record["step"] for record in records if record["kind"] == kind]
    if not all(type(number) is int for number in numbers):
        raise ValueError(f"a step of {numbers} is not a number")
    return frozenset(number for number in numbers if isinstance(number, int))


def _records(text: str) -> Iterator[dict[str, Json]]:
    """Parses the complete lines; any text after the last newline is a truncated record."""
    for line in text.split("\n")[:-1]:
        record = json.loads(line)
        if not isinstance(record, dict):
            raise ValueError(f"not a record: {line!r}")
        yield record
