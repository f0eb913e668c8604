"""The running script: what it may do, what it has done, and whether it must end.

A node runs one script at a time, on behalf of one session. Its commands form a unit
(`node.client.queue.Units`): other clients see all of it or nothing, and replicas get its effects, never the
script. While it runs, the script may change the session's database and protocol; both are restored after.

A script that runs for longer than busy-reply-threshold is *slow*. From then on `tick` periodically serves
other clients, which get BUSY for any command without ALLOW_BUSY. SCRIPT KILL marks the run, and `tick` then
makes Lua raise an error. A run that has written cannot be killed, since half of its writes would remain. Only
SHUTDOWN NOSAVE ends it, and then its writes are not propagated. A termination signal waits for a script that
has written, and aborts one that has not. (redis-server waits for both, so only SIGKILL ends a script that
loops.)

The cluster bus is served during any run, slow or not. Otherwise peers would mark a busy node as failed.

Source: https://redis.io/docs/interact/programmability/, "Read-only scripts", "Maximum execution time"
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING

from node.base.errors import CommandError
from node.base.guards import Guard, Guards
from node.config.config import Config
from node.config.table import BUSY_REPLY_THRESHOLD
from node.engine.crc16 import key_slot
from node.keyspace.database import Database
from node.observe.log import Log
from node.observe.stats import Stats
from node.registry.registry import Command, Table
from node.registry.spec import Flag
from node.resp.encode import RESP2, RESP3, Encoder, error
from node.scripting.script_flags import ScriptFlag
from node.client.queue import Units
from node.client.session import Block, Session

if TYPE_CHECKING:
    from node.compiled.scripts import Calls

TO_FILES, TO_REPLICAS, TO_ALL = 1, 2, 3
_LOOK_S = 0.005  # between two checks for other clients' requests
_PEERS_FROM_S = 0.05
_PEERS_LOOK_S = 0.02
LOAD_TIMEOUT_S = 0.5
_MASTERDOWN = b"MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'."
_KILLED = b"ERR Script killed by user with SCRIPT KILL..."
_LEFT = b"ERR The script was stopped before it wrote anything, because the server was asked to shut down"
_ENDED = b"ERR The script was stopped because the server is shutting down"

Put = tuple[Database, Encoder, int, bool]
"""The state of the session's call before the script, to be restored."""

Gate = Callable[[Session, Command, list[bytes]], bytes | Block | None]
Route = Callable[[Session, Command, list[bytes], int, list[bytes], bool], bytes | None]


class Run:
    """One run. `flags` is None if the script declares none. `name` is a script's SHA-1 or a function name."""

    slot: int | None = None  # of its keys
    guarded = False  # whether a guard was set, so that each command is checked against the node's state
    is_full = False  # whether memory was full when it started
    is_free = False  # whether its commands are limited only by its slot, its user and `read_only`
    is_plain = False  # like `is_free`, but not limited by its user or `read_only` either
    read_only = False
    cross_slot = True
    wrote = False
    tells_otherwise = False  # whether it has called redis.set_repl
    end: bytes | None = None  # the error to abort it with
    is_slow = False

    def __init__(
        self, session: Session, argv: list[bytes], name: bytes, flags: ScriptFlag | None, is_function: bool
    ) -> None:
        self.session = session
        self.argv = argv
        self.name = name
        self.flags = flags
        self.is_function = is_function
        if flags is not None:
            self.read_only = bool(flags & ScriptFlag.NO_WRITES)
            self.cross_slot = bool(flags & ScriptFlag.ALLOW_CROSS_SLOT_KEYS)
        self.started_s = self.next_look_s = time.monotonic()
        self.next_peers_s = self.started_s + _PEERS_FROM_S

    @property
    def duration_ms(self) -> int:
        return int((time.monotonic() - self.started_s) * 1000)


@dataclass
class ScriptDeps:
    """What scripts need from the rest of the node."""

    units: Units
    table: Table
    route: Route | None  # None outside of a cluster
    write_gates: Sequence[Gate]  # checked before a script's first write
    serve_others: Callable[[Session], None]  # serves all ready clients except the given session
    hear_peers: Callable[[], None]  # serves the cluster bus
    is_ending: Callable[[], bool]  # whether a client has requested an immediate shutdown
    is_signalled: Callable[[], bool]  # whether a signal has requested an orderly shutdown
    drop_unit: Callable[[], None]  # keeps the unit's changes from being propagated
    propagate_only_to: Callable[[int], None]  # sets the propagation targets from now on
    forbidden: Callable[[Session, Command, list[bytes]], bytes | None]  # the ACL error, which is logged
    may_run: Callable[[Session, Command, list[bytes]], bool]  # whether the session's user may run it
    calls: Calls  # runs the compiled commands that scripts call
    is_full: Callable[[], bool]  # checked while Guard.MEMORY is set: whether memory really is full


class Runs:
    """One per node; the object that Lua calls (`node.scripting.interpreter.Surroundings`). `connect` gives it
    the dispatcher and its other dependencies once they exist.
    """

    deps: ScriptDeps

    def __init__(self, config: Config, log: Log, guards: Guards, stats: Stats) -> None:
        self._config = config
        self._log = log
        self._guards = guards
        self._stats = stats
        self._current: Run | None = None
        self.calls: Calls | None = None
        self.allows_all = False  # DEBUG SET-DISABLE-DENY-SCRIPTS: allow NOSCRIPT commands too
        self._load_until_s = 0.0

    def connect(self, deps: ScriptDeps) -> None:
        self.deps = deps
        self.calls = deps.calls
        self._units, self._table, self._route_of = deps.units, deps.table, deps.route  # used by every call

    @property
    def current(self) -> Run | None:
        """The running script."""
        if self._current is None and self.calls is not None:
            self.calls.involve()
        return self._current

    # Starting and ending a run

    def check(self, run: Run, read_only: bool) -> None:
        """Checks that `run` may start; `read_only` is set for the _RO commands. Raises CommandError."""
        flags, session, held = run.flags, run.session, self._guards.held
        if flags is not None:
            if flags & ScriptFlag.NO_CLUSTER and self._route_of is not None:
                raise CommandError(b"ERR Can not run script on cluster, 'no-cluster' flag is set.")
            if held and not session.from_primary:
                self._check_condition(flags)
            if read_only and not run.read_only:
                raise CommandError(b"ERR Can not execute a script with write flag using *_ro command.")
        elif held and not session.from_primary:
            if Guard.STALE in held:
                raise CommandError(_MASTERDOWN)
            run.is_full = Guard.MEMORY in held and self.deps.is_full()
        if read_only:
            run.read_only = True
        if held:
            run.guarded = True
        elif not session.from_primary:
            run.is_free = True
            run.is_plain = not (run.read_only or session.restricted)

    def _check_condition(self, flags: ScriptFlag) -> None:
        """Checks the node's state for a script that declares flags. Usually a gate has refused the script
        already (`Scripting.as_seen`), but scripts in a transaction get this far. Raises CommandError.
        """
        held = self._guards.held
        if Guard.STALE in held and not flags & ScriptFlag.ALLOW_STALE:
            raise CommandError(
                b"MASTERDOWN Link with MASTER is down, replica-serve-stale-data is set to 'no' and "
                b"'allow-stale' flag is not set on the script."
            )
        if flags & ScriptFlag.NO_WRITES:
            return
        if Guard.REPLICA in held:
            raise CommandError(b"READONLY Can not run script with write flag on readonly replica")
        if Guard.DISK in held or Guard.APPEND_ONLY in held:
            how = b"save RDB snapshots" if Guard.DISK in held else b"persist data to AOF"
            raise CommandError(
                b"MISCONF Shoal is configured to %b, but it's currently unable to persist to disk. Writable "
                b"scripts are blocked. Use 'no-writes' flag for read only scripts." % how
            )
        if Guard.FEW_REPLICAS in held:
            raise CommandError(b"NOREPLICAS Not enough good replicas to write.")
        if Guard.MEMORY in held and not flags & ScriptFlag.ALLOW_OOM and self.deps.is_full():
            raise CommandError(
                b"OOM allow-oom flag is not set on the script, can not run it when used memory > 'maxmemory'"
            )

    def begin(self, run: Run, key_count: int) -> Put:
        """Makes `run` the current run until `end`, which must be given the returned value."""
        put = self._begin(run, key_count)
        if self.calls is not None and run.is_free:
            is_bound = self._route_of is not None and not run.cross_slot
            if not is_bound or run.slot is not None:
                slot = run.slot if is_bound else None
                self.calls.begin(run.session, run, not run.read_only, slot, is_alone=not put[-1])
        return put

    def join(
        self,
        session: Session,
        argv: list[bytes],
        name: bytes,
        flags: ScriptFlag | None,
        is_function: bool,
        read_only: bool,
        key_count: int,
    ) -> tuple[Run, Put]:
        """Like `begin`, for a script that is already running and has so far stayed in compiled code."""
        run = Run(session, argv, name, flags, is_function)
        self.check(run, read_only)
        return run, self._begin(run, key_count)

    def _begin(self, run: Run, key_count: int) -> Put:
        assert self._current is None, "scripts do not run scripts"
        session = run.session
        call = session.call
        if key_count:
            run.slot = call.slot
        self._current = run
        put = call.db, call.reply, call.slot, self._units.begin_unit(session)
        call.reply = RESP2
        return put

    def end(self, run: Run, put: Put) -> None:
        if self.calls is not None:
            if run.end is _ENDED:
                self.calls.drop()
            self.calls.end()
        if run.end is _ENDED:
            self.deps.drop_unit()
        if run.tells_otherwise:
            self.deps.propagate_only_to(TO_ALL)
        session = run.session
        call = session.call
        call.db, call.reply, call.slot, denied = put
        self._units.end_unit(session, denied)
        self._current = None
        if run.is_slow:
            self._guards.set(Guard.BUSY, False)

    @contextmanager
    def loading(self, obeys: bool) -> Iterator[None]:
        """Wraps loading a library. Loading is limited to `LOAD_TIMEOUT_S` unless a primary sent it."""
        self._load_until_s = float("inf") if obeys else time.monotonic() + LOAD_TIMEOUT_S
        yield

    # What Lua calls

    def tick(self) -> bytes | None:
        run = self.current
        now_s = time.monotonic()
        if run is None:
            return b"ERR FUNCTION LOAD timeout" if now_s > self._load_until_s else None
        if run.end is not None or now_s < run.next_look_s:
            return run.end
        if now_s > run.next_peers_s:
            self._leave_plane()
            self.deps.hear_peers()
            run.next_peers_s = now_s + _PEERS_LOOK_S
        run.next_look_s = now_s + _LOOK_S
        if not run.is_slow:
            threshold_ms = self._config[BUSY_REPLY_THRESHOLD]
            if not threshold_ms or run.duration_ms < threshold_ms:
                return None
            run.is_slow = True
            self._guards.set(Guard.BUSY, True)
            self._log.warning(
                f"Slow script detected: still in execution after {run.duration_ms} milliseconds. You can try "
                f"killing the script using the {self._kill(run)} command. Script name is: "
                f"{run.name.decode('utf-8', 'backslashreplace')}."
            )
        self._leave_plane()
        self.deps.serve_others(run.session)
        if self.deps.is_ending():
            run.end = _ENDED
        elif self.deps.is_signalled() and not run.wrote and not run.session.from_primary:
            run.end = run.end or _LEFT
        return run.end

    def _leave_plane(self) -> None:
        """Called before other clients or peers are served, and before the session changes."""
        if self.calls is not None:
            self.calls.leave()

    def call(self, argv: list[bytes]) -> bytes:
        run = self.current
        assert run is not None, "commands are called by scripts that run"
        if run.is_plain:
            command = self._table.fast_all.get(argv[0])
            if command is not None and command.arity_fits(len(argv)):
                slot = key_slot(argv[1])
                if self._route_of is None or (
                    run.session.call.served[slot] and (run.cross_slot or run.slot == slot)
                ):
                    if command.is_write:
                        run.wrote = True
                    return self._units.run_within(run.session, command, argv, slot)
        return self._call_with_care(run, argv)

    def _call_with_care(self, run: Run, argv: list[bytes]) -> bytes:
        found = self._resolve(argv)
        if type(found) is bytes:
            return self._refuse(found)
        command: Command = found  # type: ignore[assignment]
        refusal = self._refusal(run, command, argv)
        if refusal is not None:
            return self._refuse(refusal)
        session = run.session
        slot = session.call.slot
        if command.has_keys:
            try:
                keys = [argv[position] for position, _ in command.keys_of(argv)]
            except ValueError:
                keys = []
            if keys:
                slot = key_slot(keys[0])
                if self._route_of is not None and not session.from_primary:
                    refusal = self._route(run, command, argv, slot, keys)
                    if refusal is not None:
                        return self._refuse(refusal)
        if command.is_write:
            run.wrote = True
        return self._units.run_within(session, command, argv, slot)

    def _resolve(self, argv: list[bytes]) -> Command | bytes:
        command = self._table.lookup(argv[0])
        if command is not None and command.subcommands is not None and len(argv) > 1:
            command = command.subcommands.get(argv[1].upper())
        if command is None:
            return b"ERR Unknown Redis command called from script"
        if not command.arity_fits(len(argv)):
            return b"ERR Wrong number of args calling Redis command from script"
        return command

    def _refusal(self, run: Run, command: Command, argv: list[bytes]) -> bytes | None:
        """Why the script may not call a command now; the slots of its keys are checked separately."""
        session = run.session
        if command.flags & Flag.NOSCRIPT and not self.allows_all:
            return b"ERR This Redis command is not allowed from script"
        forbidden = self.deps.forbidden(session, command, argv)
        if forbidden is not None:
            return forbidden
        if run.read_only and command.is_propagated:
            return b"ERR Write commands are not allowed from read-only scripts."
        if not run.guarded or session.from_primary:
            return None
        flags = command.flags
        if Guard.STALE in self._guards and not flags & Flag.STALE:
            return b"ERR Can not execute the command on a stale replica"
        if flags & Flag.WRITE and not run.wrote:
            for gate in self.deps.write_gates:
                stop = gate(session, command, argv)
                if type(stop) is bytes:
                    return stop[1:-2]
            if run.is_full and flags & Flag.DENYOOM:
                return b"OOM command not allowed when used memory > 'maxmemory'."
        return None

    def _route(
        self, run: Run, command: Command, argv: list[bytes], slot: int, keys: list[bytes]
    ) -> bytes | None:
        assert self._route_of is not None
        if any(key_slot(key) != slot for key in keys[1:]):
            return (
                b"ERR Command '%b' in script attempted to access keys that don't hash to the same slot"
                % command.title
            )
        if not run.session.call.served[slot]:
            refusal = self._route_of(run.session, command, argv, slot, keys, slot == run.slot)
            if refusal is not None:
                return _refused_route(refusal, command)
        if not run.cross_slot:
            if run.slot is not None and run.slot != slot:
                return b"ERR Script attempted to access keys that do not hash to the same slot"
            run.slot = slot
        return None

    def _refuse(self, text: bytes) -> bytes:
        self._stats.count_error(text)
        return error(text)

    def log(self, level: int, text: bytes) -> None:
        say = (self._log.debug, self._log.verbose, self._log.notice, self._log.warning)[level]
        say(text.decode("utf-8", "backslashreplace"))

    def may_call(self, argv: list[bytes]) -> bool | None:
        found = self._resolve(argv)
        if type(found) is bytes:
            return None
        assert self.current is not None
        return self.deps.may_run(self.current.session, found, argv)  # type: ignore[arg-type]

    def set_repl(self, flags: int) -> None:
        assert self.current is not None
        self.current.tells_otherwise = True
        if self.calls is not None:
            self.calls.close()
        self.deps.propagate_only_to(flags)

    def set_resp(self, version: int) -> None:
        assert self.current is not None
        self._leave_plane()
        self.current.session.call.reply = RESP3 if version == 3 else RESP2

    # Other clients

    def kill(self, wants_function: bool) -> None:
        """SCRIPT KILL, FUNCTION KILL. Raises CommandError."""
        run = self.current
        if run is None:
            raise CommandError(b"NOTBUSY No scripts in execution right now.")
        if run.session.from_primary:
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
        self._log.notice(f"Lua script killed by user with {self._kill(run)}.")
        run.end = _KILLED

    def busy_text(self) -> bytes:
        """The BUSY error for other clients."""
        assert self.current is not None
        return (
            b"BUSY Redis is busy running a script. You can only call %b or SHUTDOWN NOSAVE."
            % self._kill(self.current).encode()
        )

    def _kill(self, run: Run) -> str:
        return "FUNCTION KILL" if run.is_function else "SCRIPT KILL"


def _refused_route(refusal: bytes, command: Command) -> bytes:
    """Converts a cluster refusal to the error for a script, which cannot follow redirects."""
    if refusal.startswith((b"-MOVED", b"-ASK")):
        return b"ERR Script attempted to access a non local key in a cluster node"
    if refusal.startswith(b"-TRYAGAIN"):
        return (
            b"ERR Unable to execute command '%b' in script because undeclared keys were accessed during "
            b"rehashing of the slot" % command.title
        )
    if b"only accepts read" in refusal:
        return b"ERR Script attempted to execute a write command while the cluster is down and readonly"
    if b"not served" in refusal:
        return b"ERR Script attempted to access a slot not served"
    return b"ERR Script attempted to execute a command while the cluster is down"
