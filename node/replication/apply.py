"""Applies the primary's stream, in bounded slices and with exact offsets.

The stream consists of commands in canonical RESP, which the dispatcher runs straight from the received bytes
(`node.dispatch.stream`). After each slice, exactly the applied bytes are counted and relayed to our own
replicas. A transaction is applied and counted only when its EXEC arrives, so a replica that loses the link
inside a transaction resumes from before it.

A refused command ends the stream (`node.replication.refusals`). Neither that command, nor later ones, nor the
rest of its transaction count towards the offset.

The stream's commands see expired keys as alive (`Policy.obeys`): the primary decides when keys expire, and
its commands rely on the keys it had.
"""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable

import trio

from node.client.client import Client
from node.dispatch.dispatcher import Dispatcher
from node.dispatch.stream import Stop, run_stream
from node.keyspace.database import Policy
from node.replication.refusals import Refusals, StreamError
from node.replication.stream import Stream

SLICE_S = 0.002

Prepare = Callable[[Client, list[bytes]], Awaitable[None]]
"""Does part of a long request's work in advance, in slices: builds the value of a big RESTORE."""


async def prepare_nothing(_client: Client, _request: list[bytes]) -> None:
    """Each request does its work when it runs."""


class Applier:
    """Applies the stream of one connection. `client` represents the primary among the clients."""

    def __init__(
        self,
        client: Client,
        stream: Stream,
        policy: Policy,
        refusals: Refusals,
        dispatch: Dispatcher,
        settle: Callable[[], None],
        prepare: Prepare = prepare_nothing,
    ) -> None:
        self._client = client
        self._stream = stream
        self._policy = policy
        self._refusals = refusals
        self._dispatch = dispatch
        self._settle = settle
        self._prepare = prepare
        self._received = bytearray()  # and not counted yet
        self._run_bytes = 0  # of them: the queued commands of an open transaction

    def end(self) -> None:
        """Applies nothing more, because the node has stopped following."""
        self._client.closing = True

    @property
    def read_offset(self) -> int:
        """The offset of the last byte received."""
        return self._stream.offset + len(self._received)

    async def feed(self, data: bytes) -> None:
        """Applies all commands that `data` completes. Raises StreamError."""
        client = self._client
        self._received += data
        while not client.closing:
            self._policy.obeys = True
            try:
                stop, self._run_bytes, applied, detail = run_stream(
                    self._dispatch, client, self._received, self._run_bytes, time.monotonic() + SLICE_S
                )
            finally:
                self._policy.obeys = False
            self._count(applied)
            try:
                if stop is Stop.MALFORMED:
                    raise StreamError(detail.decode("utf-8", "backslashreplace"))
                if stop is Stop.FAILED:
                    self._finish(*detail)
                elif stop is Stop.LONG_RESTORE:
                    await self._restore(detail)
            finally:
                self._settle()
            if stop is Stop.STARVED:
                return
            await trio.lowlevel.checkpoint()

    def _count(self, size: int) -> None:
        if size:
            with memoryview(self._received) as view:
                self._stream.relay(bytes(view[:size]))
            del self._received[:size]
            self._run_bytes -= size

    async def _restore(self, request: list[bytes]) -> None:
        await self._prepare(self._client, request)
        if self._client.closing:
            return
        self._policy.obeys = True
        try:
            reply = self._dispatch.execute(self._client, request)
        finally:
            self._policy.obeys = False
        self._finish(request[0], reply)

    def _finish(self, name: bytes, reply: bytes) -> None:
        """Counts the last request. Raises StreamError if its reply means that it cannot be skipped."""
        command = self._client.last_command
        try:
            if reply[:1] == b"-":
                self._refusals.judge(command, name, reply[1:-2])
        except StreamError as failed:
            failed.is_half_done = name.upper() == b"EXEC" or (command is not None and command.runs_script)
            raise
        if self._client.transaction is None:
            self._count(self._run_bytes)
