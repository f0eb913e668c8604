"""Runs the commands on standard input. Those that have arrived together are pipelined."""

import select
import sys
from codecs import BOM_UTF8, BOM_UTF16_BE, BOM_UTF16_LE

import trio

from ctl.errors import EXIT_UNREACHABLE, CtlError, UnreachableError, UsageError
from ctl.shell.commands.interpreter import EXITS, LOCAL, Interpreter
from ctl.shell.execute.router import Request
from ctl.shell.plan.lines import parse_line
from node.resp.client import ReplyError

READ_BYTES = 256 * 1024
BATCH_MAX = 1000
_PREREQUISITES = frozenset({"auth", "hello", "node", "select", "watch"})
"""If one of these fails, the following commands would not do what their author meant."""


class Script:
    def __init__(self, interpreter: Interpreter) -> None:
        self._interpreter = interpreter
        self._session = interpreter.session
        self._line = 0
        self._batch: dict[int, Request] = {}
        self._unfinished_line = b""
        self._is_in_wrong_db = False

    async def run(self) -> None:
        """Raises CtlError if it stops early."""
        await self._run_lines()
        await self._send_batch()
        if self._session.transaction.is_open:
            raise CtlError("the input ended without EXEC, so the transaction did not run")

    async def _run_lines(self) -> None:
        while lines := await trio.to_thread.run_sync(self._read_lines, abandon_on_cancel=True):
            if self._line == 0:
                lines[0] = _first_line(lines[0])
            for line in lines:
                self._line += 1
                try:
                    argv = parse_line(line)
                except ValueError as error:
                    await self._send_batch()
                    raise CtlError(f"line {self._line}: {error}", "It and later lines did not run.") from None
                if argv:
                    request = self._session.request(argv)
                    if request.spec.name in EXITS:
                        return
                    await self._run(request)
            await self._send_batch()

    def _read_lines(self) -> list[bytes]:
        """Waits for at least one line; empty at the end of the input."""
        # A buffered reader's lock would be held by an abandoned thread when Python exits.
        source = getattr(sys.stdin.buffer, "raw", sys.stdin.buffer)
        pieces, self._unfinished_line = [self._unfinished_line], b""
        while (piece := source.read(READ_BYTES)) != b"":
            if piece is None:  # the descriptor is non-blocking
                select.select([source], [], [])
                continue
            pieces.append(piece)
            if b"\n" in piece:
                *lines, self._unfinished_line = b"".join(pieces).split(b"\n")
                return lines
        return [b"".join(pieces)] if any(pieces) else []

    async def _run(self, request: Request) -> None:
        if self._is_in_wrong_db:
            raise CtlError(f"stopped before line {self._line}, because a transaction's SELECT failed")
        if request.spec.name not in LOCAL and self._session.can_pipeline(request):
            self._batch[self._line] = request
            if len(self._batch) == BATCH_MAX:
                await self._send_batch()
            return
        await self._send_batch()
        selected = self._session.transaction.selected if request.spec.name == "exec" else None
        reply = await self._interpreter.run(request, self._line)
        self._require_answers(self._line)
        if isinstance(reply, ReplyError) and request.spec.name in _PREREQUISITES:
            raise CtlError(f"stopped after line {self._line}, because {request.spec.title} failed")
        if selected not in (None, b"%d" % self._session.router.pool.db):
            self._is_in_wrong_db = True

    async def _send_batch(self) -> None:
        batch, self._batch = self._batch, {}
        if not batch:
            return
        await self._session.topology.update()
        replies = await self._session.router.pipeline(list(batch.values()))
        self._interpreter.print_pushes()
        for line, reply in zip(batch, replies, strict=True):
            await self._interpreter.print(reply, line)
        await self._interpreter.flush()
        self._require_answers(max(batch))

    def _require_answers(self, line: int) -> None:
        if self._interpreter.status == EXIT_UNREACHABLE:
            raise UnreachableError(f"stopped after line {line}, because a node did not answer")


def _first_line(line: bytes) -> bytes:
    """Removes a byte order mark. Raises UsageError for input in another format."""
    if line.startswith((BOM_UTF16_BE, BOM_UTF16_LE)):
        raise UsageError("the input is in UTF-16", "Convert it: iconv -f UTF-16 -t UTF-8.")
    if line.startswith(b"*"):  # each of its values would run as a command
        raise UsageError("the input is RESP, not lines of commands", "`ctl cluster import` loads an AOF.")
    return line.removeprefix(BOM_UTF8)
