"""Durable mode, in which no acknowledged write is lost: its directives, and how to detect it.

A primary replies to a write once a majority of the shard's nodes, itself included, has it. Files are synced
before the reply is sent, in case all nodes of a shard lose power. See docs/durability.md.
"""

from __future__ import annotations

from collections.abc import Mapping

from ctl.snapshot import ClusterSnapshot, Member

CONFIRMED = "min-replicas-to-acknowledge"


def durable_directives(replicas: int) -> Mapping[str, str]:
    """The directives to start nodes with, given the number of replicas per primary (at least one)."""
    return {CONFIRMED: str((replicas + 1) // 2), "appendonly": "yes", "appendfsync": "always"}


def confirmation(member: Member) -> str | None:
    """A primary's reported state: `ok`, `refusing` or `degraded`; None if replies wait for no replica."""
    return member.view.info.get("confirmation_state") if member.view is not None else None


def is_durable(snapshot: ClusterSnapshot) -> bool:
    """Whether every primary with slots currently has its writes confirmed."""
    return all(confirmation(member) == "ok" for member in snapshot.primaries if member.line.slots)
