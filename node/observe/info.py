"""INFO: named sections, filled in by the services that own the data.

A service contributes to a section with `add`; contributions to one section appear one after another. Sections
appear in Redis's order, followed by any others.

Clients and scrapers poll INFO constantly, so compiled code builds the text (`node.observe.info_text`). A
field that is always present is declared once, with its name and the source of its value. That takes one line
in the service that owns it:

    "total_forks": Of(self, "total"),  # an attribute
    "pubsub_channels": Size(self._channels),  # a length
    "hz": Item(config.values, directives.HZ),  # a directive
    "mem_allocator": "python",  # a constant
    "aof_last_bgrewrite_status": If(Of(rewrites, "last_ok"), "ok", "err"),  # one of two values
    "master_failover_state": Derived(attrgetter("value"), Of(failover, "state")),  # computed after a change
    "watching_clients": watches.count_watching,  # a function's result, at several times the cost

Source: https://redis.io/commands/info/
"""

import operator
import re
from collections.abc import Callable, Iterable, Mapping, Sequence

from node.observe import info_text as compiled
from node.observe.info_sources import Derived as Derived
from node.observe.info_sources import If as If
from node.observe.info_sources import Item as Item
from node.observe.info_sources import Of as Of
from node.observe.info_sources import Size as Size
from node.resp.encode import Encoder

Sources = Mapping[str, object]
"""A section's fixed fields and the sources of their values. A field whose value is None is left out."""
Fields = Iterable[tuple[str, object]]
"""Names with values: an int, a bool (1 or 0), a float (printed with two decimals), or text."""
Provider = Callable[[], Fields]
"""Produces fields that are not always present. It must not change a list that it has returned."""

SHARE = "shoal-"
"""How the names of the sections of `node.observe.proxy_figures` begin."""
GATHERED = b"SHOAL-GATHERED"
"""In a transaction of a proxy port, precedes the text for INFO to return: see `node.proxy.commands.info`."""

_ORDER = (
    "server",
    "tls",
    "clients",
    "memory",
    "persistence",
    "threads",
    "stats",
    "replication",
    "cpu",
    "hotkeys",
    "modules",
    "commandstats",
    "errorstats",
    "latencystats",
    "cluster",
    "cluster_info",
    "scriptingengines",
    "keyspace",
    "keysizes",
)
_TITLES = {
    "cpu": "CPU",
    "tls": "TLS",
    "cluster_info": "Cluster Info",
    "scriptingengines": "Scripting Engines",
}
_ONLY_WHEN_ASKED = frozenset(("commandstats", "latencystats", "tls", "cluster_info", "scriptingengines"))
_ONLY_WHEN_NAMED = frozenset(("keysizes", "search"))
"""Left out even of `everything`, because they can be slow."""
_EVERYTHING = frozenset((b"all", b"everything"))

_CHOICES_MAX = 64
_Section = tuple[bytes, list[compiled.Group]]
"""The title, and the fields."""


class Info:
    """The sections of one node."""

    def __init__(self) -> None:
        self._groups: dict[str, list[compiled.Group]] = {}
        self._only: frozenset[str] | None = None
        self.choices: dict[tuple[bytes, ...], list[_Section]] = {}  # cache: recent arguments → sections

    def add(
        self, section: str, fields: Sources | Provider, first: Callable[[], object] | None = None
    ) -> None:
        """Adds fields to a section (lower-case name). `first` is called each time before they are read."""
        groups = self._groups.setdefault(section, [])
        if callable(fields):
            groups.append(compiled.Listing(fields))
        elif first is None and groups and isinstance(groups[-1], compiled.Lines):
            groups[-1].extend(fields)
        else:
            groups.append(compiled.Lines(fields, first))
        self.choices.clear()

    def restrict_to(self, *sections: str) -> None:
        """Shows only these sections; the others do not apply to this kind of process."""
        self._only = frozenset(sections)
        self.choices.clear()

    def fields(self, section: str) -> Fields:
        """The fields of one section; empty for an unknown section."""
        for group in self._groups.get(section, ()):
            yield from group()

    def reply(self, wanted: Sequence[bytes], encoder: Encoder) -> bytes:
        """The reply for the named sections, or of `default`, `all` or `everything`; no name means `default`.

        Unknown names are ignored.
        """
        asked = tuple(wanted)
        return compiled.reply(self.choices.get(asked) or self.choose(asked), encoder)

    def choose(self, asked: tuple[bytes, ...]) -> list[_Section]:
        """The sections that these arguments select."""
        chosen = [(title_of(each), self._groups[each]) for each in self.names(asked)]
        if len(self.choices) >= _CHOICES_MAX:
            self.choices.clear()
        self.choices[asked] = chosen
        return chosen

    def names(self, asked: Sequence[bytes]) -> list[str]:
        """The names of the sections that these arguments select."""
        wanted = {name.lower() for name in asked} or {b"default"}
        others = [section for section in self._groups if section not in _ORDER]
        known = [section for section in (*_ORDER, *others) if section in self._groups]
        if self._only is not None:
            known = [section for section in known if section in self._only]
        return [each for each in known if _is_wanted(each, wanted)]


def only_if(provider: Provider, *conditions: object) -> Provider:
    """Spares the call of a provider that has no fields unless one of these sources is true."""
    guarded: Provider = If(conditions[-1], provider, ())
    for condition in conditions[:-1]:
        guarded = If(condition, provider, guarded)
    return guarded


def total(one: object, other: object) -> Derived:
    """The sum of two sources."""
    return Derived(operator.add, one, other)


def without_eviction(text: bytes) -> bytes:
    """INFO for a connection to a protected database. Job queues such as BullMQ check the policy."""
    return re.sub(rb"(?<=\nmaxmemory_policy:)\S+", b"noeviction", text)


def title_of(section: str) -> bytes:
    return f"# {_TITLES.get(section, section.capitalize())}\r\n".encode()


def _is_wanted(section: str, wanted: set[bytes]) -> bool:
    if section.encode() in wanted:
        return True
    if section in _ONLY_WHEN_NAMED or section.startswith(SHARE):
        return False
    if wanted & _EVERYTHING:
        return True
    return b"default" in wanted and section not in _ONLY_WHEN_ASKED
