"""Rewriting: the current data set becomes a new base, and all older files can be deleted.

Appending switches to a new increment. A snapshot of that instant is written in the background. When it
is done, its file becomes the base and the older files become history. A failed rewrite only adds an
increment. So after `FAILURES_FREE` failures in a row, automatic rewrites back off: one minute at first, then
twice as long each time, up to an hour. A first base is tried every minute, and an explicitly requested
rewrite does not wait.

Source: https://redis.io/commands/bgrewriteaof/; redis.conf, auto-aof-rewrite-percentage; figures of Redis
7.0.
"""

import os
import time
from collections.abc import Callable
from dataclasses import dataclass, field

from node.base.folder import PathIn
from node.persistence.aof.directory import AofDirectory
from node.persistence.aof.errors import AofError
from node.persistence.aof.states import AofState

FAILURES_FREE = 3
_MINUTE_S = 60
_LONGEST_S = 3600


@dataclass(eq=False, repr=False, slots=True)
class NewBase:
    """The file of a rewrite that began in `state`. A change of state cancels the rewrite."""

    directory: AofDirectory
    path: PathIn
    suffix: str
    state: AofState
    increment: str  # the path of the file that has the later changes
    keeps_history: bool
    size_bytes: int = 0
    log_lines: list[str] = field(default_factory=list)

    def install(self) -> None:
        """Makes the complete file the base. Runs in a thread. Raises AofError, OSError."""
        listed = [file.name for file in self.directory.manifest.increments]
        if self.state is AofState.ON and os.path.basename(self.increment) not in listed:
            raise AofError(f"{self.increment} could not be added to the manifest")
        self.size_bytes = os.stat(self.path).st_size
        first, keep = self.state is AofState.STARTING, int(self.state is not AofState.OFF)
        self.log_lines += self.directory.install_base(self.path, self.suffix, first=first, keep=keep)
        if not self.keeps_history:
            self.log_lines += self.directory.remove_history()


class BackOff:
    """How long automatic rewrites wait after failures. `now_s` gives the time."""

    def __init__(self, warn: Callable[[str], None], now_s: Callable[[], float] = time.monotonic) -> None:
        self._warn = warn
        self._now_s = now_s
        self._pause_s = 0
        self._until_s: float | None = None
        self.failures = 0  # since the last success

    def failed(self) -> None:
        self.failures += 1

    def reset(self) -> None:
        self.failures = 0

    def holds(self, *, is_urgent: bool = False) -> bool:
        """Whether rewrites must still wait. After each wait, one rewrite is allowed."""
        if self.failures < FAILURES_FREE:
            self._pause_s, self._until_s = 0, None
            return False
        now_s = self._now_s()
        if self._until_s is not None:
            if now_s < self._until_s:
                return True
            self._until_s = None
            return False
        self._pause_s = min(self._pause_s * 2 or _MINUTE_S, _MINUTE_S if is_urgent else _LONGEST_S)
        self._until_s = now_s + self._pause_s
        self._warn(
            "Background AOF rewrite has repeatedly failed and triggered the limit, "
            f"will retry in {self._pause_s // _MINUTE_S} minutes"
        )
        return True


@dataclass(eq=False, repr=False, slots=True)
class RewriteFigures:
    """Rewrite statistics for INFO; a duration is -1 if there was no such rewrite."""

    count: int = 0
    started_s: float | None = None
    last_s: int = -1
    last_ok: bool = True
    last_peak_bytes: int = 0

    def began(self) -> None:
        self.count += 1
        self.started_s = time.monotonic()

    def ended(self, ok: bool) -> None:
        self.last_ok = ok
        self.last_s = -1 if self.started_s is None else int(time.monotonic() - self.started_s)
        self.started_s = None

    @property
    def current_s(self) -> int:
        return -1 if self.started_s is None else int(time.monotonic() - self.started_s)
