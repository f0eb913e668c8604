"""Value types that not every server supports, so that an import can warn in advance about what is left out.

A server's commands show whether it supports a type. A hash with expiring fields counts as such a type too.
"""

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass

from ctl.text import count, name_of

ARRAY = "type array"
EXPIRING_FIELDS = "type hash with fields that expire"
TYPES = {
    "array": b"arget",
    "vectorset": b"vcard",
    "ReJSON-RL": b"json.get",
    "TSDB-TYPE": b"ts.get",
    "MBbloom--": b"bf.exists",
    "MBbloomCF": b"cf.exists",
    "CMSk-TYPE": b"cms.query",
    "TopK-TYPE": b"topk.query",
    "TDIS-TYPE": b"tdigest.info",
    "trietype0": b"ft.sugget",
}
"""Maps a reply of TYPE to a command that exists on servers that support the type."""


@dataclass(frozen=True, slots=True)
class TypeCount:
    """The `number` of values of one kind, and the first `key`, if one was seen. There may be `more`.

    A `number` of 0 means only that the source supports the type.
    """

    number: int
    key: bytes | None = None
    more: bool = False

    def __add__(self, other: TypeCount) -> TypeCount:
        key = other.key if self.key is None else self.key
        return TypeCount(self.number + other.number, key, self.more or other.more)


def command_for(kind: str) -> bytes:
    """A command that shows support for `kind`, which is named as in `ctl.core.execute.keys.rdb`."""
    return b"hpexpireat" if kind == EXPIRING_FIELDS else TYPES.get(kind.rpartition(" ")[2], b"")


def left_out(found: Mapping[str, TypeCount], known: Collection[bytes]) -> Iterator[str]:
    """A sentence for each kind that a cluster with the commands `known` cannot store."""
    for kind, rare in sorted(found.items()):
        if rare.number and command_for(kind) not in known:
            least = "at least " if rare.more else ""
            such_as = "" if rare.key is None else f", such as {name_of(rare.key)!r}"
            number = f"{least}{count(rare.number, 'value')} of {kind}{such_as}"
            yield f"Left out: {number}. The cluster has no such type."
