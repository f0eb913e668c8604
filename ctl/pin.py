"""Ties the addresses that the operator gave to the cluster that they led to first.

Such an address may be a name, a Service or a tunnel, so any member may answer there, but no other cluster.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass

from ctl.errors import UnreachableError


class OtherClusterError(UnreachableError):
    """An address no longer leads to the cluster or server that this run has looked at."""


@dataclass(slots=True)
class Pin:
    """The IDs that one run has seen of its cluster or server; none before the first look."""

    ids: frozenset[str] = frozenset()

    def require(self, address: str, answers: Iterable[Collection[str]], kind: str = "cluster") -> None:
        """Learns the IDs of each answer that has a known one. Raises OtherClusterError if none has."""
        related = [ids for ids in answers if not self.ids or not self.ids.isdisjoint(ids)]
        if not related:
            raise OtherClusterError(
                f"{address} now leads to another {kind}, or to one that was rebuilt",
                "Check the address. If it is right, run the command again.",
            )
        self.ids = self.ids.union(*related)
