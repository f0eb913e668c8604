"""Inspects some calls beyond timing them: large calls, and all calls with keys while HOTKEYS is tracking.

Other calls pay nothing. For most calls the reply's length decides: a reply of at least `from_bytes` gets a
closer look. `from_bytes` is 0, which selects every call, while keys are tracked, and while the threshold for
large requests is so low that such a request may arrive together with others. Longer requests arrive in
pieces, and the code that assembles them signals this (`at_long`).

Commands called by a script count as part of the script's call.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

from node.config.config import Config
from node.config.table import COMMANDLOG_REPLY_LARGER_THAN, COMMANDLOG_REQUEST_LARGER_THAN
from node.observe.commandstats import Timing
from node.registry.registry import Command
from node.resp.request import wire_length
from node.client.session import Session

if TYPE_CHECKING:
    from node.observe.key_costs import KeyCosts

LONG_REQUEST_BYTES = 1 << 20
"""A single chunk of client input is always shorter than this."""
_NEVER_BYTES = 1 << 62

OnLarge = Callable[[Session, Command, list[bytes], int, int], None]
"""Session, command, request, and the sizes of request and reply, at least one of which is large."""


class CloserLook:
    """One per node. Requests from `request_bytes` and replies from `reply_bytes` up are large. `costs` holds
    the costs per key; it is None while keys are not tracked.
    """

    def __init__(
        self, config: Config, timing: Timing, on_large: OnLarge, in_script: Callable[[Session], bool]
    ) -> None:
        self._config = config
        self._timing = timing
        self.on_large = on_large
        self._in_script = in_script
        self.costs: KeyCosts | None = None
        self.on_change: list[Callable[[], None]] = []
        config.on_change_of((COMMANDLOG_REQUEST_LARGER_THAN, COMMANDLOG_REPLY_LARGER_THAN), self._follow)
        self._follow()

    def _follow(self) -> None:
        self.request_bytes = _limit(self._config[COMMANDLOG_REQUEST_LARGER_THAN])
        self.reply_bytes = _limit(self._config[COMMANDLOG_REPLY_LARGER_THAN])
        self._choose()
        for changed in self.on_change:
            changed()

    def _choose(self) -> None:
        looks_at_all = self.costs is not None or self.request_bytes < LONG_REQUEST_BYTES
        self.from_bytes = 0 if looks_at_all else self.reply_bytes

    def track(self, costs: KeyCosts | None) -> None:
        """From now on, every call with keys is timed individually and reported to `costs`."""
        self.costs = costs
        self._timing.time_alone(costs is not None)
        self._follow()

    @contextmanager
    def at_long(self) -> Iterator[None]:
        """Wraps the execution of a request that may be long."""
        self.from_bytes = 0
        try:
            yield
        finally:
            self._choose()

    def look_after_wait(self, session: Session, argv: list[bytes], reply: bytes) -> None:
        """Called when a blocked client is served. The time it waited is not charged to any key."""
        if len(reply) >= self.from_bytes and session.last_command is not None:
            self.look(session, session.last_command, argv, 0, len(reply))

    def look(
        self, session: Session, command: Command, argv: list[bytes], elapsed_ns: int, reply_bytes: int
    ) -> None:
        """Called after a call whose reply has at least `from_bytes`."""
        if self._in_script(session) and not command.runs_script:
            return
        request_bytes = wire_length([argv])
        if request_bytes >= self.request_bytes or reply_bytes >= self.reply_bytes:
            self.on_large(session, command, argv, request_bytes, reply_bytes)
        if self.costs is not None and command.has_keys:
            try:
                keys = [argv[place] for place, _ in command.keys_of(argv)]
            except ValueError:
                return  # the request was refused because its key arguments are malformed
            self.costs.note(keys, elapsed_ns, request_bytes + reply_bytes)


def _limit(directive_bytes: int) -> int:
    return _NEVER_BYTES if directive_bytes < 0 else directive_bytes
