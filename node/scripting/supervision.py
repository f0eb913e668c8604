"""What a running script asks of the node besides commands, and what happens when it runs for long.

A script that runs for longer than busy-reply-threshold is *slow*. From then on `tick` periodically serves
other clients, which get BUSY for any command without ALLOW_BUSY. SCRIPT KILL marks the run, and `tick` then
makes Lua raise an error. A run that has written cannot be killed, since half of its writes would remain. Only
SHUTDOWN NOSAVE ends it, and then its writes are not propagated. A termination signal waits for a script that
has written, and aborts one that has not. (redis-server waits for both, so only SIGKILL ends a script that
loops.)

The cluster bus is served during any run, slow or not. Otherwise peers would mark a busy node as failed.
Forwarded requests leave too, or the lease of a transaction's part could end before its EXEC arrives.

Source: https://redis.io/docs/interact/programmability/, "Maximum execution time"
"""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from node.acl.service import Acl
from node.base.errors import CommandError
from node.base.state import StateFlag
from node.base.unit_time import thaw_time
from node.client.client import Client
from node.config.table import BUSY_REPLY_THRESHOLD
from node.context import NodeContext
from node.dispatch.deps import ClusterInfo
from node.dispatch.dispatcher import Dispatcher
from node.dispatch.propagation import PropagationLog
from node.registry.command import Command
from node.registry.registry import CommandTable
from node.resp.encode import RESP2, RESP3
from node.scripting.runs import ENDED, Run, ScriptCalls
from node.workers.exclusion import ExclusiveReason, pause_workers

LOAD_TIMEOUT_S = 0.5
_POLL_NS = 5_000_000  # between two checks for other clients' requests
_PEERS_FROM_NS = 50_000_000
_PEERS_POLL_NS = 20_000_000
_KILLED = b"ERR Script killed by user with SCRIPT KILL..."
_LEFT = b"ERR The script was stopped before it wrote anything, because the server was asked to shut down"


@dataclass(eq=False, repr=False)
class ScriptDeps:
    """What scripts need from the parts that are created later, and what the compiled calls ask."""

    table: CommandTable
    hear_peers: Callable[[], None] | None  # serves the cluster bus
    is_ending: Callable[[], bool]  # whether a client has requested an immediate shutdown
    is_signalled: Callable[[], bool]  # whether a signal has requested an orderly shutdown
    forbidden: Callable[[Client, Command, list[bytes]], bytes | None]  # the ACL error, which is logged
    sweeps_undecided: Callable[[Client, Command], bool]  # whether it would reach keys that change hands
    cluster_info: ClusterInfo | None  # None outside a cluster


class ScriptSupervisor(ScriptCalls):
    """Supervises a dispatcher's running script. Lua calls it (`node.scripting.interpreter.ScriptHost`)."""

    def __init__(self, context: NodeContext, *, propagation: PropagationLog, acl: Acl) -> None:
        self._context = context
        super().__init__(context.server_state)
        self._config = context.config
        self._log = context.log
        self._server_state = context.server_state
        self._propagation = propagation
        self._loop = context.loop
        self._acl = acl
        self._load_until_s = 0.0
        self.of_workers: list[ScriptSupervisor] = []
        self._main: ScriptSupervisor | None = None
        self.on_busy: set[Callable[[], None]] = set()  # each is called once, during the next slow run

    def for_worker(self, dispatcher: Dispatcher) -> ScriptSupervisor:
        runs = ScriptSupervisor(self._context, propagation=dispatcher.log, acl=self._acl)
        runs.connect(dispatcher, self.deps)
        runs._main, runs.on_busy = self, self.on_busy
        return runs

    @property
    def is_busy(self) -> bool:
        return StateFlag.BUSY in self._server_state

    @property
    def running(self) -> Run | None:
        """Returns a run of any thread, preferably a slow one that can be killed.

        The caller must run alone.
        """
        main = self._main or self
        runs = [each.current for each in (main, *main.of_workers) if each.current is not None]
        return min(runs, key=lambda run: (not run.is_slow, run.end is not None, run.wrote), default=None)

    @contextmanager
    def loading(self, from_primary: bool) -> Iterator[None]:
        """Wraps loading a library. Loading is limited to `LOAD_TIMEOUT_S` unless a primary sent it."""
        self._load_until_s = float("inf") if from_primary else time.monotonic() + LOAD_TIMEOUT_S
        yield

    # What Lua calls

    def tick(self) -> bytes | None:
        run = self.current
        if run is None:
            return b"ERR FUNCTION LOAD timeout" if time.monotonic() > self._load_until_s else None
        now_ns = time.monotonic_ns()
        if run.end is not None or now_ns < run.next_poll_ns:
            return run.end
        if self.deps.hear_peers is not None and now_ns > max(
            run.next_peers_ns, run.started_ns + _PEERS_FROM_NS
        ):
            with pause_workers(ExclusiveReason.SCRIPT):
                self._propagation.flush()
                self._loop.flush_links()
                self.deps.hear_peers()
            run.next_peers_ns = now_ns + _PEERS_POLL_NS
        run.next_poll_ns = now_ns + _POLL_NS
        if not run.is_slow:
            threshold_ms = self._config[BUSY_REPLY_THRESHOLD]
            if not threshold_ms or run.duration_ms < threshold_ms:
                return None
        with pause_workers(ExclusiveReason.SCRIPT):
            self._serve_others(run)
        return run.end

    def _serve_others(self, run: Run) -> None:
        if not run.is_slow:
            run.is_slow = True
            thaw_time()  # as in Redis, or a script that waits for TIME to pass would never end
            self._server_state.set(StateFlag.BUSY, True)
            self._log.warning(
                f"Slow script detected: still in execution after {run.duration_ms} milliseconds. You can try "
                f"killing the script using the {_kill_command(run)} command. Script name is: "
                f"{run.name.decode('utf-8', 'backslashreplace')}."
            )
        while self.on_busy:
            self.on_busy.pop()()
        self._loop.pump()
        if self.deps.is_ending():
            run.end = ENDED
        elif self.deps.is_signalled() and not run.wrote and not run.client.from_primary:
            run.end = run.end or _LEFT

    def slow_run_ended(self) -> None:
        with pause_workers(ExclusiveReason.SCRIPT):
            self._server_state.set(StateFlag.BUSY, self.running is not None and self.running.is_slow)

    def log(self, level: int, text: bytes) -> None:
        say = (self._log.debug, self._log.verbose, self._log.notice, self._log.warning)[level]
        say(text.decode("utf-8", "backslashreplace"))

    def may_call(self, argv: list[bytes]) -> bool | None:
        assert self.current is not None
        command = self.deps.table.resolve(argv)
        if command is None or not command.arity_fits(len(argv)):
            return None
        return self._acl.denial(self.current.client, command, argv) is None

    def set_repl(self, flags: int) -> None:
        self._propagation.targets = flags

    def set_resp(self, version: int) -> None:
        assert self.current is not None
        self.current.client.reply = RESP3 if version == 3 else RESP2

    # Other clients

    def kill(self, wants_function: bool) -> None:
        """SCRIPT KILL, FUNCTION KILL. Raises CommandError."""
        run = self.running
        if run is None:
            raise CommandError(b"NOTBUSY No scripts in execution right now.")
        if run.client.from_primary:
            raise CommandError(
                b"UNKILLABLE The busy script was sent by a master instance in the context of replication "
                b"and cannot be killed."
            )
        if run.wrote:
            raise CommandError(
                b"UNKILLABLE Sorry the script already executed write commands against the dataset. You can "
                b"either wait the script termination or kill the server in a hard way using the SHUTDOWN "
                b"NOSAVE command."
            )
        if run.is_function != wants_function:
            raise CommandError(self.busy_text())
        self._log.notice(f"Lua script killed by user with {_kill_command(run)}.")
        run.end = _KILLED

    def busy_text(self) -> bytes:
        """The BUSY error for other clients."""
        assert self.running is not None
        return (
            b"BUSY Redis is busy running a script. You can only call %b or SHUTDOWN NOSAVE."
            % _kill_command(self.running).encode()
        )


def _kill_command(run: Run) -> str:
    return "FUNCTION KILL" if run.is_function else "SCRIPT KILL"
