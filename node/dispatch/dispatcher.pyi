from contextlib import AbstractContextManager

from node.base.counters import Counters
from node.base.timetable import Timetable
from node.client.client import Client
from node.client.table import ClientTable
from node.dispatch.checks import Checks
from node.dispatch.effects import Effects
from node.dispatch.observers import Observers
from node.dispatch.propagation import PropagationLog
from node.registry.command import Command
from node.registry.registry import CommandTable

class Dispatcher:
    table: CommandTable
    log: PropagationLog
    containment: object
    def __init__(
        self,
        table: CommandTable,
        stats: Counters,
        clients: ClientTable,
        timers: Timetable,
        checks: Checks,
        effects: Effects,
        observers: Observers,
    ) -> None: ...
    def for_worker(self) -> Dispatcher: ...
    def execute(self, client: Client, argv: list[bytes]) -> bytes: ...
    def apply_changes(self, client: Client | None = None) -> None: ...
    def current(self) -> tuple[Client | None, Command | None]: ...
    def unit(self, client: Client) -> AbstractContextManager[None]: ...
    def run_reserved(self, client: Client, requests: list[tuple[Command, list[bytes]]]) -> list[bytes]: ...
    def run_within(self, client: Client, command: Command, argv: list[bytes]) -> bytes: ...
