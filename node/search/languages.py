"""Stemming, by Snowball's algorithms."""

from __future__ import annotations

from collections.abc import Callable
from functools import cache

import Stemmer

from node.base.errors import CommandError

LANGUAGES = frozenset(Stemmer.algorithms())


def language_named(name: bytes) -> str:
    """Raises CommandError."""
    language = name.lower().decode("latin-1")
    if language == "chinese":
        raise CommandError(b"Chinese text is not supported: separate its words with spaces before storing it")
    if language not in LANGUAGES:
        raise CommandError(b"No such language")
    return language


@cache
def stemmer_of(language: str) -> Callable[[bytes], bytes]:
    """Takes a folded word. One that is not UTF-8 is its own stem."""
    stem_word = Stemmer.Stemmer(language, 0).stemWord

    def stem(word: bytes) -> bytes:
        try:
            stemmed: str = stem_word(word.decode())
        except UnicodeDecodeError:
            return word
        return stemmed.encode()

    return stem
