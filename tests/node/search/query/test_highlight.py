import pytest

from node.base.errors import CommandError
from node.search.arguments import Arguments
from node.search.index.schema import Field, FieldType, Schema
from node.search.query.highlight import Highlighter

SCHEMA = Schema(b"i", b"1", (Field(b"body", b"b", FieldType.TEXT), Field(b"tag", b"tag", FieldType.TAG)))
LONG = "red one two three four five six red\n pot seven eight nine ten eleven pot twelve"


def applied(options: str, text: str, name: bytes = b"body") -> str:
    highlighter, args = Highlighter(), Arguments(options.encode().split(), 0)
    while args:
        highlighter.take(args.keyword(), args)
    return highlighter.apply(SCHEMA, {b"red", b"pot"}, [name, text.encode()])[1].decode()


def test_highlights_text_fields_or_those_named() -> None:
    assert applied("HIGHLIGHT", "A Red, red-hot spot") == "A <b>Red</b>, <b>red</b>-hot spot"
    assert applied("HIGHLIGHT FIELDS 1 b TAGS [ ]", "pot") == "[pot]"
    assert applied("HIGHLIGHT FIELDS 1 other", "pot") == "pot"
    assert applied("HIGHLIGHT", "pot", b"tag") == "pot"


@pytest.mark.parametrize(
    ("options", "text", "expected"),
    [
        ("SUMMARIZE LEN 4", "Light shoes for a red who runs in water", "for a red who runs in... "),
        ("SUMMARIZE LEN 3 SEPARATOR /", LONG, "red one two/six red pot seven/pot twelve/"),
        ("SUMMARIZE FRAGS 1 LEN 3 HIGHLIGHT TAGS [ ]", LONG, "six [red] [pot] seven... "),
        ("SUMMARIZE LEN 2 SEPARATOR /", "red x pot", "red x pot/"),
        ("SUMMARIZE FRAGS 1 LEN 2", "no match at all", "no match"),
        ("SUMMARIZE", "", ""),
    ],
)
def test_summaries(options: str, text: str, expected: str) -> None:
    assert applied(options, text) == expected


@pytest.mark.parametrize(
    "options", ["HIGHLIGHT TAGS [", "SUMMARIZE LEN 0", "SUMMARIZE SEPARATOR " + "x" * 257]
)
def test_bad_arguments(options: str) -> None:
    with pytest.raises(CommandError, match="Bad arguments"):
        applied(options, "")
