"""The processes that a change is made to: how they are found, and spoken to.

Here are the nodes of a cluster, which all take the same login. A primary with its replicas and sentinels is
in `ctl.execute.sentinel.deployment`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from types import TracebackType
from typing import Self

from ctl.execute.fleet import Fleet
from ctl.execute.gather import gather
from ctl.execute.settings import CONFIG, settings_of
from ctl.execute.users import save
from ctl.plan.passwords import NODES
from ctl.snapshot import Address, ClusterSnapshot


class Deployment:
    """A cluster. `program` is what its verbs begin with."""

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
        """By whom they lead to, NODES or SENTINELS."""
        return {NODES: self.fleet}

    def fleet_of(self, _node: Address) -> Fleet:
        """The one that leads there."""
        return self.fleet

    async def look(self, seeds: Iterable[Address], *, patience_s: float | None = None) -> ClusterSnapshot:
        """As `gather`. Raises UnreachableError."""
        return await gather(self.fleet, seeds, patience_s=patience_s)

    def config_command(self, _node: Address) -> tuple[str, ...]:
        """What stands before GET and SET, for the directives of this node."""
        return CONFIG

    def rewrite_command(self, _node: Address) -> tuple[str, ...]:
        """What makes this node write its directives to its file."""
        return (*CONFIG, "REWRITE")

    async def settings(self, snapshot: ClusterSnapshot, names: Sequence[str]) -> dict[str, dict[str, str]]:
        """As `current_settings`, of all members of `snapshot` that answer. Raises CtlError."""
        found: dict[str, dict[str, str]] = {}
        for view in snapshot.views:
            fleet, command = self.fleet_of(view.address), self.config_command(view.address)
            found |= await settings_of(fleet, [view], names, command)
        return found

    async def save(self, node: Address) -> None:
        """Has it write its users and settings to its own files. Raises CtlError where it has none."""
        await save(self.fleet, node)

    def lockable(self, snapshot: ClusterSnapshot) -> tuple[Address, ...]:
        """Where a lock may be kept."""
        return tuple(member.view.address for member in snapshot.primaries if member.view)

    async def renew_logins(
        self, _snapshot: ClusterSnapshot, _user: str, _wanted: Collection[str], _password: str | None
    ) -> str:
        """Whoever else logs in at the nodes as `user` does so with `password`, unless it has one whose
        hash is `wanted`. Returns what is missing for that, a phrase.
        """
        return ""
