"""RESTORE of a big payload: the client is blocked while the value is built in slices. Then the command runs
again, through every check, and finds the value ready. It sees everything that happened meanwhile (another
client created the key, the slot moved away), as if it had only just arrived.

Replicas and the append-only file get a payload that every server can read, never one of a newer version: a
replica that cannot read it would continue without the key.
"""

from typing import NamedTuple

import trio

from node.base.size_limits import Limits
from node.base.steps import at_once
from node.client.blocks import Block
from node.client.client import Client
from node.config import table as directives
from node.context import NodeContext
from node.engine.keys.restoring import PAYLOAD_BYTES_AT_ONCE
from node.formats.rdb.errors import RdbError
from node.formats.rdb.value import Value, load_payload
from node.key_migration.payloads import load_slices, portable_slices
from node.key_migration.slicing import in_slices
from node.observe.python_heap import exempted

BLOCKED_KIND = b"restore"
COMMANDS = frozenset((b"RESTORE", b"RESTORE-ASKING"))


class RestoredValue(NamedTuple):
    """A value, and a payload of it that every server can read (without a hash's field expiries)."""

    value: Value
    payload: bytes


class _RestoreJob:
    """A value that is being built; `outcome` is the result or the error, once it is done."""

    __slots__ = ("outcome", "payload", "scope")

    def __init__(self, payload: bytes) -> None:
        self.payload = exempted(payload)
        self.scope = trio.CancelScope()
        self.outcome: RestoredValue | RdbError | None = None

    def given_up(self) -> None:
        if self.outcome is None:
            self.scope.cancel()


class RestoreJobs:
    """Builds the values of large RESTORE payloads in slices."""

    def __init__(self, context: NodeContext) -> None:
        self._config = context.config
        self._clients = context.clients
        self._end_turn = context.loop.end_turn
        self._nursery: trio.Nursery | None = None
        self._made: dict[int, _RestoreJob] = {}  # by client id; kept until its command runs again

    @property
    def _relaxed(self) -> bool:
        return self._config[directives.RDB_VERSION_CHECK] == "relaxed"

    async def run(self) -> None:
        """The task; runs until cancelled."""
        async with trio.open_nursery() as self._nursery:
            await trio.sleep_forever()

    def load(self, client: Client, payload: bytes, may_wait: bool) -> RestoredValue | Block:
        """The value of a DUMP payload, or a Block if the client has to wait for it.

        Raises RdbError.
        """
        client, limits = client, client.db.limits
        made = self._made.pop(client.id, None)
        if made is not None and made.payload is payload and made.outcome is not None:
            if isinstance(made.outcome, RdbError):
                raise made.outcome
            return made.outcome
        if len(payload) <= PAYLOAD_BYTES_AT_ONCE or not may_wait or self._nursery is None:
            value = load_payload(payload, limits, relaxed=self._relaxed)
            return RestoredValue(value, at_once(portable_slices(payload, value)))
        load = _RestoreJob(payload)
        block = Block(BLOCKED_KIND, None, lambda: b"", load.given_up, retry=True, may_time_out=False)
        self._nursery.start_soon(self._make, client, block, load, limits)
        return block

    async def prepare(self, client: Client, argv: list[bytes]) -> None:
        """Builds the value of a RESTORE in advance, for callers that run commands in their own task."""
        if argv[0].upper() in COMMANDS and len(argv) > 3:
            load = _RestoreJob(argv[3])
            load.outcome = await self._outcome(argv[3], client.db.limits)
            self._made[client.id] = load

    async def _make(self, client: Client, block: Block, load: _RestoreJob, limits: Limits) -> None:
        with load.scope:
            with self._clients.working_for([client]):
                load.outcome = await self._outcome(load.payload, limits)
            if client.blocked is block:
                self._made[client.id] = load
                self._clients.end_block(client)
                client.resume()
            self._end_turn()  # runs the command again
            self._made.pop(client.id, None)  # still there if a check rejected the command

    async def _outcome(self, payload: bytes, limits: Limits) -> RestoredValue | RdbError:
        try:
            value = await in_slices(load_slices(payload, limits, relaxed=self._relaxed))
        except RdbError as error:
            return error
        return RestoredValue(value, exempted(await in_slices(portable_slices(payload, value))))
