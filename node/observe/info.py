"""INFO: sections by name, each told by those who know.

A service contributes to a section with `add`; what several add to one section follows each other. Sections
appear in Redis's order, others behind them.

Clients and scrapers ask all the time, so the text is compiled (`node.compiled.info`), and a field that is
always there is declared once: its name, and where its value comes from. That is a line in the service that
knows it:

    "total_forks": Of(self, "total"),  # an attribute
    "pubsub_channels": Size(self._channels),  # how many there are
    "hz": config.source(directives.HZ),  # a directive
    "mem_allocator": "python",  # what never changes
    "loading": lambda: self.active,  # or whatever a function returns, for ten times the price

Source: https://redis.io/commands/info/
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence

from node.compiled import info as compiled
from node.compiled.info import Item as Item
from node.compiled.info import Of as Of
from node.compiled.info import Size as Size

Sources = Mapping[str, object]
"""Fields that a section always has, and where their values come from. One whose value is None is left out."""
Fields = Iterable[tuple[str, object]]
"""Names with values: an int, a bool (1 or 0), a float (told with two decimals), or text."""
Provider = Callable[[], Fields]
"""Makes fields that come and go."""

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
_ONLY_WHEN_NAMED = frozenset(("keysizes",))
"""Not even with everything: they take time."""
_EVERYTHING = frozenset((b"all", b"everything"))

_CHOICES_MAX = 64
_Section = tuple[bytes, list[Provider]]
"""Its title, and who provide its fields."""


class Info:
    """The sections of one node."""

    def __init__(self) -> None:
        self._providers: dict[str, list[Provider]] = {}
        self._told: frozenset[str] | None = None
        self.choices: dict[tuple[bytes, ...], list[_Section]] = {}  # what was asked for lately

    def add(
        self, section: str, fields: Sources | Provider, first: Callable[[], object] | None = None
    ) -> None:
        """Whenever the section (named in lower case) is shown, `first` is called, and the fields are told."""
        provider = fields if callable(fields) else compiled.Lines(fields, first)
        self._providers.setdefault(section, []).append(provider)
        self.choices.clear()

    def tell_only(self, *sections: str) -> None:
        """The others do not concern this kind of process."""
        self._told = frozenset(sections)
        self.choices.clear()

    def fields(self, section: str) -> Fields:
        """The fields of one section, none for one that is not known."""
        for provider in self._providers.get(section, ()):
            yield from provider()

    def text(self, wanted: Sequence[bytes]) -> bytes:
        """The sections of those names, and of `default`, `all` or `everything`; none means `default`.

        A name that is not known adds nothing.
        """
        asked = tuple(wanted)
        return compiled.text(self.choices.get(asked) or self.choose(asked))

    def choose(self, asked: tuple[bytes, ...]) -> list[_Section]:
        """The sections of a request whose words are these, for `text` and for the data plane."""
        chosen = self._chosen({name.lower() for name in asked} or {b"default"})
        if len(self.choices) >= _CHOICES_MAX:
            self.choices.clear()
        self.choices[asked] = chosen
        return chosen

    def _chosen(self, wanted: set[bytes]) -> list[_Section]:
        others = [section for section in self._providers if section not in _ORDER]
        known = [section for section in (*_ORDER, *others) if section in self._providers]
        if self._told is not None:
            known = [section for section in known if section in self._told]
        return [(_title(each), self._providers[each]) for each in known if _is_wanted(each, wanted)]


def _title(section: str) -> bytes:
    return f"# {_TITLES.get(section, section.capitalize())}\r\n".encode()


def _is_wanted(section: str, wanted: set[bytes]) -> bool:
    if section.encode() in wanted:
        return True
    if section in _ONLY_WHEN_NAMED:
        return False
    if wanted & _EVERYTHING:
        return True
    return b"default" in wanted and section not in _ONLY_WHEN_ASKED
