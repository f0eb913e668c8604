"""What all modes of the shell share: its own commands, printing, and the exit status."""

import os
import sys
from collections.abc import Callable, Iterator

import click
import trio

from ctl.core.commands.addresses import node_name
from ctl.core.execute.keys.scan import Scan
from ctl.core.execute.read.gather import HINTS
from ctl.core.render.console import say
from ctl.errors import EXIT_FAILED, EXIT_OK, EXIT_UNREACHABLE, CtlError
from ctl.shell.execute.connections import NoAnswerError, Value
from ctl.shell.execute.router import Request, Router
from ctl.shell.execute.session import Session
from ctl.shell.render import replies
from ctl.shell.render.help import help_text
from ctl.text import one_line
from node.resp.client import ReplyError

EXITS = ("exit", "quit")
LOCAL = frozenset({"clear", "help", "node", *EXITS})
WRITE_BYTES = 64 * 1024


def notify(text: str) -> None:
    say(f"ctl: {one_line(text)}", err=True)


class Interpreter:
    """Runs commands and prints their replies in `form`. `status` is the exit status that they call for."""

    def __init__(self, router: Router, form: Callable[[Value], bytes]) -> None:
        self.session = Session(router, self._print_message)
        self.status = EXIT_OK
        self._form = form
        self._output = bytearray()

    async def run(self, request: Request, line: int | None = None) -> Value:
        """Runs a command, and prints and returns its reply. `line` is its number in the input."""
        name = request.spec.name
        reply = await (self._run_local(request) if name in LOCAL else self.session.execute(request))
        self.print_pushes()
        if name != "clear":
            await self.print(reply, line)
        await self.flush()
        if name == "exec" and reply is None:
            notify("the transaction did not run, because a watched key has changed")
            self.status = max(self.status, EXIT_FAILED)
        return reply

    async def scan(self, pattern: str | None, count: int) -> None:
        """Prints each key as a reply of its own."""

        async def call(*args: bytes | str | int) -> Value:
            argv = [each if isinstance(each, bytes) else os.fsencode(str(each)) for each in args]
            return await self.session.execute(self.session.request(argv))

        try:
            async for keys in Scan(call, count, () if pattern is None else ("MATCH", pattern)):
                for key in keys:
                    await self.print(key, None)
                await self.flush()
        except ReplyError as error:
            await self.print(error, None)
            await self.flush()

    async def reject(self, problem: object) -> None:
        self.session.transaction.mark_incomplete()
        await self.print(ReplyError(f"ERR {problem}"), None)
        await self.flush()

    async def _run_local(self, request: Request) -> Value:
        argument = b" ".join(request.argv[1:]).decode(errors="replace")
        try:
            if request.spec.name == "help":
                return help_text(await self.session.manual(), argument).encode()
            if request.spec.name == "clear":
                click.clear()
            elif request.spec.name == "node":
                if argument:
                    await self.session.topology.refresh()
                await self.session.pin(node_name(argument) if argument else None)
        except CtlError as error:
            return ReplyError(f"ERR {error.text}. {error.hint}".removesuffix(". "))
        except click.BadParameter as error:
            return ReplyError(f"ERR {error.message}")
        return b"OK"

    async def print(self, reply: Value, line: int | None) -> None:
        """Prints at the next `flush`. In raw form an error would pass for a value, so it goes to stderr."""
        try:
            text, errors = self._form(reply), list(_errors_in(reply))
        except RecursionError:
            await self.print(ReplyError("ERR the command ran, but its reply is too deeply nested"), line)
            return
        is_raw = self._form in (replies.raw, replies.raw_on_terminal)
        if not (is_raw and isinstance(reply, ReplyError)):
            self._output += text + b"\n"
        for error in errors:
            is_unanswered = isinstance(error, NoAnswerError) or error.code == "UNCONFIRMED"
            self.status = max(self.status, EXIT_UNREACHABLE if is_unanswered else EXIT_FAILED)
            if is_raw:
                await self.flush()
                notify(f"line {line}: {error.text}" if line else error.text)
            if error.code == "NOAUTH" and line is None:
                await self.flush()
                notify(HINTS["NOAUTH"])

    def print_pushes(self) -> None:
        """Push messages, such as invalidations, go to stderr so that each command has one reply."""
        pushes = self.session.router.pool.pushes
        for push in pushes:
            notify(f"push: {replies.as_json(push).decode()}")
        pushes.clear()

    async def flush(self) -> None:
        """Writes in pieces, so that Ctrl-C can end a long reply."""
        output, self._output = self._output, bytearray()
        for at in range(0, len(output), WRITE_BYTES):
            if at:
                await trio.lowlevel.checkpoint()
            _write(output[at : at + WRITE_BYTES])

    def _print_message(self, message: Value) -> None:
        _write(self._form(message) + b"\n")


def _write(data: bytes | bytearray) -> None:
    try:
        sys.stdout.buffer.write(data)
        sys.stdout.buffer.flush()
    except BrokenPipeError:
        raise  # click exits quietly
    except OSError as error:
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())  # or Python would try again at exit
        notify(f"cannot write to standard output: {error.strerror}")
        raise click.exceptions.Exit(EXIT_FAILED) from error


def _errors_in(reply: Value) -> Iterator[ReplyError]:
    if isinstance(reply, ReplyError):
        yield reply
    elif isinstance(reply, list | dict):
        for element in reply.values() if isinstance(reply, dict) else reply:
            yield from _errors_in(element)
