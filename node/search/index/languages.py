"""Stemming, by Snowball's algorithms. Only a node that needs them imports them."""

from collections.abc import Callable
from functools import cache
from importlib.util import find_spec

from node.base.errors import CommandError

_WORD_BYTES_MAX = 128

if find_spec("Stemmer") is None:  # stops the start, not the first index
    raise ImportError("No module named 'Stemmer'")


@cache
def language_numbers() -> dict[str, int]:
    """The languages that we offer, numbered from 1."""
    import Stemmer

    return {name: number for number, name in enumerate(Stemmer.algorithms(), 1)}


def language_named(name: bytes) -> str:
    """Validates and normalizes the name of a language. Raises CommandError."""
    language = name.lower().decode("latin-1")
    if language == "chinese":
        raise CommandError(b"Chinese text is not supported: separate its words with spaces before storing it")
    if language not in language_numbers():
        raise CommandError(b"No such language")
    return language


@cache
def stemmer_of(language: str) -> Callable[[bytes], bytes]:
    """Takes a folded word. One that is very long or not UTF-8 is its own stem."""
    import Stemmer

    stem_word = Stemmer.Stemmer(language, maxCacheSize=0).stemWord  # an index stems each word once

    def stem(word: bytes) -> bytes:
        if len(word) > _WORD_BYTES_MAX:
            return word
        try:
            stemmed: str = stem_word(word.decode())
        except UnicodeDecodeError:
            return word
        return stemmed.encode()

    return stem


class Stems:
    """The indexed words of each stem, except the stem itself. Languages are numbers: see language_numbers."""

    def __init__(self) -> None:
        self.forms: dict[bytes, tuple[bytes, ...]] = {}
        self._names = ["", *language_numbers()]
        self._languages: set[str] = set()

    def add(self, word: bytes, language: int) -> None:
        self._languages.add(self._names[language])
        stem = stemmer_of(self._names[language])(word)
        if stem != word and word not in (forms := self.forms.get(stem, ())):
            self.forms[stem] = (*forms, word)

    def remove(self, word: bytes) -> None:
        for language in self._languages:
            stem = stemmer_of(language)(word)
            if others := tuple(form for form in self.forms.pop(stem, ()) if form != word):
                self.forms[stem] = others
