"""Runs ctl as an operator would, and afterwards repairs what a round has left unfinished."""

import math
import threading
import time
from contextlib import suppress
from functools import cached_property
from pathlib import Path

import psutil

from archiving import Archiver
from shoal.testing import Server
from shoal.testing.forks import Fork, ctl_server
from waiting import PAUSE_MAX_S, wait_until
from whole_cluster.autopilot import Autopilot
from whole_cluster.deployment import GLANCE_S, Deployment
from whole_cluster.effects import Effects
from whole_cluster.session import RESUME_S

_DEADLINE_S = 90.0
_CONCURRENT_VERBS = ("backup", "failover")
"""They may end while add-node has recorded a node that does not listen yet."""


class CtlFailedError(AssertionError):
    """That is allowed if another event has got in its way."""


class Operator:
    """`hot_slots` are those that clients use. `directory` is for backups."""

    def __init__(self, deployment: Deployment, directory: Path) -> None:
        self.deployment = deployment
        self.directory = directory
        self.autopilot = Autopilot(deployment, directory / "autopilot.log")
        self.hot_slots: list[int] = []
        self.added_nodes = 0
        self.spare: list[Server] = []
        self.changing = threading.Lock()  # ctl refuses a second change while one is running
        self.starting = threading.Lock()  # held by whoever may start or stop a node's process
        self.new_password: tuple[str, str] | None = None  # a user's, while it is being rotated

    @cached_property
    def archiver(self) -> Archiver:
        options = "--dir", self.deployment.cluster.directory, "--every", self.deployment.setup.archive
        return Archiver(self.directory / "archive", *options)

    def choose_spare(self) -> None:
        """The node that the next round may remove: an added primary, or a replica that has a sibling."""
        shards, anchors = self.deployment.shards(), self.deployment.anchors()
        spare = [shard.primary for shard in shards if not any(slot in shard.slots for slot in anchors)]
        spare += [shard.replicas[0] for shard in shards if len(shard.replicas) > 1]
        self.spare = [server for server in spare if server not in self.deployment.witnesses][:1]

    def ctl(self, *arguments: object, kill_after_s: float = math.inf) -> str:
        """The output of `ctl cluster …`. Raises CtlFailedError."""
        deployment, words = self.deployment, list(map(str, arguments))
        deployment.note(f"ctl {' '.join(words)}")
        command = ["cluster", *words, "--dir", str(deployment.cluster.directory)]
        output, start_s = self.directory / f"ctl-{threading.get_ident()}", time.monotonic()
        with output.open("w") as file:
            process = Fork(ctl_server(), command, [file.fileno()] * 2, str(self.directory))
        try:
            while process.poll() is None and (ran_s := time.monotonic() - start_s) < kill_after_s:
                assert ran_s < _DEADLINE_S, f"ctl {words[0]} hangs:\n{output.read_text()}"
                self._hand_out_password()
                time.sleep(PAUSE_MAX_S)
        finally:
            process.kill()
            process.wait()
        if words[0] not in _CONCURRENT_VERBS:
            deployment.find_servers()
        text = output.read_text()
        deployment.note(f"ctl {words[0]} exits with {process.returncode}\n{text:.3000}")
        assert "Traceback" not in text, text
        if process.returncode:
            raise CtlFailedError(f"ctl {' '.join(words)} exits with {process.returncode}:\n{text[-1500:]}")
        return text

    def change(self, *arguments: object, kill_after_s: float = math.inf) -> str:
        timeout_s = 10 if self.deployment.effects.is_fault else 60
        return self.ctl(*arguments, "--yes", "--timeout", timeout_s, kill_after_s=kill_after_s)

    def _hand_out_password(self) -> None:
        """Clients get the new password once every node accepts it."""
        deployment, login = self.deployment, self.new_password
        if login is None or login in deployment.passwords.items():
            return
        with suppress(OSError):
            for port in deployment.servers:
                with deployment.dial(port, GLANCE_S) as connection:
                    if connection.exchange(("AUTH", *login)) != [b"+OK\r\n"]:
                        return
            deployment.passwords.update([login])

    def recover(self, unfinished: list[Effects]) -> None:
        """`unfinished` has the effects of each event that has stopped half-way."""
        has_autopilot = self.deployment.setup.autopilot
        for server in () if has_autopilot else self.deployment.servers.values():
            if not psutil.pid_exists(server.pid):
                assert any(Effects.DISCONNECTS in each for each in unfinished), f"{server.port} has exited"
                server.restart()
        loses = Effects.LOSES in self.deployment.effects
        fix = ("fix", "--yes", *(("--keep", "target") if loses else ()))
        if unfinished:
            wait_until(self._resume, "ctl resume succeeds", timeout_s=RESUME_S, not_yet=CtlFailedError)
        if has_autopilot:
            self.autopilot.settle()
        if unfinished:
            self._insist(*fix)
        self.new_password = None
        self.deployment.cluster.settle()
        if loses and not self.deployment.setup.aof:  # an old RDB may have keys of slots that have moved
            self._insist(*fix)

    def _resume(self) -> str:
        """Of a key on both ends of a move, keeps the value that clients see."""
        try:
            return self.ctl("resume", "--yes")
        except CtlFailedError as error:
            if "with different values" in str(error):
                self.ctl("fix", "--yes", "--keep", "source")
            raise

    def _insist(self, *arguments: str) -> None:
        """ctl may refuse while the nodes are still recovering from a fault."""
        wait_until(
            lambda: self.ctl(*arguments),
            f"ctl {arguments[0]} succeeds",
            timeout_s=RESUME_S,
            not_yet=CtlFailedError,
        )
