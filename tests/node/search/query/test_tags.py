"""Tags in quotes, with stars and with parameters."""

from typing import Any

import pytest

TAGS = ["Ada@example.org", "ada@b.com", "adam", "new york", "new-york", "a*{|}?[b", "x\\y", "c:\\tmp\\1"]
PARAMS = ["PARAMS", 8, "a", "New", "b", "york", "y", "yo", "star", "*"]
FOUND = {
    '*"@example.org"': [0],
    '"ada@"*': [0, 1],
    "*'@B.'*": [1],
    ' "ada@b"* | *".org" ': [0, 1],
    '"new "*': [3],
    '"a*"*': [5],
    '*"{|}?["*': [5],
    r'"x\\"*': [6],
    r'"c:\tmp\1"': [7],
    r"'c\:\\tmp\1'": [7],
    r'"c:\t"* | *"\y"': [6, 7],
    r'"new\ york" | "new\-york"': [3, 4],
    r"w'x\\?'": [6],
    r"w'*\?[?'": [5],
    r"*\@example\.org": [0],
    '"ada*"': [],
    '"new" "york"': [3],
    "$a $b": [3],
    "$a york | adam": [2, 3],
    "new $b": [3],
    "$a $y*": [3],
    "$a $star": [],
    "*$star*": [5],
    r"$a \$b": [],
}


@pytest.mark.parametrize("dialect", [[], ["DIALECT", 2]])
def test_forms_of_a_tag(client: Any, dialect: list[Any]) -> None:
    client.call("FT.CREATE", "i", "SCHEMA", "t", "TAG")
    for number, tag in enumerate(TAGS):
        client.call("HSET", number, "t", tag)
    for text, expected in FOUND.items():
        _, *keys = client.call("FT.SEARCH", "i", f"@t:{{{text}}}", "NOCONTENT", *PARAMS, *dialect)
        assert list(map(int, keys)) == expected, text
    assert b"No such parameter `c`" in client.raw("FT.SEARCH", "i", "@t:{$a $c}", *PARAMS, "DIALECT", 2)
