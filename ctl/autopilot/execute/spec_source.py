"""Reads the autopilot's file, and reads it again when it changes."""

from dataclasses import replace
from pathlib import Path

from ctl.autopilot.plan.spec import Spec
from ctl.autopilot.plan.spec_file import SIZE_MAX_BYTES, parse_spec
from ctl.errors import UsageError

STEADY_S = 2.0
"""How long new contents must stay the same. Half of a file may be valid, and mean something else."""


class SpecFile:
    """`spec` is the last valid declaration, and `error` what is wrong with the file now.

    `grace_period_s` overrides the file's. Raises UsageError if the file is not valid at first.
    """

    def __init__(self, path: Path, grace_period_s: float | None = None) -> None:
        self.path = path
        self.error: UsageError | None = None
        self._grace_period_s = grace_period_s
        self._contents = self._read()
        self._changed_at_s: float | None = None
        self._is_pipe = not path.is_file()
        self.spec = self._parse()

    @property
    def is_changing(self) -> bool:
        """Whether the file has new contents that are not trusted yet."""
        return self._changed_at_s is not None

    def refresh(self, now_s: float) -> None:
        if self._is_pipe:
            return
        if (contents := self._read()) != self._contents:
            self._contents, self._changed_at_s = contents, now_s
        elif self._changed_at_s is not None and now_s - self._changed_at_s >= STEADY_S:
            self._changed_at_s = None
            try:
                self.spec, self.error = self._parse(), None
            except UsageError as error:
                self.error = error

    def _read(self) -> bytes | str:
        """The contents, or the reason why they cannot be read."""
        try:
            with self.path.open("rb") as file:
                return file.read(SIZE_MAX_BYTES + 1)
        except OSError as error:
            return str(error.strerror)

    def _parse(self) -> Spec:
        if isinstance(self._contents, str):
            raise UsageError(f"cannot read {self.path}: {self._contents}")
        spec = parse_spec(self._contents, str(self.path))
        return spec if self._grace_period_s is None else replace(spec, grace_period_s=self._grace_period_s)
