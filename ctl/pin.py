"""Ties the addresses that the operator gave to the cluster that they led to first.

Such an address may be a name, a Service or a tunnel, so any member may answer there, but no other cluster.
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from typing import NamedTuple

from ctl.errors import UnreachableError


class OtherClusterError(UnreachableError):
    """An address no longer leads to the cluster or server that this run has looked at."""


def server_ids(info: Mapping[str, str]) -> frozenset[str]:
    """The run and replication IDs in a single server's INFO; for a proxy port, those of some nodes."""
    if "proxy_missing_shards" in info:  # any node of its cluster may answer
        return frozenset(info.get("proxy_members", "").split())
    ids = (info.get(name, "") for name in ("run_id", "master_replid", "master_replid2"))
    return frozenset(each for each in ids if each.strip("0"))


def is_related(known: Collection[str], members: Iterable[str], owners: Collection[str]) -> bool:
    """Whether these `members` and slot `owners` continue the cluster that had the `known` IDs.

    That takes a known owner or half of the IDs, since other tools let a node take its ID to another cluster.
    """
    common = {*members}.intersection(known)
    return bool(common) and (not owners or not common.isdisjoint(owners) or 2 * len(common) >= len(known))


class Answer(NamedTuple):
    """The IDs that one server reports. `owners` are those with slots; None outside of a cluster."""

    ids: Collection[str]
    owners: Collection[str] | None = None


@dataclass(slots=True)
class Pin:
    """The IDs that one run has seen of its cluster or server; none before the first look."""

    ids: frozenset[str] = frozenset()

    def accepts(self, answers: Iterable[Answer]) -> bool:
        """Whether any is related. Learns their IDs, except from a node that may be joining other nodes."""
        related = [
            each for each in answers if not self.ids or is_related(self.ids, each.ids, each.owners or ())
        ]
        self.ids = self.ids.union(
            *(ids for ids, owners in related if owners or owners is None or not self.ids)
        )
        return bool(related)

    def require(self, address: str, answers: Iterable[Answer], kind: str = "cluster") -> None:
        """Raises OtherClusterError unless it `accepts` them."""
        if not self.accepts(answers):
            event = "restarted" if kind == "server" else "rebuilt"
            raise OtherClusterError(
                f"{address} now leads to another {kind}, or to one that was {event}",
                "Check the address. If it is right, run the command again.",
            )
