"""Runs one sequence of turns after the other on the same nodes, and reports a failure in a few requests."""

import os
import time
from collections.abc import Callable, Sequence

from random_commands.clients import Turn
from random_commands.copies import CheckError, Nodes
from random_commands.nodes import Servers
from random_commands.settings import directives
from random_commands.shrinking import shown, shrink
from shoal.testing.options import Config

_SHRINKING_S = float(os.environ.get("SHOAL_SHRINK_S", "180"))
_SHOWN_REQUESTS = 60


class Search:
    """`create` starts nodes: for the first run, and after each failure."""

    def __init__(self, create: Callable[[Servers, Config], Nodes], config: Config) -> None:
        self._create, self._config = create, config
        self._servers = Servers()
        self._nodes: Nodes | None = None

    def close(self) -> None:
        self._servers.close()
        self._nodes = None

    def failure(self, seed: int | None, turns: Sequence[Turn], last_check: str = "") -> CheckError | None:
        if self._nodes is None:
            self._nodes = self._create(self._servers, self._config)
        try:
            self._nodes.run(seed, turns, last_check)
        except CheckError as failure:
            self.close()
            return failure
        return None

    def report(self, seed: int, turns: Sequence[Turn], failure: CheckError) -> str:
        """Shrinks the turns for a limited time. A failure that depends on timing may keep many of them."""
        failures = [failure]
        end_s = time.monotonic() + _SHRINKING_S

        def fails(fewer: list[Turn]) -> bool:
            found = self.failure(seed, fewer, failure.check) if time.monotonic() < end_s else None
            if found is not None and found.check == failure.check:
                failures.append(found)
            return found is failures[-1]

        kept = shrink(turns, fails)
        lines = [f"{turn.actor}: {shown(request)}" for turn in kept for request in turn.requests or [[]]]
        settings = " ".join(map(shown, directives(seed)))
        head = f"SHOAL_SEED={seed} fails with {len(lines)} requests and these directives: {settings}"
        return "\n".join([head, *lines[-_SHOWN_REQUESTS:], str(failures[-1])])
