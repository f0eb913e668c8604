"""Requests → replies: the path of every command that the compiled data plane leaves to Python.

`serve` runs requests in order, each with `execute`: the gates are checked in Redis's order
(`_execute_gated`), the handler runs, and its changes are applied (`run`). Requests that no gate would stop
skip the gates (`_ungated`): single-key commands from an ordinary session on a healthy node. These commands
come from a table prepared for the node's current conditions (`node.base.guards`).

Source: the Redis cluster specification, "MOVED redirection"; the error messages are those of Redis 7.2.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from time import perf_counter_ns
from typing import TYPE_CHECKING, NamedTuple

from node.base.clock import Clock
from node.base.errors import CommandError
from node.base.guards import Guards
from node.client.pushes import Pushes
from node.compiled import natives, stream
from node.compiled.waiting import tell_slow
from node.engine.crc16 import key_slot
from node.keyspace.changes import Changes
from node.observe.closer_look import CloserLook
from node.observe.commandstats import Timing
from node.observe.stats import Stats
from node.registry.registry import Command, Table
from node.resp.encode import QUEUED, error
from node.dispatch.propagation import After
from node.client.queue import AT_ONCE
from node.client.session import Block, Session

if TYPE_CHECKING:
    from node.compiled.plane import Plane

_HTTP = frozenset((b"POST", b"HOST:"))
"""What a browser sends when it is tricked into talking to a server that accepts inline commands."""

_ABORTED = b"EXECABORT Transaction discarded because of: "
_REDIRECTS = (b"-MOVED ", b"-ASK ", b"-TRYAGAIN ", b"-CROSSSLOT ", b"-CLUSTERDOWN ", b"-REDIRECT")

Gate = Callable[[Session, Command, list[bytes]], bytes | Block | None]
"""None lets the request pass; bytes are its error reply; a Block makes it wait and run again."""

Monitor = Callable[[Session, Command, list[bytes]], None]
"""Called with each command that ran."""

RunCommand = Callable[[Session, Command, list[bytes]], bytes | Block]

Runner = Callable[[Session, Command, list[bytes]], bytes | None]
"""Runs a command that has passed the gates; None if there is no reply now."""


class DispatchDeps(NamedTuple):
    """What running requests needs of the rest of the node."""

    gates: list[Gate]  # checked in order on the full path
    discard: Callable[[Session], None]  # ends a session's transaction
    on_queue: Callable[[Session], None]  # checks how much a session has queued
    on_read: Monitor  # called with each command that a tracking session has run
    end_caching: Callable[[Session], None]  # called after the command that CLIENT CACHING applied to
    script_as_seen: Callable[[Command, list[bytes]], Command]  # with the flags that its script declares
    on_http: Callable[[Session], None]  # a browser was tricked into talking to us


class Dispatcher:
    """Runs requests."""

    def __init__(
        self,
        table: Table,
        clock: Clock,
        changes: Changes,
        after: After,
        guards: Guards,
        stats: Stats,
        block: Callable[[Session, Block], None],
        pushes: Pushes,
        timing: Timing,
        closer_look: CloserLook,
        plane: Plane,
        deps: DispatchDeps,
    ) -> None:
        self.table = table
        self._plane = plane
        self._stream_plane: Plane | None = None  # created once the node replicates from a primary
        # Where the crash report finds the running commands.
        self.planes = [plane]
        self.running: list[tuple[Command, list[bytes]]] = []
        self._block = block
        self.gates = deps.gates
        self.runner: Runner = self.run  # for the full path; wrapped while more must be recorded
        self.discard = deps.discard
        self.on_queue = deps.on_queue
        self.on_read = deps.on_read
        self.end_caching = deps.end_caching
        self.script_as_seen = deps.script_as_seen
        self.on_http = deps.on_http
        self._clock = clock
        self._changes = changes
        self._after = after
        self._guards = guards
        self._stats = stats
        self._pushes = pushes
        self._timing = timing
        self._look = closer_look
        closer_look.on_change.append(self._choose_fast)
        self.monitor: Monitor | None = None  # set while a client monitors; the fast path is off then
        self.run_command: RunCommand | None = None  # replaces a command's own `run`: see importing.py
        self._fast: dict[bytes, Command] = {}
        self._fast_ungated: dict[bytes, Command] = {}
        guards.on_change.append(self._choose)
        table.on_change.append(self._choose)
        self._choose()

    def _choose(self) -> None:
        """Recomputes which commands take the fast path, in Python and in compiled code."""
        self._choose_fast()
        reads, writes = not self._guards.everything, not self._guards.held
        natives.follow(self._plane, self.table.commands, reads, writes, self.table.by_slot)
        if self._stream_plane is not None:
            natives.follow(self._stream_plane, self.table.commands, reads=True, writes=True, by_slot=False)

    def _choose_fast(self) -> None:
        self._fast_ungated = {} if self._guards.held else self.table.fast_ungated
        if self._guards.everything or self._look.costs is not None:  # each call must be timed
            self._fast = {}
        elif self._guards.writes_only:
            self._fast = self.table.fast_reads
        else:
            self._fast = self.table.fast_all

    def serve(self, session: Session, requests: list[list[bytes]], out: list[bytes]) -> int:
        """Runs requests in order, appending replies to `out`; returns how many are done.

        A smaller count means that the session is blocked or closing; the remaining requests must wait.
        """
        pushes = self._pushes
        pushes.current, held = session, pushes.held
        session.last_seen_ms = self._clock.steady_ms
        done = 0
        if session.taken_together is not None:
            session.call.now_ms = self._clock.now_ms
            done = session.taken_together(requests)
        for argv in requests[done:] if done else requests:
            done += 1
            reply = self.execute(session, argv)
            if reply is not None:
                out.append(reply)
            if session.tracked is not None and session.tracked.caching:
                self.end_caching(session)
            if held:  # these pushes go after this reply and before the next
                out += held
                held.clear()
            if session.blocked is not None:
                done -= session.blocked.retry
                break
            if session.closing:
                break
        pushes.current = None
        self._stats.commands_processed += done
        session.total_commands += done
        return done

    def execute(self, session: Session, argv: list[bytes]) -> bytes | None:
        """Runs a request. None when there is no reply: suppressed, or the session is blocked now."""
        session.call.now_ms = self._clock.now_ms
        command = self._ungated(session, argv)
        if command is None:
            return self._execute_gated(session, argv)
        session.last_command = command
        return self.runner(session, command, argv)

    def _ungated(self, session: Session, argv: list[bytes]) -> Command | None:
        """The request's command if it needs no gate now; None if the gates must be checked."""
        name, words = argv[0], len(argv)
        command = self._fast_for(session).get(name)
        if command is not None:
            if not command.arity_fits(words):
                return None
            call = session.call
            slot = call.slot = key_slot(argv[1])
            return command if call.served[slot] else None
        if session.guarded:
            return None
        command = self._fast_ungated.get(name)
        if command is None:
            return None
        fits = self._finds_slot(session, argv) if command.runs_script else command.arity_fits(words)
        return command if fits else None

    def _fast_for(self, session: Session) -> dict[bytes, Command]:
        """The single-key commands that this session may run without gates now."""
        if not session.guarded:
            return self._fast
        if session.peculiar or session.follows_reads or session.rights is None:
            return {}
        return session.rights.fast(self._fast)

    def _execute_gated(self, session: Session, argv: list[bytes]) -> bytes | None:
        if session.taken is not None:
            try:
                if session.taken(argv):
                    return None
            except CommandError as refused:
                session.last_command = None
                return self._count(refused.reply)
        command, refusal = self.resolve(argv)
        if command is None:
            session.last_command = None
            if session.asking and session.queue is None:
                session.asking = False
                session.update_guard()
            if argv[0].upper() in _HTTP and not session.from_primary:
                self.on_http(session)
                return None
            return session.admitted(self._turned_away(session, argv, refusal))
        session.last_command = command
        asking = session.asking
        queue = session.queue
        seen, words = command, argv
        if command.runs_script:
            seen = self.script_as_seen(command, argv)
        elif queue is not None and command.name == b"EXEC":
            seen, words = queue.as_one(command, session.call)
        for gate in self.gates:
            stop = gate(session, seen, words)
            if stop is None:
                continue
            if isinstance(stop, Block):
                self._block(session, stop)
                _ask_again(session, asking)
                return None
            command.counts.rejected += 1
            return session.admitted(self._turned_away(session, argv, stop))
        if queue is None or command.name in AT_ONCE:
            reply = self.runner(session, command, argv)
            _ask_again(session, asking)
            return reply
        if not queue.broken and not (session.watch is not None and session.watch.touched):
            queue.add(command, argv, session.call.slot, None if seen is command else seen.flags)
            if command.name == b"SELECT":
                queue.select(argv, session.call)
            self.on_queue(session)
        return session.admitted(QUEUED)

    def _finds_slot(self, session: Session, argv: list[bytes]) -> bool:
        """Whether a script request has one key that is served here, or no keys outside a cluster.

        As on the fast path, nothing else needs checking then.
        """
        count = argv[2] if len(argv) > 2 else b""
        if count == b"0":
            return not self.table.by_slot
        if count != b"1" or len(argv) < 4:
            return False
        call = session.call
        slot = call.slot = key_slot(argv[3])
        return bool(call.served[slot])

    def _turned_away(self, session: Session, argv: list[bytes], reply: bytes) -> bytes:
        """The reply to a rejected request. Marks its transaction as broken, or discards it for EXEC."""
        if argv[0].upper() == b"EXEC":
            self.discard(session)
            if not reply.startswith(_REDIRECTS):
                reply = error(_ABORTED + reply[1:-2].removeprefix(b"ERR "))
        elif session.queue is not None:
            session.queue.broken = True
        return self._count(reply)

    def resolve(self, argv: list[bytes]) -> tuple[Command | None, bytes]:
        """Looks up a request's command or subcommand; on failure, returns None and the error reply."""
        command = self.table.lookup(argv[0])
        if command is None:
            return None, _unknown_command(argv)
        if command.subcommands is not None and len(argv) > 1:
            subcommand = command.subcommands.get(argv[1].upper())
            if subcommand is None:
                name = argv[0].upper()
                return None, error(b"ERR unknown subcommand '%b'. Try %b HELP." % (argv[1][:128], name))
            command = subcommand
        if not command.arity_fits(len(argv)):
            command.counts.rejected += 1
            return None, error(b"ERR wrong number of arguments for '%b' command" % command.title)
        return command, b""

    def run(self, session: Session, command: Command, argv: list[bytes]) -> bytes | None:
        """Runs a command that has passed the gates, and applies its changes."""
        reply = self._run_alone(session, command, argv)
        changes = self._changes
        if changes.log:
            self._after.apply(session, command, argv)
        elif changes.rewritten is not None:
            changes.rewritten = None
        if session.tracked is not None:
            self.on_read(session, command, argv)
        if isinstance(reply, Block):
            self._block(session, reply)
            return None
        return session.admitted(reply)

    def obey(self, session: Session, data: bytes, end_s: float) -> tuple[int, bool]:
        """Runs compiled commands from the start of the primary's `data`, until `end_s`.

        Returns the bytes consumed, and whether only an incomplete command remains.
        """
        peculiar = session.queue is not None or session.taken is not None
        if self.monitor is not None or peculiar:
            return 0, False
        if self._stream_plane is None:
            self._stream_plane = stream.for_stream(self._plane)
            self.planes.append(self._stream_plane)
            self._choose()
        return stream.obey(self._stream_plane, session, data, end_s)

    # Several commands as one: node.client.queue.Units

    @contextmanager
    def unit(self, session: Session) -> Iterator[None]:
        """Makes everything that `session` runs in this context one unit."""
        denied = self.begin_unit(session)
        try:
            yield
        finally:
            self.end_unit(session, denied)

    def begin_unit(self, session: Session) -> bool:
        """The log may hold an expiry, found by a blocking command that the data plane gave up. That command
        runs next, and applies it.
        """
        session.is_plain = False
        denied, session.deny_blocking = session.deny_blocking, True
        self._after.begin_unit()
        return denied

    def end_unit(self, session: Session, denied: bool) -> None:
        session.deny_blocking = denied
        self._after.end_unit()

    def run_within(self, session: Session, command: Command, argv: list[bytes], slot: int) -> bytes:
        """Runs a command inside a unit and applies its changes; returns the reply."""
        call = session.call
        call.slot = slot
        reply = self._run_alone(session, command, argv)
        changes = self._changes
        if changes.log:
            self._after.apply(session, command, argv)
        elif changes.rewritten is not None:
            changes.rewritten = None
        if session.tracked is not None:
            self.on_read(session, command, argv)
        assert type(reply) is bytes, "nothing waits inside of a unit"
        return reply

    def _run_alone(self, session: Session, command: Command, argv: list[bytes]) -> bytes | Block:
        """Runs and times a command. Monitors are notified before a script, and after any other command."""
        monitor = self.monitor
        start_ns = perf_counter_ns()
        reply: bytes | Block
        self.running.append((command, argv))
        try:
            if monitor is not None and command.runs_script:
                monitor(session, command, argv)
            if self.run_command is None:
                reply = command.run(session.call, argv)
            else:
                reply = self.run_command(session, command, argv)
            if type(reply) is bytes and reply[:1] == b"-":
                command.counts.failed += 1
        except CommandError as refused:
            reply = self._refused(command, refused)
        except Exception as failed:  # noqa: BLE001  a bug costs only this client
            command.counts.failed += 1
            reply = self._count(self._after.containment.handler_failed(failed, session, command, argv))
        finally:
            self.running.pop()
        elapsed_ns = perf_counter_ns() - start_ns
        command.counts.add(elapsed_ns)
        if not self._after.in_unit:
            self._stats.commands_ns += elapsed_ns
        try:
            if elapsed_ns >= self._timing.slow_ns:
                tell_slow(self._timing, reply, session, command, argv, elapsed_ns)
            if type(reply) is bytes and len(reply) >= self._look.from_bytes:
                self._look.look(session, command, argv, elapsed_ns, len(reply))
            if monitor is not None and not command.runs_script:
                monitor(session, command, argv)
        except Exception as failed:  # noqa: BLE001  the command's changes must still be applied
            self._after.containment.observer_failed(failed)
        return reply

    def _refused(self, command: Command, refused: CommandError) -> bytes:
        command.counts.failed += 1
        self._stats.count_error(refused.text)
        return error(refused.text)

    def _count(self, reply: bytes) -> bytes:
        self._stats.count_error(reply[1:-2])
        return reply


def _ask_again(session: Session, asking: bool) -> None:
    """Keeps ASKING in effect for a command that will be retried."""
    if asking and session.blocked is not None and session.blocked.retry:
        session.asking = True
        session.update_guard()


def _unknown_command(argv: list[bytes]) -> bytes:
    if len(argv) == 1:
        return error(b"ERR unknown command '%b'" % argv[0][:128])
    shown = b""
    for argument in argv[1:]:
        if len(shown) >= 128:
            break
        shown += b"'%b' " % argument[: 128 - len(shown)]
    return error(b"ERR unknown command '%b', with args beginning with: %b" % (argv[0][:128], shown))
