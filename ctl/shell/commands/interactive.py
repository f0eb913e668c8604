"""The prompt. The editor runs in a thread, since prompt_toolkit has an event loop of its own."""

import os
import signal
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager

import trio

from ctl.core.render.console import say
from ctl.shell.commands.interpreter import EXITS, LOCAL, Interpreter, notify
from ctl.shell.execute import history
from ctl.shell.execute.router import Request, Router
from ctl.shell.execute.subscriptions import STREAMS
from ctl.shell.plan.lines import may_hold_secret, parse_line
from ctl.shell.plan.policies import FLUSHES
from ctl.shell.render.editor import Editor, confirm
from node.resp.client import ReplyError


async def confirm_flush(router: Router, request: Request) -> bool:
    what = "every database" if request.spec.name == "flushall" else f"database {router.pool.db}"
    return await trio.to_thread.run_sync(confirm, f"Delete all keys of {what} on {_described(router)}?")


def _described(router: Router) -> str:
    return f"{'the cluster at ' if router.is_sharded else ''}{router.node_for(None)}"


class Prompt:
    def __init__(self, interpreter: Interpreter, *, yes: bool) -> None:
        self._interpreter = interpreter
        self._session = interpreter.session
        self._router = interpreter.session.router
        self._yes = yes
        self._has_ended = False
        self._running = trio.CancelScope()
        self._history = history.history_path()
        lines: list[bytes] = []
        with self._history_errors():
            lines = history.load(self._history) if self._history else []
        self._editor = Editor([os.fsdecode(line) for line in lines])

    async def run(self) -> None:
        self._editor.manual = await self._session.manual()
        say(f"Connected to {_described(self._router)}. Type HELP for help, Ctrl-D to leave.", err=True)
        with trio.open_signal_receiver(signal.SIGINT) as interrupts:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._cancel_on, interrupts)
                while not self._has_ended:
                    await self._read_and_run()
                nursery.cancel_scope.cancel()
        if self._session.transaction.is_open:
            notify("the open transaction was discarded")

    async def _cancel_on(self, interrupts: AsyncIterator[int]) -> None:
        async for _ in interrupts:
            self._running.cancel()

    @property
    def _prompt(self) -> str:
        router = self._router
        kind = "cluster " if router.is_sharded else "node " if router.pinned else ""
        db = f"[{router.pool.db}]" if router.pool.db else ""
        return f"{kind}{router.node_for(None)}{db}{'(TX)' if self._session.transaction.is_open else ''}> "

    async def _read_and_run(self) -> None:
        text = await trio.to_thread.run_sync(self._editor.read, self._prompt)
        self._has_ended = text is None
        with trio.CancelScope() as self._running:
            lines = os.fsencode(text or "").split(b"\n")
            for number, line in enumerate(lines, 1):
                if not await self._run_line(line):
                    if any(lines[number:]):
                        notify("the remaining lines did not run")
                        self._session.transaction.mark_incomplete()
                    break
        if self._running.cancelled_caught:
            say("", err=True)  # ends the line with ^C
            if await self._session.recover():
                notify("interrupted before the reply; the command may have run")

    async def _run_line(self, line: bytes) -> bool:
        """Returns whether to go on with the lines that were pasted along with it."""
        try:
            argv = parse_line(line)
        except ValueError as error:
            await self._interpreter.reject(error)
            return False
        if not argv:
            return True
        request = self._session.request(argv)
        if request.spec.name in EXITS:
            self._has_ended = True
            return False
        if request.spec.name in FLUSHES and not (self._yes or await confirm_flush(self._router, request)):
            notify("nothing was done")
            return False
        return await self._run_request(request, line)

    async def _run_request(self, request: Request, line: bytes) -> bool:
        name, has_succeeded = request.spec.name, False
        if name in STREAMS:
            say("Reading messages; Ctrl-C returns to the prompt.", err=True)
        try:
            has_succeeded = not isinstance(await self._interpreter.run(request), ReplyError)
        finally:
            # What is not a command may be a mistyped AUTH, or a password pasted in the wrong place.
            is_command = has_succeeded or request.spec.is_known or name in LOCAL
            if self._history and is_command and not may_hold_secret(request.argv):
                with self._history_errors():
                    history.append(self._history, line)
        if name in ("auth", "hello"):
            self._editor.manual = await self._session.manual()
        return has_succeeded

    @contextmanager
    def _history_errors(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            notify(f"cannot keep the history in {self._history}: {error.strerror}; set {history.VARIABLE}")
            self._history = None
