"""Words that sound alike: those with the same primary code of Lawrence Philips's Double Metaphone."""

import re
import unicodedata

from metaphone import doublemetaphone

MATCHERS = (b"dm:en", b"dm:fr", b"dm:pt", b"dm:es")  # one algorithm serves all four

_LETTERS = re.compile(r"[a-z]{3,64}")
_ACCENTS = re.compile("[\u0300-\u036f]")


def sound_of(word: bytes) -> bytes:
    """Returns the code of a folded word. It is empty unless the word is of 3 to 64 Latin letters."""
    text = word[:256].decode(errors="replace").casefold().replace("ç", "s")
    text = _ACCENTS.sub("", unicodedata.normalize("NFKD", text))
    code: str = doublemetaphone(text)[0] if _LETTERS.fullmatch(text) else ""
    return code.encode()


class PhoneticIndex:
    """The words of PHONETIC fields, by their codes."""

    def __init__(self) -> None:
        self.words: dict[bytes, set[bytes]] = {}

    def add(self, word: bytes) -> None:
        if code := sound_of(word):
            self.words.setdefault(code, set()).add(word)

    def remove(self, word: bytes) -> None:
        if self.words and (words := self.words.get(code := sound_of(word))):
            words.discard(word)
            if not words:
                del self.words[code]
