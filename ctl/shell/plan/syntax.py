"""The syntax of commands, from COMMAND DOCS, and what may follow the words typed so far.

A syntax is a sequence of terms. Each typed word turns it into the sequences that may remain; there are
several if the word is ambiguous. Servers accept adjacent options in any order, so a skipped one remains.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any

from ctl.shell.plan.table import fields_of

READINGS_MAX = 16
REPEATED_LENGTH_MAX = 60
"""A longer term is not spelled out a second time."""


@dataclass(frozen=True, eq=False)
class Term:
    """A keyword or placeholder (`word`), or else a sequence of `parts` or a choice among them."""

    word: str = ""
    is_keyword: bool = False
    parts: tuple[Term, ...] = ()
    is_choice: bool = False
    is_optional: bool = False
    repeats: bool = False

    @cached_property
    def is_option(self) -> bool:
        return self.is_optional and all(first.is_keyword for first, _ in _starts(self, ()))

    def __str__(self) -> str:
        text = self.word or ("|" if self.is_choice else " ").join(map(str, self.parts))
        if self.repeats:
            return f"[{text} ...]" if len(text) <= REPEATED_LENGTH_MAX else "[...]"
        return f"[{text}]" if self.is_optional else text


Terms = tuple[Term, ...]


@dataclass(frozen=True, slots=True)
class CommandDoc:
    name: str
    terms: Terms = ()
    summary: str = ""
    group: str = ""
    since: str = ""
    complexity: str = ""

    @property
    def usage(self) -> str:
        return " ".join([self.name, *map(str, self.terms)])


LOCAL_COMMANDS = (
    CommandDoc("HELP", (Term("command|@group", is_optional=True),), "Describes commands.", "shell"),
    CommandDoc("NODE", (Term("node", is_optional=True),), "Talks to one node, or to all again.", "shell"),
    CommandDoc("CLEAR", (), "Clears the screen.", "shell"),
    CommandDoc("EXIT", (), "Leaves the shell, as do QUIT and Ctrl-D.", "shell"),
)


class Manual:
    """The documentation of all commands, by names such as `CONFIG SET`."""

    def __init__(self, reply: Sequence[Any] = (), names: Sequence[str] = ()) -> None:
        """`reply` is that of COMMAND DOCS; `names` are completed even if it lacks them."""
        self.has_syntax = bool(reply)
        docs = [*map(CommandDoc, names), *_docs(reply), *LOCAL_COMMANDS]
        self.docs = {doc.name: doc for doc in sorted(docs, key=lambda doc: doc.name)}

    def below(self, name: str) -> list[CommandDoc]:
        """The subcommands of `name`; the commands if it is empty."""
        return [doc for doc in self.docs.values() if doc.name.rpartition(" ")[0] == name]

    def hint(self, words: Sequence[str]) -> str:
        """The syntax that remains after `words`."""
        if len(words) == 1 and words[0] and (subcommands := self.below(words[0].upper())):
            return "|".join(doc.name.split()[-1] for doc in subcommands)
        return " ".join(map(str, next(iter(self._readings(words)), ())))

    def completions(self, words: Sequence[str]) -> dict[str, str]:
        """The names and keywords that may follow `words`, each with its summary."""
        name = " ".join(words).upper()
        if name.partition(" ")[0] == "HELP":
            groups = sorted(f"@{doc.group}" for doc in self.docs.values() if doc.group and name == "HELP")
            return self._names_below(name.partition(" ")[2]) | dict.fromkeys(groups, "")
        following = (first for terms in self._readings(words) for first, _ in _next(terms))
        return self._names_below(name) or {term.word: "" for term in following if term.is_keyword}

    def _names_below(self, name: str) -> dict[str, str]:
        return {doc.name.split()[-1]: doc.summary for doc in self.below(name)}

    def _readings(self, words: Sequence[str]) -> list[Terms]:
        doc = self.docs.get(" ".join(words[:2]).upper()) or self.docs.get("".join(words[:1]).upper())
        if doc is None:
            return []
        readings = [doc.terms]
        for word in words[len(doc.name.split()) :]:
            steps = [step for terms in readings for step in _next(terms)]
            as_keyword = [rest for first, rest in steps if first.is_keyword and first.word == word.upper()]
            as_value = [rest for first, rest in steps if not first.is_keyword]
            readings = list(dict.fromkeys(as_keyword or as_value))[:READINGS_MAX]
        return readings


def _next(terms: Terms) -> Iterator[tuple[Term, Terms]]:
    """Each word that may come first, with what remains after it."""
    for at, term in enumerate(terms):
        skipped = tuple(each for each in terms[:at] if each.is_option and term.is_option)
        yield from _starts(term, skipped + terms[at if term.repeats else at + 1 :])
        if not term.is_optional:
            return


def _starts(term: Term, rest: Terms) -> Iterator[tuple[Term, Terms]]:
    if not term.parts:
        yield term, rest
    for sequence in [(part,) for part in term.parts] if term.is_choice else [term.parts]:
        for first, remaining in _next(sequence):
            yield first, remaining + rest


def _docs(reply: Sequence[Any]) -> Iterator[CommandDoc]:
    for name, entry in fields_of(reply).items():
        doc = fields_of(entry)
        facts = (_text(doc.get(fact, b"")) for fact in (b"summary", b"group", b"since", b"complexity"))
        terms = tuple(map(_term, doc.get(b"arguments", ())))
        yield CommandDoc(_text(name).replace("|", " ").upper(), terms, *facts)
        yield from _docs(doc.get(b"subcommands", ()))


def _term(entry: Sequence[Any]) -> Term:
    argument = fields_of(entry)
    flags, kind = argument.get(b"flags", ()), argument[b"type"]
    keyword = Term(_text(argument.get(b"token", b"")).upper() or '""', is_keyword=True)
    if kind == b"pure-token":
        term = keyword
    elif b"arguments" in argument:
        term = Term(parts=tuple(map(_term, argument[b"arguments"])), is_choice=kind == b"oneof")
    else:
        term = Term(_text(argument.get(b"display_text", argument[b"name"])))
    parts: Terms = (keyword, term) if b"token" in argument and term is not keyword else (term,)
    if b"multiple" in flags:
        parts += (
            Term(parts=parts if b"multiple_token" in flags else (term,), is_optional=True, repeats=True),
        )
    return replace(term if len(parts) == 1 else Term(parts=parts), is_optional=b"optional" in flags)


def _text(text: bytes) -> str:
    return text.decode(errors="replace")
