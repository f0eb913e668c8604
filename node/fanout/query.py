"""What a query of the whole cluster implements: see `node.fanout.service`."""

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from time import monotonic
from typing import Any, Protocol

from node.base.steps import Steps
from node.client.client import Client

PART = b"SHOAL-PART"
COUNTED, REPORTED = 1, 2


@dataclass(eq=False, repr=False, slots=True)
class KeyScope:
    """The keys that a node's part covers. The parts of one answer have no key in common.

    `slots` has a byte for each slot: 0, COUNTED, or REPORTED if its keys are moving to another node. None:
    all are counted. The query adds to `reported` the keys of such slots that it has counted, and the other
    node gets them as `excluded`.

    `argument` is that of `Shards.ask`. Any client can send one, so the query must check it.
    """

    slots: bytes | None = None
    excluded: Sequence[bytes] = ()
    reported: list[bytes] = field(default_factory=list)
    argument: Any = None


class Shards(Protocol):
    """The nodes that a query asks. `is_partial`: a part was left out in some round."""

    is_partial: bool

    @property
    def are_several(self) -> bool:
        """Whether a round may have more than one part."""

    def ask(self, argument: Any = None, keeps: Callable[[Any], bool] | None = None) -> Steps[list[Any]]:
        """Runs a round, and returns its parts.

        A part of the previous round that the query `keeps` may be returned instead of a new one.
        """


class _ShardedQuery(Protocol):
    """A query of which each shard computes a part.

    The methods raise CommandError. Other clients are served between their steps.
    """

    @property
    def timeout_ms(self) -> int:
        """The query's timeout; 0 for none."""

    @property
    def allows_partial(self) -> bool:
        """Whether a part that is missing or late is left out. If not, it is an error."""

    def part(self, client: Client, scope: KeyScope) -> Steps[Any]:
        """Computes this node's part, which msgpack must be able to encode."""


class OneRoundQuery(_ShardedQuery, Protocol):
    def reply(self, client: Client, parts: list[Any], is_partial: bool) -> Steps[bytes]:
        """Builds the reply from the parts of all nodes.

        One node may have several, and a partial answer may have none.
        """


class MultiRoundQuery(_ShardedQuery, Protocol):
    def run(self, client: Client, shards: Shards) -> Steps[bytes]:
        """Builds the reply. The other nodes keep nothing between rounds, so slots may move meanwhile."""


Query = OneRoundQuery | MultiRoundQuery


def deadline_of(query: Query) -> float:
    """Returns the time of `time.monotonic` at which a query that begins now is late."""
    return monotonic() + query.timeout_ms / 1000 if query.timeout_ms else math.inf


class Budget(Protocol):
    def charge(self, size_bytes: int) -> None:
        """Counts memory toward the query's limit. Raises CommandError above it."""


class QueryMemory(Protocol):
    """Gives each query a memory budget: see `node.search.budget`."""

    def budget(self, client: Client | None = None) -> Budget: ...


class SharedDefinitions(Protocol):
    """What each node has a copy of, and queries depend on: the definitions of search indexes."""

    @property
    def may_be_stale(self) -> bool:
        """Whether a change is on its way, so that a query must catch up first."""

    def version_for(self, argv: list[bytes]) -> bytes | None:
        """Returns the version of the definitions that a request uses; None if it uses none."""

    def indexed(self, argv: list[bytes]) -> Steps[None]:
        """Waits until the keys that the request needs are indexed."""

    async def catch_up(self) -> None:
        """Makes the copies equal."""
