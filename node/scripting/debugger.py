"""SCRIPT DEBUG: the client's next EVAL runs in a forked child, which the client controls (`stepping.py`).

The node keeps serving meanwhile, and relays requests and replies between the two. The connection closes when
the script ends, and the child ends when the connection closes.

With YES, the script's changes are discarded with the child. With SYNC, other clients' writes are held from
the fork on. At the end the node runs, as one unit, the commands that the child would have propagated. Redis
stops completely for SYNC, which makes a cluster primary lose its slots. Here a failover or a migration
may still change the data, and then nothing is kept.

The child sends arrays of strings: `stop` and a reply; `change`, a database and a command; `end`, the last
lines and the script's reply.

Source: https://redis.io/docs/latest/develop/programmability/lua-debugging/
"""

import os
import signal
import socket
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import NoReturn

import trio

from node.base.errors import CommandError
from node.base.integers import INT64_MAX
from node.base.state import StateFlag
from node.client.client import Client
from node.context import NodeContext
from node.dispatch.propagation import PropagationLog
from node.resp.encode import RESP3, command, error
from node.resp.request import RequestParser
from node.scripting.child import ChildProcesses, run_child
from node.scripting.interpreter import Interpreter, ScriptMemoryError
from node.scripting.runs import Run
from node.scripting.script_flags import shebang
from node.scripting.scripts import sha1hex
from node.scripting.stepping import DebugSession
from node.scripting.supervision import ScriptSupervisor

CHILDREN_MAX = 8
_PAUSE = "script_debugger"  # the reason of the pause
_WAITING_MAX = 64  # requests that a client may pipeline
_READ_BYTES = 64 * 1024
_ENDED = b"*1\r\n+<endsession>\r\n"
_NOT_KEPT = b"ERR The script's changes were not kept, because this node is not accepting writes now"
_OUTDATED = b"ERR The script's changes were not kept, because the data has changed since it began"

Change = tuple[int, list[bytes]]
NewInterpreter = Callable[[DebugSession], Interpreter]


class _Debugged:
    """A script being debugged. `keeps`: whether its changes are to be kept.

    `data_version` and `was_durable` describe the node at the fork.
    """

    def __init__(
        self, run: Run, key_count: int, *, keeps: bool, data_version: int, was_durable: bool
    ) -> None:
        self.data_version = data_version
        self.was_durable = was_durable
        self.run = run
        self.key_count = key_count
        self.keeps = keeps
        self.scope = trio.CancelScope()
        self._put, self.requests = trio.open_memory_channel[list[bytes]](_WAITING_MAX)

    def take(self, argv: list[bytes]) -> bool:
        """Queues a request from the debugging client."""
        try:
            self._put.send_nowait(argv)
        except trio.WouldBlock:
            self.scope.cancel()
        return True


class Debugger:
    """Runs scripts under SCRIPT DEBUG.

    `wanted` are the clients whose next script is debugged. `is_moving_slot` returns whether a slot is
    changing hands.
    """

    def __init__(
        self,
        context: NodeContext,
        *,
        runs: ScriptSupervisor,
        propagation: PropagationLog,
        forks: ChildProcesses,
        new_interpreter: NewInterpreter,
        is_moving_slot: Callable[[], bool],
    ) -> None:
        self._runs = runs
        self._log = context.log
        self._clock = context.clock
        self._errors = context.errors
        self._clients = context.clients
        self._changes = context.changes
        self._server_state = context.server_state
        self._replacements = 0
        self._propagation = propagation
        self._forks = forks
        self._new_interpreter = new_interpreter
        self._is_moving_slot = is_moving_slot
        self._keeping: set[int] = set()
        self._debugged: dict[int, _Debugged] = {}
        self._nursery: trio.Nursery | None = None
        self.wanted: set[int] = set()
        context.clients.on_removed.append(self.forget)
        for database in context.databases:
            database.on_slots_replaced.append(self._count_replacement)

    def _count_replacement(self, _slots: list[int] | None) -> None:
        self._replacements += 1

    @property
    def _data_version(self) -> int:
        return self._changes.total + self._replacements

    async def run(self) -> None:
        """The task; runs until cancelled."""
        async with trio.open_nursery() as self._nursery:
            await trio.sleep_forever()

    def want(self, client: Client, keeps: bool) -> None:
        self.forget(client)
        self.wanted.add(client.id)
        if keeps:
            self._keeping.add(client.id)

    def forget(self, client: Client) -> None:
        """Called when the client turns debugging off or has closed."""
        self.wanted.discard(client.id)
        self._keeping.discard(client.id)
        if debugged := self._debugged.get(client.id):
            debugged.scope.cancel()

    def begin(self, client: Client, argv: list[bytes], key_count: int, read_only: bool) -> bytes:
        """EVAL of a client that is `wanted`; the reply comes later. Raises CommandError."""
        if client.in_unit or self._nursery is None:
            raise CommandError(b"ERR A script cannot be debugged inside a transaction or while loading")
        if len(self._debugged) >= CHILDREN_MAX:
            raise CommandError(b"ERR Too many scripts are being debugged")
        run = Run(client, argv, sha1hex(argv[1]), shebang(argv[1])[0], False)
        self._runs.check(run, read_only)
        debugged = _Debugged(
            run,
            key_count,
            keeps=client.id in self._keeping and not run.read_only,
            data_version=self._data_version,
            was_durable=StateFlag.DURABLE in self._server_state,
        )
        ours, theirs = socket.socketpair()
        with theirs:
            try:
                pid = self._forks.fork()
            except OSError as failed:
                ours.close()
                raise CommandError(b"ERR Fork() failed: can't run EVAL in debugging mode") from failed
            if not pid:
                run_child(theirs.fileno(), partial(self._work, debugged, theirs), self._log)
        self.forget(client)
        self._debugged[client.id] = debugged
        client.intercept = debugged.take
        if debugged.keeps:
            self._clients.pause(_PAUSE, INT64_MAX, all_commands=False)
        self._nursery.start_soon(self._attend, debugged, pid, ours)
        return b""

    # In the node

    async def _attend(self, debugged: _Debugged, pid: int, link: socket.socket) -> None:
        client = debugged.run.client
        try:
            with debugged.scope:
                async with trio.SocketStream(trio.socket.from_stdlib_socket(link)) as stream:
                    await self._relay(debugged, stream)
        except Exception as failed:  # noqa: BLE001  a bug costs only this client
            self._errors.report(failed, client)
        finally:
            os.kill(pid, signal.SIGKILL)
            del self._debugged[client.id]
            if debugged.keeps:
                self._clients.unpause(_PAUSE)
            client.close_after_reply()
            with trio.CancelScope(shield=True):
                await trio.to_thread.run_sync(os.waitpid, pid, 0)

    async def _relay(self, debugged: _Debugged, stream: trio.SocketStream) -> None:
        """Relays until the script has ended."""
        client, parser = debugged.run.client, RequestParser()
        changes: list[Change] = []
        with suppress(trio.BrokenResourceError):
            async for data in stream:
                for message in parser.feed(bytes(data)):
                    if message[0] == b"change":
                        changes.append((int(message[1]), message[2:]))
                    elif message[0] == b"stop":
                        client.send(message[1])
                        await stream.send_all(command(await debugged.requests.receive()))
                    else:
                        client.send(message[1])
                        self._conclude(debugged, changes, message[2])
                        return
        client.send(_ENDED + error(b"ERR The process that ran the script has ended"))

    def _conclude(self, debugged: _Debugged, changes: list[Change], reply: bytes) -> None:
        """Keeps the changes and replies. In the durable mode, a script without any counts as a write too."""
        client = debugged.run.client
        is_durable = debugged.keeps and (debugged.was_durable or StateFlag.DURABLE in self._server_state)
        if (changes or is_durable) and debugged.data_version != self._data_version:
            client.send(error(_OUTDATED))
        elif changes and (set(self._clients.pauses()) != {_PAUSE} or self._is_moving_slot()):
            client.send(error(_NOT_KEPT))
        else:
            send = client.send_when_confirmed if is_durable else client.send
            send(self._keep(debugged, changes) or reply)

    def _keep(self, debugged: _Debugged, changes: list[Change]) -> bytes | None:
        """Applies the child's changes to this node; returns the error if one is refused."""
        if not changes:
            return None
        runs, debugged_run = self._runs, debugged.run
        client = debugged_run.client
        client.now_ms = self._clock.update()
        run = Run(client, debugged_run.argv, debugged_run.name, None, False)
        try:
            runs.check(run, False)
        except CommandError as refused:
            return refused.reply
        runs.begin(run)
        try:
            for db_index, args in changes:
                client.db = client.databases[db_index]
                if (reply := runs.call(args)).startswith(b"-"):
                    return reply
        finally:
            runs.finish(run)
        return None

    # In the child

    def _work(self, debugged: _Debugged, link: socket.socket) -> None:
        parser = RequestParser()

        def converse(reply: bytes) -> list[bytes]:
            link.sendall(command([b"stop", reply]))
            while not (requests := parser.feed(link.recv(_READ_BYTES) or _end())):
                pass
            return requests[0]  # the node sends one for each stop

        def propagate(db_index: int, commands: bytes) -> None:
            for argv in RequestParser().feed(commands) if debugged.keeps else ():
                if argv[0] not in (b"MULTI", b"EXEC"):
                    link.sendall(command([b"change", b"%d" % db_index, *argv]))

        self._propagation.sinks[:] = [propagate]
        stepping = DebugSession(debugged.run.argv[1], self._runs, converse)
        try:
            reply = self._run(debugged, self._new_interpreter(stepping))
        except ScriptMemoryError:
            reply = error(b"ERR There is not enough memory in Lua for this script")
        link.sendall(command([b"end", stepping.last_lines(), reply]))

    def _run(self, debugged: _Debugged, interpreter: Interpreter) -> bytes:
        """The script's reply. Raises ScriptMemoryError."""
        run = debugged.run
        wrong = interpreter.compile(run.name, shebang(run.argv[1])[1])
        if wrong is not None:
            return error(b"ERR Error compiling script (new function): " + wrong)
        for_resp3 = run.client.reply is RESP3
        self._runs.begin(run)
        try:
            return interpreter.run_script(run.name, for_resp3, debugged.key_count, run.argv[3:])[0]
        finally:
            self._runs.finish(run)
            self._propagation.flush()


def _end() -> NoReturn:
    """Exits the child, after the node has closed the link."""
    os._exit(0)
