"""Bytes as text for the page."""

import random

import pytest

from ctl.dashboard.plan.notation import escape, parse_pattern, prefix_pattern, unescape
from ctl.errors import UsageError
from ctl.text import one_line
from node.engine.core.glob import glob_matches

PIECES = [*(each.encode() for each in "\\*?[]^\r\n\0é\u202e\x85🐟 a"), b"x41", b"\xff", b"\xed\xa0\x80"]


def test_any_bytes_round_trip_and_match_only_themselves() -> None:
    generator = random.Random(1)
    names = [b"".join(generator.choices(PIECES, k=generator.randrange(1, 5))) for _ in range(300)]
    for name in names:
        assert unescape(escape(name)) == unescape(escape(name, multiline=True)) == name
        assert one_line(escape(name)) == escape(name)
        pattern = parse_pattern(prefix_pattern(name))
        assert all(glob_matches(pattern, other) == other.startswith(name) for other in names)


@pytest.mark.parametrize("text", ["\\", r"\n", r"\x4", "\ud800"])
def test_invalid_text_is_refused(text: str) -> None:
    with pytest.raises(UsageError):
        unescape(text)
