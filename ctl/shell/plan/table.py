"""What COMMAND says about each command: its flags, its first key and its tips.

A user may be denied COMMAND, so the table may be empty. Redirections then lead to the right node.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

Argv = Sequence[bytes]
_CONTAINERS = "acl client cluster command config function latency memory module pubsub script slowlog"
_QUERIES = ("clusterscan", "ft.", "ts.mget", "ts.mrange", "ts.mrevrange", "ts.query")
"""These may declare a key for the sake of cluster clients, but read many."""


def fields_of(pairs: Sequence[Any]) -> dict[bytes, Any]:
    """Converts a map from its RESP2 form."""
    return dict(zip(pairs[::2], pairs[1::2], strict=False))


@dataclass(frozen=True, slots=True)
class Spec:
    """A command or subcommand, named as in `config|set`. `key_at` is 0 unless a key has a fixed position."""

    name: str
    is_known: bool = False
    flags: frozenset[bytes] = frozenset()
    key_at: int = 0
    has_one_key: bool = False
    tips: Mapping[str, str] = field(default_factory=dict)
    key_specs: Sequence[Any] = ()

    @property
    def title(self) -> str:
        return self.name.replace("|", " ").upper()

    def first_key(self, argv: Argv) -> bytes | None:
        at = self.key_at or (_search(fields_of(self.key_specs[0]), argv) if self.key_specs else 0)
        return argv[at] if 0 < at < len(argv) else None


def _search(key_spec: Mapping[bytes, Any], argv: Argv) -> int:
    """The position of the first key after a keyword (XREAD) or a count (EVAL); 0 if there is none."""
    begin, find = (fields_of(fields_of(key_spec[step])[b"spec"]) for step in (b"begin_search", b"find_keys"))
    at: int = begin.get(b"index", 0)
    if keyword := begin.get(b"keyword"):
        at = next((after for after, arg in enumerate(argv, 1) if arg.upper() == keyword), 0)
    if at and b"keynumidx" in find:
        count_at = at + find[b"keynumidx"]
        return at + find[b"firstkey"] if count_at < len(argv) and argv[count_at] != b"0" else 0
    return at


class CommandTable:
    def __init__(self, reply: Iterable[Any] = ()) -> None:
        self.specs: dict[str, Spec] = {}
        self._add(reply)
        self._containers = {name.partition("|")[0] for name in self.specs if "|" in name}
        self._containers.update(_CONTAINERS.split())

    def find(self, argv: Argv) -> Spec:
        name = argv[0].lower().decode(errors="replace")
        if name in self._containers and len(argv) > 1:
            name += "|" + argv[1].lower().decode(errors="replace")
        return self.specs.get(name) or Spec(name)

    def _add(self, entries: Iterable[Any]) -> None:
        for raw_name, _arity, flags, first, last, *rest in entries:
            tips, key_specs, subcommands = rest[2:5] or ((), (), ())  # new in Redis 7
            name = raw_name.lower().decode(errors="replace")
            self.specs[name] = Spec(
                name,
                is_known=True,
                flags=frozenset(flags),
                key_at=first,
                has_one_key=0 < first == last
                and b"movablekeys" not in flags
                and not name.startswith(_QUERIES),
                tips=dict(tip.decode(errors="replace").partition(":")[::2] for tip in tips),
                key_specs=key_specs,
            )
            self._add(subcommands)
