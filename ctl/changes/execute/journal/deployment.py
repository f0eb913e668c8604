"""The processes that a change applies to: how ctl finds them and connects to them.

This module covers the nodes of a cluster, which all accept the same login. For a primary with replicas and
sentinels, see `ctl.sentinel.execute.deployment`.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from pathlib import Path
from types import TracebackType
from typing import Self

from ctl.access.plan.passwords import NODES
from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.read.gather import gather
from ctl.core.execute.read.settings import CONFIG, settings_of
from ctl.core.execute.read.users import save
from ctl.snapshot import Address, ClusterSnapshot


class Deployment:
    """A cluster. `program` is the command that precedes its verbs."""

    program = "ctl cluster"

    def __init__(self, fleet: Fleet) -> None:
        self.fleet = fleet

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        for fleet in self.fleets.values():
            await fleet.disconnect()

    @property
    def fleets(self) -> Mapping[str, Fleet]:
        """The fleets by the kind of process that they connect to: NODES or SENTINELS."""
        return {NODES: self.fleet}

    def fleet_of(self, _node: Address) -> Fleet:
        """The fleet that connects to this node."""
        return self.fleet

    async def look(self, seeds: Iterable[Address], *, patience_s: float | None = None) -> ClusterSnapshot:
        """Takes a snapshot, as `gather` does. Raises UnreachableError."""
        return await gather(self.fleet, seeds, patience_s=patience_s, with_outsiders=True)

    def config_command(self, _node: Address) -> tuple[str, ...]:
        """The command that precedes GET and SET for this node's directives."""
        return CONFIG

    def rewrite_command(self, _node: Address) -> tuple[str, ...]:
        """The command that makes this node write its directives to its file."""
        return (*CONFIG, "REWRITE")

    async def settings(self, snapshot: ClusterSnapshot, names: Sequence[str]) -> dict[str, dict[str, str]]:
        """Like `current_settings`, for all reachable members of `snapshot`. Raises CtlError."""
        found: dict[str, dict[str, str]] = {}
        for view in snapshot.views:
            fleet, command = self.fleet_of(view.address), self.config_command(view.address)
            found |= await settings_of(fleet, [view], names, command)
        return found

    async def save(self, node: Address, aof: Path | None = None) -> None:
        """Makes the node save its users and settings to its files. Raises CtlError if it has no files."""
        await save(self.fleet, node, aof)

    def lockable(self, snapshot: ClusterSnapshot) -> tuple[Address, ...]:
        """The nodes that can hold the lock."""
        return tuple(member.view.address for member in snapshot.primaries if member.view)

    async def renew_logins(
        self, _snapshot: ClusterSnapshot, _user: str, _wanted: Collection[str], _password: str | None
    ) -> str:
        """Switches other processes that log in to the nodes as `user` to `password`, unless the hash of their
        current password is in `wanted`. Returns a phrase that says what is still missing.
        """
        return ""
