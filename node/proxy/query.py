"""What a query of the whole cluster implements: see `node.proxy.spanning`."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol

from node.base.steps import Steps
from node.client.client import Client

COUNTED, REPORTED = 1, 2


@dataclass(slots=True)
class Scope:
    """The keys that a node's part covers. The parts of one answer have no key in common.

    `slots` has a byte for each slot: 0, COUNTED, or REPORTED if its keys are moving to another node. None:
    all are counted. The query adds to `reported` the keys of such slots that it has counted, and the other
    node gets them as `excluded`.
    """

    slots: bytes | None = None
    excluded: Sequence[bytes] = ()
    reported: list[bytes] = field(default_factory=list)


class Query(Protocol):
    """The methods raise CommandError. Other clients are served between their steps."""

    @property
    def timeout_ms(self) -> int:
        """0: none."""

    @property
    def allows_partial(self) -> bool:
        """Whether a part that is missing or late is left out. If not, it is an error."""

    def part(self, client: Client, scope: Scope) -> Steps[Any]:
        """This node's part, which must survive msgpack."""

    def reply(self, client: Client, parts: list[Any], is_partial: bool) -> Steps[bytes]:
        """From the parts of all nodes. One node may have several, and a partial answer may have none."""


class Definitions(Protocol):
    """What each node has a copy of, and queries depend on: the definitions of search indexes."""

    def version_for(self, argv: list[bytes]) -> bytes | None:
        """Of those that a request uses; None if it uses none."""

    def indexed(self, argv: list[bytes]) -> Steps[None]:
        """Until the request need not wait for keys to be indexed."""

    async def catch_up(self) -> None:
        """Makes the copies equal."""
