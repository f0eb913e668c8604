"""The composition root: creates a node's services from a configuration, and wires them up."""

from collections.abc import Mapping, Sequence, Set
from functools import partial
from typing import Any

from node.app.process import PidFile
from node.app.run import NodeRunner
from node.app.services import Services
from node.app.wire_aof import reload_aof
from node.app.wire_dispatch import wire_serving
from node.app.wire_observe import wire_observers
from node.app.wire_routes import wire_routes
from node.app.wire_workers import wire_workers
from node.config.config import Config
from node.config.directive import Directive
from node.config.file import ConfigLine


class Node(Services):
    """All services of one node, wired."""

    def __init__(
        self,
        config: Config,
        lines: Mapping[str, Sequence[ConfigLine]] | None = None,
        *,
        as_sentinel: bool = False,
        workers: int = 1,
        given: Set[Directive[Any]] = frozenset(),
    ) -> None:
        """`lines` holds the configuration lines that are not directives, keyed by their first argument.
        `given` has the directives that were set. Only one node in a process may have several `workers`.

        Raises ConfigFileError or CannotStartError for errors in those lines or in the ACL file.
        """
        super().__init__(config, lines or {}, as_sentinel=as_sentinel, given=given)
        self.aof.reload = partial(reload_aof, self)
        wire_serving(self)
        wire_routes(self)
        wire_workers(self, workers)
        self.metrics = wire_observers(self)

    async def run(self, pid_file: PidFile) -> int:
        """Serves until a shutdown is requested; returns the exit status.

        Raises ListenError, CannotStartError.
        """
        if self.sentinels is None:
            return await NodeRunner(self, self.metrics).run(pid_file)
        from node.app.run_sentinel import SentinelRunner

        return await SentinelRunner(self, self.sentinels).run(pid_file)
