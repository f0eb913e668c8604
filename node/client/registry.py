"""The clients of a node (`node.client.table`), with CLIENT PAUSE.

A paused node leaves requests where they are. A client whose request must wait is blocked, its later requests
stay queued in order, and all resume when the pause ends. A write pause affects commands that may change data;
a full pause affects everything except commands from replicas and from the primary.

Source: https://redis.io/commands/client-pause/
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager

from node.base.clock import Clock
from node.base.counters import Counters
from node.base.state import ServerState, StateFlag
from node.base.timers import Timer, Timers
from node.client.blocks import POSTPONED as POSTPONED
from node.client.blocks import Block
from node.client.client import Client
from node.client.table import ClientTable

QUERYING = b"query"
"""The kind of block of a client that waits for a query, which any node can finish."""
Report = Callable[[BaseException, Client | None], None]
"""Logs and counts an internal error: see node.observe.internal_errors."""


class Pause:
    """One reason to hold requests back. A node may be paused by a client and by a failover at once.

    Writes always wait. With `reads`, so do the commands that read data.
    """

    __slots__ = ("all_commands", "reads", "until_ms")

    def __init__(self, until_ms: int, all_commands: bool, reads: bool) -> None:
        self.until_ms = until_ms
        self.all_commands = all_commands
        self.reads = reads


class Clients(ClientTable):
    def __init__(
        self,
        clock: Clock,
        server_state: ServerState,
        timers: Timers,
        stats: Counters,
        report: Report,
    ) -> None:
        super().__init__(clock, timers, stats, report)
        self._server_state = server_state
        self._timers = timers
        self._timer: Timer | None = None
        self._pauses: dict[str, Pause] = {}
        self._postponed: list[Client] = []
        self.on_pause: list[Callable[[], None]] = []  # a pause started or ended

    @contextmanager
    def working_for(self, clients: Iterable[Client]) -> Iterator[None]:
        """Wraps the work of a timer or task. An exception ends the work and aborts those clients."""
        try:
            yield
        except Exception as failed:  # noqa: BLE001  a bug costs only these clients
            self.abort(failed, clients)

    def unblock_paced(self, client: Client, chunks: list[bytes]) -> None:
        """Like `unblock`, with a long reply that is not an error."""
        self.end_block(client)
        client.answer_paced(chunks)
        client.resume()

    def retry_after(
        self, delay_ms: int, client: Client, argv: list[bytes], must_wait: Callable[[], bool] = bool
    ) -> Block:
        """The block for a request that runs again after the delay, which repeats while it `must_wait`."""
        block = Block(POSTPONED, None, lambda: b"", lambda: None, retry=True, may_time_out=False)

        def poll() -> None:
            if client.blocked is not block or client.closing:
                return
            if must_wait():
                self._timers.after(delay_ms, poll)
            else:
                self.retry_as(client, argv)

        self._timers.after(delay_ms, poll)
        return block

    # Pausing

    def pause(self, reason: str, until_ms: int, all_commands: bool, *, reads: bool = False) -> None:
        """Holds requests back until a steady time. A second pause for the same reason never shortens or
        softens the first.
        """
        held = self._pauses.get(reason)
        if held is not None and held.until_ms > self.clock.steady_ms:
            until_ms = max(until_ms, held.until_ms)
            all_commands = all_commands or held.all_commands
            reads = reads or held.reads
        self._pauses[reason] = Pause(until_ms, all_commands, reads)
        self._pauses_changed()

    def unpause(self, reason: str) -> None:
        if self._pauses.pop(reason, None) is not None:
            self._pauses_changed()

    def paused(self) -> Pause | None:
        """The active pauses, merged into one."""
        held = [pause for pause in self._pauses.values() if pause.until_ms > self.clock.steady_ms]
        if not held:
            return None
        return Pause(
            max(p.until_ms for p in held), any(p.all_commands for p in held), any(p.reads for p in held)
        )

    def are_reads_paused(self) -> bool:
        return StateFlag.READS_PAUSED in self._server_state

    def pauses(self) -> Mapping[str, Pause]:
        """The pauses by reason."""
        return self._pauses

    def postpone(self, client: Client) -> Block:
        """The block for a request that must wait until the pause ends; the request is then retried."""
        self._postponed.append(client)
        return Block(
            POSTPONED,
            None,
            lambda: b"",
            lambda: self._postponed.remove(client),
            retry=True,
            may_time_out=False,
        )

    def _pauses_changed(self) -> None:
        now_ms = self.clock.update_steady()
        self._pauses = {why: pause for why, pause in self._pauses.items() if pause.until_ms > now_ms}
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if self._pauses:
            next_ms = min(pause.until_ms for pause in self._pauses.values())
            self._timer = self._timers.at(next_ms, self._pauses_changed)
        self._server_state.set(StateFlag.PAUSED, bool(self._pauses))
        self._server_state.set(StateFlag.ALL_PAUSED, any(each.all_commands for each in self._pauses.values()))
        self._server_state.set(StateFlag.READS_PAUSED, any(each.reads for each in self._pauses.values()))
        for hear in self.on_pause:
            hear()
        for client in list(self._postponed):
            self.end_block(client)
            client.resume()
