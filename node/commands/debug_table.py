"""DEBUG's subcommands: each is declared beside its handler, with its arity and the lines that HELP shows.

    SUBCOMMANDS = Subcommands()

    @SUBCOMMANDS.add(b"JMAP", arity=2, help=("JMAP", "    Do nothing."))
    def _jmap(_deps: DebugDeps, _call: Call, _argv: list[bytes]) -> bytes: ...

These are not container subcommands (`node.registry.spec`): COMMAND and ACL see DEBUG as a single command.
"""

from collections.abc import Callable
from typing import NamedTuple

from node.base.clock import Clock
from node.base.errors import CommandError
from node.base.faults import Faults
from node.client.client import Client
from node.commands.cluster_access import ClusterAccess
from node.config.config import Config
from node.dataset.database import Policy
from node.housekeeping.cron import Cron
from node.memory.compression import Compression
from node.memory.defrag import Defrag
from node.observe.log import Log
from node.persistence.aof.service import Aof
from node.persistence.reload import SnapshotReloader
from node.persistence.saving import SnapshotSaver
from node.registry.help import help_reply
from node.scripting.service import Scripting


class DebugDeps(NamedTuple):
    """The services that subcommands inspect or control."""

    config: Config
    policy: Policy
    log: Log
    saving: SnapshotSaver
    reload: SnapshotReloader
    aof: Aof
    faults: Faults
    scripting: Scripting
    cron: Cron
    cluster: ClusterAccess
    defrag: Defrag
    compression: Compression
    clock: Clock


type Handler = Callable[[DebugDeps, Client, list[bytes]], bytes]
"""Gets the whole request (`argv[1]` is the subcommand) and returns an encoded reply. Raises CommandError."""


class Subcommand(NamedTuple):
    """A subcommand of DEBUG.

    `arity` counts DEBUG and the subcommand too (negative: at least), as in `node.registry.spec`.
    """

    arity: int
    help: tuple[str, ...]
    handler: Handler

    def arity_fits(self, count: int) -> bool:
        return count == self.arity if self.arity > 0 else count >= -self.arity


class Subcommands:
    """Subcommands by name; starts with all the entries of `others`."""

    def __init__(self, *others: Subcommands) -> None:
        self._by_name: dict[bytes, Subcommand] = {}
        for other in others:
            for name, subcommand in other._by_name.items():
                self._enter(name, subcommand)

    def add(self, name: bytes, *, arity: int, help: tuple[str, ...]) -> Callable[[Handler], Handler]:
        """A decorator that declares a handler. `help` is its syntax, then its meaning indented by four."""

        def declare(handler: Handler) -> Handler:
            self._enter(name, Subcommand(arity, help, handler))
            return handler

        return declare

    def _enter(self, name: bytes, subcommand: Subcommand) -> None:
        assert name not in self._by_name, f"{name.decode()} is declared twice"
        self._by_name[name] = subcommand

    def run(self, deps: DebugDeps, client: Client, argv: list[bytes]) -> bytes:
        """The reply to a request. Raises CommandError."""
        name = argv[1].upper()
        if name == b"HELP" and len(argv) == 2:
            return help_reply(
                "DEBUG", [line for _, each in sorted(self._by_name.items()) for line in each.help]
            )
        subcommand = self._by_name.get(name)
        if subcommand is None or not subcommand.arity_fits(len(argv)):
            raise unknown_form(argv)
        return subcommand.handler(deps, client, argv)


def unknown_form(argv: list[bytes]) -> CommandError:
    """The error for a request that matches none of the forms in HELP."""
    return CommandError(
        b"ERR unknown subcommand or wrong number of arguments for '%b'. Try DEBUG HELP." % argv[1][:128]
    )
