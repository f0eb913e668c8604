"""The voter set: which nodes form the majorities of a cluster.

Under Redis's rule the primaries with slots vote, so one or two shards cannot fail over. A cluster may name
its voters instead: primaries, replicas, or *witnesses*, which are primaries without slots. Failovers do not
change a named set. Only `gossip.voting.voter_change` does, in these *stages*:

    version 4: a b c  ──▶  version 4, joint: a b c and a b d  ──▶  version 5: a b d

In the joint stage every decision needs a majority of both sets. So the majorities of neighbouring stages
share a node. Either set may be Redis's rule.

Source: joint consensus, https://raft.github.io/raft.pdf, section 6.
"""

import re
from typing import NamedTuple

VOTERS_MAX = 7
PRIMARIES: frozenset[str] = frozenset()
"""Stands for Redis's rule."""
TAG_MAX = 0xFFFF

_ID = "[0-9a-f]{40}"
_IDS = f"primaries|{_ID}(?:,{_ID}){{0,{VOTERS_MAX - 1}}}"
_voter_set = re.compile(f"({_ID}|):([0-9]{{1,18}}):({_IDS})(?::({_IDS}))?").fullmatch


class VoterSet(NamedTuple):
    """One stage. `next` is None unless it is joint.

    `origin` is a random id, chosen whenever named voters replace Redis's rule. Shards' records start over
    then, so a node with named voters of another origin is refused, like one of another cluster.
    """

    origin: str = ""
    version: int = 0
    current: frozenset[str] = PRIMARIES
    next: frozenset[str] | None = None

    @property
    def named(self) -> frozenset[str]:
        """The ids in either set; empty if Redis's rule alone applies."""
        return self.current | self.next if self.next else self.current

    @property
    def sets(self) -> tuple[frozenset[str], ...]:
        """The sets of which a decision needs a majority each."""
        return (self.current,) if self.next is None else (self.current, self.next)

    @property
    def tag(self) -> int:
        """Names the stage in a header; 1 only if voters were never named, and never 0."""
        stage = 4 * self.version + 2 * (self.next is not None) + bool(self.named)
        return stage % (TAG_MAX - 1) + 2 if stage else 1

    @property
    def needs_view(self) -> bool:
        """Whether the primaries vote again after named voters did: see `gossip.voting.voter_sync`."""
        return bool(self.version and not self.current)

    def follows(self, other: VoterSet) -> bool:
        """Whether this is a joint stage that may come right after `other`."""
        is_joint = self.next is not None and other.next is None
        return is_joint and (self.version, self.current) == (other.version, other.current)

    def supersedes(self, other: VoterSet) -> bool:
        """Whether a node with `other` must adopt this set. The text decides between two forced ones."""
        if self.origin != other.origin and (self.named or other.named):
            return not other.named
        return self._order() > other._order()

    def _order(self) -> tuple[int, int, str]:
        return self.version, len(self.sets), str(self)

    def __str__(self) -> str:
        """The form in nodes.conf and on the bus: `origin:version:id,id[:id,id]`."""
        return ":".join([self.origin, str(self.version), *map(format_voters, self.sets)])

    @classmethod
    def parse(cls, text: str) -> VoterSet:
        """The reverse of `str`. Raises ValueError."""
        found = _voter_set(text)
        if found is None or found[3] == found[4] == "primaries":
            raise ValueError(f"{text[:100]!r} is not a voter set")
        return cls(found[1], int(found[2]), _parse_ids(found[3]), _parse_ids(found[4]) if found[4] else None)


NEVER_NAMED = VoterSet()


class Proposal(NamedTuple):
    """A joint stage, as proposed with a ballot of Paxos."""

    ballot: int
    joint: VoterSet


def format_voters(ids: frozenset[str]) -> str:
    """The ids with commas between them, or `primaries`."""
    return ",".join(sorted(ids)) or "primaries"


def _parse_ids(text: str) -> frozenset[str]:
    return PRIMARIES if text == "primaries" else frozenset(text.split(","))
