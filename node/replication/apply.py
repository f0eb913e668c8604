"""Applies the primary's stream, in bounded slices and with exact offsets.

The stream consists of commands in canonical RESP (arrays of bulk strings), so a command's length in bytes can
be computed from the command. After each slice, exactly the applied bytes are counted and relayed to our own
replicas. Whenever the parser is at a command boundary, the computed and the received byte counts must match;
otherwise the primary's offsets cannot be trusted. A transaction is applied and counted only when its EXEC
arrives, so a replica that loses the link inside a transaction resumes from before it.

The compiled data plane applies ordinary commands straight from the received bytes. The first command that it
does not handle goes through the parser, with everything received after it.

A refused command ends the stream (`node.replication.refusals`). Neither that command, nor later ones, nor the
rest of its transaction count towards the offset.

The stream's commands see expired keys as alive (`Policy.obeys`): the primary decides when keys expire, and
its commands rely on the keys it had.
"""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable
from typing import Protocol

import trio

from node.base.clock import Clock
from node.engine.crc16 import key_slot
from node.keyspace.database import Policy
from node.registry.registry import Command, Table
from node.replication.refusals import Refusals, StreamError
from node.replication.stream import Stream
from node.resp.request import Request, RequestParser, wire_length
from node.client.session import Session

SLICE_S = 0.002
_REQUESTS_BETWEEN_LOOKS = 16
_LONG_BYTES = 64 * 1024

Prepare = Callable[[Session, Request], Awaitable[None]]
"""Does part of a long request's work in advance, in slices: builds the value of a big RESTORE."""


async def prepare_nothing(_session: Session, _request: Request) -> None:
    """Each request does its work when it runs."""


class Dispatch(Protocol):
    """The part of the dispatcher that is needed here: `obey` for compiled commands, `run` for other commands
    that can skip the gates, and `execute` for the full path.
    """

    table: Table

    def obey(self, session: Session, data: bytes, end_s: float) -> tuple[int, bool]: ...
    def run(self, session: Session, command: Command, argv: Request) -> bytes | None: ...
    def execute(self, session: Session, argv: Request) -> bytes | None: ...


class Applier:
    """Applies the stream of one connection. `session` represents the primary among the clients."""

    def __init__(
        self,
        session: Session,
        stream: Stream,
        clock: Clock,
        policy: Policy,
        refusals: Refusals,
        dispatch: Dispatch,
        settle: Callable[[], None],
        prepare: Prepare = prepare_nothing,
    ) -> None:
        self._session = session
        self._stream = stream
        self._clock = clock
        self._policy = policy
        self._refusals = refusals
        self._dispatch = dispatch
        self._settle = settle
        self._prepare = prepare
        self._fast = dispatch.table.fast_all
        self._parser = RequestParser()
        self._raw = bytearray()  # received and not yet applied
        self._unread = b""  # received after `_raw`, and not seen by the parser
        self._outside = 0
        self._held = 0  # bytes of `_raw` that are queued commands of an open transaction
        self._failed: StreamError | None = None
        self.ended = False  # nothing more is applied: the node has stopped following

    @property
    def read_offset(self) -> int:
        """The offset of the last byte received."""
        return self._stream.offset + len(self._raw) + len(self._unread)

    async def feed(self, data: bytes) -> None:
        """Applies all commands that `data` completes. Raises StreamError."""
        if not self._raw:
            data = await self._apply_compiled(self._skip_newlines(self._unread + data))
        self._raw += data
        requests = self._parser.feed(data)
        long = [at for at, request in enumerate(requests) if _is_long(request)] if self._is_much() else []
        done = 0
        while done < len(requests) and not self.ended:
            if long and long[0] == done:
                await self._prepare(self._session, requests[long.pop(0)])
                continue
            count = self._apply_slice(requests, done, long[0] if long else len(requests))
            outside = self._outside
            if outside > done:
                self._account(self._held + wire_length(requests[done:outside]))
                self._held = 0
            self._held += wire_length(requests[outside : done + count])
            done += count
            self._settle()
            if self._failed is not None:
                raise self._failed
            if done < len(requests):
                await trio.lowlevel.checkpoint()
        if self._parser.error is not None:
            raise StreamError(self._parser.error.decode("utf-8", "backslashreplace"))
        if not self._parser.is_waiting and len(self._raw) != self._held and not self.ended:
            raise StreamError("its commands are not in canonical form")

    def _skip_newlines(self, data: bytes) -> bytes:
        """Counts and skips bare newlines between commands: some primaries send them as pings."""
        rest = data.lstrip(b"\n") if not self._parser.is_waiting else data
        if len(rest) != len(data):
            self._stream.relay(data[: len(data) - len(rest)])
        return rest

    async def _apply_compiled(self, data: bytes) -> bytes:
        """Lets the compiled data plane apply a prefix of `data`; returns the rest, for the parser."""
        self._unread = data
        while not self.ended:
            end_s = time.monotonic() + SLICE_S
            self._policy.obeys = True
            try:
                done, is_begun = self._dispatch.obey(self._session, self._unread, end_s)
            finally:
                self._policy.obeys = False
            if done:
                self._stream.relay(self._unread[:done])
                self._unread = self._unread[done:]
                self._settle()
            if is_begun:
                return b""
            if not done or time.monotonic() < end_s:
                break
            await trio.lowlevel.checkpoint()
        rest, self._unread = self._unread, b""
        return rest

    def _is_much(self) -> bool:
        """Whether the received bytes may include a long request."""
        return len(self._raw) > _LONG_BYTES

    def _apply_slice(self, requests: list[Request], start: int, stop: int) -> int:
        """Applies `requests[start:stop]` for about SLICE_S; returns how many were applied.

        Afterwards `_outside` is the index after the last request that left no transaction open. `_failed` is
        set if the next request cannot be applied.
        """
        end_s = time.monotonic() + SLICE_S
        session = self._session
        self._outside = start
        self._policy.obeys = True
        try:
            for count, index in enumerate(range(start, stop), 1):
                reply = self._apply(requests[index])
                if reply is not None and reply[:1] == b"-" and self._is_end(requests[index], reply):
                    return count - 1
                if session.queue is None:
                    self._outside = index + 1
                if self.ended or (count % _REQUESTS_BETWEEN_LOOKS == 0 and time.monotonic() > end_s):
                    return count
            return stop - start
        finally:
            self._policy.obeys = False

    def _apply(self, argv: Request) -> bytes | None:
        """Gates do not apply to the primary's commands, so single-key commands (nearly all) skip the full
        path. Inside a transaction they still take it, because that path queues them.
        """
        command = self._fast.get(argv[0])
        session = self._session
        peculiar = session.queue is not None or session.taken is not None
        if command is None or peculiar or not command.arity_fits(len(argv)):
            return self._dispatch.execute(session, argv)
        session.last_command = command
        call = session.call
        call.slot = key_slot(argv[1])
        call.now_ms = self._clock.now_ms
        return self._dispatch.run(session, command, argv)

    def _account(self, size: int) -> None:
        raw = self._raw
        if size > len(raw) or (len(raw) > size and raw[size] != 0x2A):
            raise StreamError("its commands are not in canonical form")
        with memoryview(raw) as view:
            applied = bytes(view[:size])
        self._stream.relay(applied)
        del raw[:size]

    def _is_end(self, request: Request, reply: bytes) -> bool:
        """Whether the error `reply` means that neither `request` nor anything after it can be applied."""
        command = self._session.last_command
        try:
            self._refusals.judge(command, request[0], reply[1:-2])
        except StreamError as failed:
            runs_several = request[0].upper() == b"EXEC" or (command is not None and command.runs_script)
            failed.is_half_done = runs_several
            self._failed = failed
        return self._failed is not None


def _is_long(request: Request) -> bool:
    return any(len(word) > _LONG_BYTES for word in request)
