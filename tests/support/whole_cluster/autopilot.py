"""Runs `ctl cluster autopilot` beside the cluster, and tells when it has nothing left to do."""

import threading
from pathlib import Path
from typing import Self

import trio

from ctl.changes.execute.journal.autopilot_status import read_status
from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.read.gather import gather_only
from ctl.drill.plan.redundancy import Shape, missing_redundancy, unsettled
from ctl.local.execute.cluster import load
from shoal.testing.forks import Fork, ctl_server
from whole_cluster.deployment import Deployment

_GRACE_PERIOD_S = 1
"""Shorter than some faults, so a node may be replaced although it comes back."""
_DEADLINE_S = 90.0
_LOOK_EVERY_S = 0.2


class Autopilot:
    """It has no file, so it keeps the shape that the operator's changes leave."""

    def __init__(self, deployment: Deployment, log: Path) -> None:
        self._deployment, self._log = deployment, log
        self._restarting = threading.Lock()

    def __enter__(self) -> Self:
        command = ["cluster", "autopilot", "--yes", "--grace-period", str(_GRACE_PERIOD_S)]
        command += ["--dir", str(self._deployment.cluster.directory)]
        with self._log.open("a") as file:
            self._process = Fork(ctl_server(), command, [file.fileno()] * 2, str(self._log.parent))
        return self

    def __exit__(self, *_: object) -> None:
        self._process.kill()
        self._process.wait()

    def kill_and_restart(self) -> None:
        with self._restarting:
            self._deployment.note("kill the autopilot")
            self.__exit__()
            self.__enter__()

    def settle(self) -> Shape:
        """Waits until the cluster is whole and consists of the recorded nodes. Returns its shape."""
        shape = trio.run(self._settle)
        self._deployment.find_servers()
        return shape

    async def _settle(self) -> Shape:
        end_s = trio.current_time() + _DEADLINE_S
        while True:
            log = self._log.read_text()
            assert self._process.poll() is None, f"the autopilot has exited:\n{log[-1500:]}"
            assert "Traceback" not in log, log
            record = load(self._deployment.cluster.directory)
            async with Fleet(record.credentials) as fleet:
                snapshot = await gather_only(fleet, record.addresses)
                status = await read_status(fleet, snapshot)
            strays = set(record.addresses) ^ {member.address for member in snapshot.members}
            missing = missing_redundancy(snapshot, None, ()) or unsettled(status) or strays
            if not missing:
                return Shape.of(snapshot)
            assert trio.current_time() < end_s, f"the autopilot does not settle: {missing}\n{log[-1500:]}"
            await trio.sleep(_LOOK_EVERY_S)
