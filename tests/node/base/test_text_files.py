"""Text as people save it is the same text; what is none is named by its line."""

from __future__ import annotations

import codecs

import pytest

from node.base.text_files import TextError, decoded, lookalike

TEXT = "# für uns\nport 7000\nrequirepass naïve\n"


@pytest.mark.parametrize(
    "saved",
    [
        TEXT.encode(),
        codecs.BOM_UTF8 + TEXT.encode(),
        codecs.BOM_UTF16_LE + TEXT.encode("utf-16-le"),
        codecs.BOM_UTF16_BE + TEXT.encode("utf-16-be"),
        codecs.BOM_UTF32_LE + TEXT.encode("utf-32-le"),
        TEXT.encode("utf-16-le"),
        TEXT.encode("utf-16-be"),
        TEXT.replace("\n", "\r\n").encode(),
        TEXT.replace("\n", "\r").encode(),
        codecs.BOM_UTF16_LE + TEXT.replace("\n", "\r\n").encode("utf-16-le"),
    ],
)
def test_a_text_is_read_however_it_was_saved(saved: bytes) -> None:
    assert decoded(saved) == TEXT.encode()


def test_bytes_that_are_no_utf8_stay() -> None:
    assert decoded(b"requirepass \xe9\xff\n") == b"requirepass \xe9\xff\n"


@pytest.mark.parametrize("data", [b"port 1\nx\0y\n", codecs.BOM_UTF16_LE + "a\nb".encode("utf-16-le") + b"x"])
def test_what_is_no_text_is_named_by_its_line(data: bytes) -> None:
    with pytest.raises(TextError, match=r"^line 2 .* UTF-8$"):
        decoded(data)


def test_characters_that_look_like_others_are_named() -> None:
    assert "U+00A0 looks like a space" in lookalike("port\u00a07000".encode())
    assert "“ is a typographic quote" in lookalike("requirepass “secret”".encode())
    assert lookalike("requirepass it’s".encode()) == ""
    assert lookalike(b"requirepass secret") == ""
