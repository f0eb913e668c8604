"""Verbs of ctl in processes of their own, for tests that do something meanwhile."""

import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import IO, Any
from unittest.mock import patch

from shoal.testing.forks import Fork, ctl_server
from waiting import wait_until

ROOT = Path(__file__).parents[2]
DEADLINE_S = 120.0  # a machine may be shared by many


class RunningVerb(Fork):
    """A fork, since ctl's imports cost more than most verbs."""

    def __init__(self, arguments: Sequence[str], env: Mapping[str, str], log: IO[bytes]) -> None:
        self._log = Path(log.name)
        with patch.dict(os.environ, env):  # LD_PRELOAD and the like need a server of their own
            super().__init__(ctl_server(), arguments, [log.fileno()] * 2, str(ROOT))

    @property
    def output(self) -> str:
        """Standard output and error so far."""
        return self._log.read_text(errors="replace")

    def wait_for(self, text: str) -> str:
        """The first complete line with `text`."""

        def find() -> str:
            has_ended, output = self.poll() is not None, self.output
            line = next((line for line in output.split("\n")[:-1] if text in line), "")
            assert line or not has_ended, f"it ended without {text!r}:\n{output}"
            return line

        return wait_until(find, f"it prints {text!r}", timeout_s=DEADLINE_S)

    def finish(self, status: int | None = 0) -> str:
        """Waits for its exit with `status` (None: any), and returns the output."""
        exited = self.wait(DEADLINE_S)
        assert status in (None, exited), f"status {exited}:\n{self.output}"
        return self.output


@contextmanager
def begun(ctl: Any, *args: str, **env: str) -> Iterator[RunningVerb]:
    """`ctl` is a fixture of tests/ctl, `args` are the verb and its arguments."""
    with NamedTemporaryFile("ab") as log:
        verb = RunningVerb([ctl.group, *args], ctl.environment | env, log)
        try:
            yield verb
        finally:
            verb.kill()
            verb.wait()
