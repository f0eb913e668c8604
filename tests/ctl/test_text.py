"""Text of others on a terminal, in a shell and in JSON."""

import json
import subprocess
import sys
import unicodedata

import pytest

from ctl.text import json_text, listed, name_of, one_line, quoted, shown, slots_named, without_urls
from gossip.slots import SlotSet
from programs import program

REORDERING = {"LRE", "RLE", "LRO", "RLO", "PDF", "LRI", "RLI", "FSI", "PDI"}


@pytest.fixture(scope="module")
def obeyed() -> list[str]:
    """All characters that a terminal obeys."""
    return [
        char
        for char in map(chr, range(sys.maxunicode + 1))
        if unicodedata.category(char) in ("Cc", "Cs", "Zl", "Zp")
        or unicodedata.bidirectional(char) in REORDERING
    ]


def test_terminal_control_sequences_are_escaped(obeyed: list[str]) -> None:
    for char in obeyed:
        assert char in "\n\t" or char not in shown(f"a{char}b"), ascii(char)
        assert char not in one_line(f"a{char}b"), ascii(char)


def test_ordinary_text_is_left_alone() -> None:
    text = "naïve ключ 鍵 مفتاح 👩\u200d🚀 {tag}:1\n\tnext"
    assert shown(text) == text


def test_names() -> None:
    assert name_of(b"a\x1b[31m\n") == r"a\x1b[31m\n"
    assert name_of(b"\xff\x9b") == r"\xff\x9b"
    assert name_of("a\u202eb".encode()) == r"a\u202eb"


@pytest.mark.parametrize(
    "word", ["bob", "two words", "$(id)", "it's", "a;b", "-n", "\x1b[2J", "a\nb'c\\d", "\u202ex", "\x9bK"]
)
def test_a_quoted_argument_survives_the_shell(word: str) -> None:
    assert one_line(quoted(word)) == quoted(word)
    given = subprocess.run(
        [program("bash"), "-c", f"printf %s {quoted(word)}"],
        capture_output=True,
        check=True,
        env={"LC_ALL": "C.UTF-8"},
    )
    assert given.stdout.decode() == word


def test_verbs_agree_with_the_number_of_names() -> None:
    assert listed(["a"], "has") == "a has"
    assert listed(["a", "b"], "does") == "a, b do"
    assert listed("abcdefgh", "lacks", limit=3) == "a, b, c and 5 more lack"
    assert listed("ab") == "a, b"


def test_json_escaping_preserves_the_value(obeyed: list[str]) -> None:
    document = {"key": "".join(obeyed[:200]), "🚀": ["\u202e", "\U000e0041"]}
    written = json_text(document, indent=2)
    assert json.loads(written) == document
    assert shown(written) == written


@pytest.mark.parametrize(
    ("slots", "verb", "text"),
    [([5], "is", "slot 5 is"), ([5, 6, 9], "has", "slots 5-6 9 have"), ([5, 6], "", "slots 5-6")],
)
def test_slots_agree_with_their_verb(slots: list[int], verb: str, text: str) -> None:
    assert slots_named(SlotSet(slots), verb) == text


@pytest.mark.parametrize(
    ("message", "hidden"),
    [
        ("extra argument (redis://:a b@db:1)", "extra argument (<URL>)"),
        ("no cluster in valkeys:/:secret@db", "no cluster in <URL>"),
        ("cannot reach https://ops:secret@store/x", "cannot reach https://store/x"),
        ("cannot reach https://store:9000/x as ops@here", "cannot reach https://store:9000/x as ops@here"),
    ],
)
def test_logins_in_urls_are_hidden(message: str, hidden: str) -> None:
    assert without_urls(message) == hidden
