"""Picks the changelog's entries that apply to an upgrade.

An entry is an item of a list below a version's heading. It applies to every cluster, unless it or the line
that introduces its list ends with a comment such as `<!-- if: search appendonly -->`. Then one of these
conditions must hold:

    search       the cluster has a search index
    modules      a node has loaded a Python module
    a directive  its value on some node is not empty, 0 or no
    minor        never: the entry asks for no step, and is unlikely to break a program
"""

import re
from collections.abc import Collection, Iterable, Iterator, Set
from typing import NamedTuple

from ctl.core.plan.engines import is_since
from ctl.text import count

FEATURES = SEARCH, MODULES, MINOR = "search", "modules", "minor"
_CONDITIONS = re.compile(r"\s*<!-- if: (.*?) -->")
_LINK = re.compile(r"\[([^]]*)\]\([^)]*\)")
_OF_DOWNGRADES = re.compile(r"downgrad|earlier versions.* cannot|cannot .* earlier versions", re.IGNORECASE)


class Entry(NamedTuple):
    version: str
    text: str  # after the introduction of its list
    conditions: frozenset[str]

    def is_in(self, server: str) -> bool:
        return is_since(server, ("shoal", tuple(map(int, self.version.split(".")))))


def parse(changelog: str) -> Iterator[Entry]:
    for section in changelog.split("\n## ")[1:]:
        version, *lines = filter(None, re.sub(r"\n +", " ", section).splitlines())
        introduction, shared = "", frozenset[str]()
        for line in lines:
            conditions = frozenset(" ".join(_CONDITIONS.findall(line)).split())
            text = _LINK.sub(r"\1", _CONDITIONS.sub("", line))
            if text.startswith("- "):
                yield Entry(version, introduction + text[2:], conditions or shared)
            else:
                is_subject = text.endswith(":") and text != "Other changes:"
                introduction, shared = f"{text} " if is_subject else "", conditions


def between(entries: Iterable[Entry], servers: Collection[str], target: str) -> list[Entry]:
    """The entries that concern a switch from `servers` to `target`, which are names like `shoal 0.15.0`."""
    ours = [server for server in servers if server.startswith("shoal ") and target.startswith("shoal ")]
    return [
        entry
        for entry in entries
        if any(entry.is_in(server) != entry.is_in(target) for server in ours)
        and (entry.is_in(target) or _OF_DOWNGRADES.search(entry.text))
    ]


def notices(entries: Collection[Entry], holding: Set[str]) -> tuple[str, ...]:
    """The sentences for a plan, if these conditions hold."""
    shown = [each for each in entries if not each.conditions or each.conditions & holding]
    sentences = [f"Changelog {each.version}: {each.text}" for each in shown]
    if hidden := len(entries) - len(shown):
        sentences.append(f"CHANGELOG.md also lists {count(hidden, 'change')}, minor or of unused features.")
    return tuple(sentences)
