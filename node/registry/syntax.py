"""A one-line notation for a command's syntax, parsed into the arguments that COMMAND DOCS reports.

    SET key:k value [condition=<NX | XX>] [GET] [expiration=<EX seconds:i | PX milliseconds:i | KEEPTTL>]

A lower-case word is a value: its name, then optionally a colon and its type letter (`_KINDS`; the default is
string), then optionally a slash and its display text. `:k2` is a key found by the command's key specification
2; keys without a number are numbered in order. An upper-case or quoted word is a token, which either stands
alone or precedes a value. `name=<a | b>` is a choice, `name=(a b)` a block, and `name=TOKEN` a token with a
different name. Brackets mean optional, `...` means repeatable, and `,...` means repeatable with its token.

Source: https://redis.io/docs/latest/develop/reference/command-arguments/
"""

import re
from collections.abc import Iterator
from typing import NamedTuple

_KINDS = {
    "": "string",
    "i": "integer",
    "d": "double",
    "t": "unix-time",
    "p": "pattern",
    "k": "key",
}
_WORDS = re.compile(r"(?:'[^']*'|[^\s\[\]()<>|',.])+|,?\.\.\.|[\[\]()<>|]")
_VALUE = re.compile(r"(?P<name>[^:/]+)(?::(?P<kind>[a-z])(?P<spec>\d*))?(?:/(?P<shown>.+))?")
_CLOSING = {"<": ">", "(": ")", "[": "]"}


class Argument(NamedTuple):
    """An argument in a command's syntax.

    `kind` is the type as COMMAND DOCS names it; `parts` are the members of a block or the branches of a
    choice (oneof). `key_spec` is an index into the command's key specifications, -1 if this is not a key.
    """

    name: str
    kind: str
    token: str | None = None
    shown: str = ""
    key_spec: int = -1
    optional: bool = False
    multiple: bool = False
    repeats_token: bool = False
    parts: tuple[Argument, ...] = ()

    def least_words(self) -> int:
        """The minimum number of request arguments that it takes."""
        if self.optional:
            return 0
        words = [part.least_words() for part in self.parts]
        own = min(words) if self.kind == "oneof" else sum(words)
        return own + (self.kind not in ("oneof", "block", "pure-token")) + (self.token is not None)

    def is_variable(self) -> bool:
        """Whether the number of request arguments that it takes can vary."""
        sizes = {part.least_words() for part in self.parts} if self.kind == "oneof" else set()
        within = any(part.is_variable() for part in self.parts)
        return self.optional or self.multiple or len(sizes) > 1 or within


def parse(text: str) -> tuple[Argument, ...]:
    """Parses a command's syntax. Raises ValueError if `text` is not valid in the notation."""
    reader = _Reader(_WORDS.findall(text))
    return tuple(reader.items(""))


def _is_token(word: str) -> bool:
    return word[0] == "'" or ("=" not in word and word not in _CLOSING and word == word.upper())


class _Reader:
    def __init__(self, words: list[str]) -> None:
        self._words = words
        self._at = 0
        self._keys = 0

    def _peek(self) -> str:
        return self._words[self._at] if self._at < len(self._words) else ""

    def _next(self) -> str:
        word = self._peek()
        self._at += 1
        return word

    def items(self, end: str) -> Iterator[Argument]:
        """The items up to the closing `end`, which is consumed too."""
        while (word := self._peek()) != end:
            if not word:
                raise ValueError(f"{end} is missing")
            if word == "|":
                self._at += 1
            yield self._item()
        self._at += 1

    def _item(self) -> Argument:
        if self._peek() == "[":
            self._at += 1
            (inner,) = self.items("]")
            return inner._replace(optional=True)
        word, token = self._next(), None
        if _is_token(word):
            after = self._peek()
            if not after or after in "[]()<>|" or after.endswith("...") or _is_token(after):
                return self._repeated(_pure(word.strip("'").lower(), word))
            word, token = self._next(), word.strip("'")
        name, equals, rest = word.partition("=")
        if not equals:
            return self._repeated(self._value(word, token))
        if rest:
            return self._repeated(_pure(name, rest))
        opening = self._next()
        parts = tuple(self.items(_CLOSING[opening]))
        return self._repeated(Argument(name, "oneof" if opening == "<" else "block", token, parts=parts))

    def _value(self, word: str, token: str | None) -> Argument:
        found = _VALUE.fullmatch(word)
        if found is None:
            raise ValueError(f"{word!r} is not an argument")
        kind = _KINDS[found["kind"] or ""]
        key_spec = -1
        if kind == "key":
            key_spec = int(found["spec"] or self._keys)
            self._keys = key_spec + 1
        return Argument(found["name"], kind, token, (found["shown"] or "").replace("_", " "), key_spec)

    def _repeated(self, argument: Argument) -> Argument:
        if not self._peek().endswith("..."):
            return argument
        return argument._replace(multiple=True, repeats_token=self._next() == ",...")


def _pure(name: str, token: str) -> Argument:
    return Argument(name, "pure-token", token.strip("'"))
