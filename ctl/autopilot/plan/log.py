"""The entries of the autopilot's log."""

import re
from dataclasses import dataclass
from typing import Literal

from ctl.changes.plan.autopilot_status import State

_DURATION = re.compile(r"[\d.,]+ ?(?:(?:s|min|h|days)\b|%)")


@dataclass(frozen=True, slots=True)
class Entry:
    """A new state, the start or end of an action, or a note.

    For an action, `text` is its title, and `reason` says why it was started, failed or was stopped.
    """

    kind: State | Literal["done", "failed", "stopped", "note"]
    text: str
    reason: str = ""
    hint: str = ""

    def repeats(self, other: Entry) -> bool:
        """Whether the two differ at most in durations and percentages, as in a countdown."""
        return self.kind == other.kind and _DURATION.sub("", self.text) == _DURATION.sub("", other.text)
