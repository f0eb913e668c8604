"""Text as people save it is the same text; what is none is named by its line."""

import codecs

import pytest

from node.base.text_files import TextError, decoded, lookalike, text_of

TEXT = "# für uns\nport 7000\nrequirepass naïve\n"


@pytest.mark.parametrize("mark", [b"", codecs.BOM_UTF8])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_a_text_is_read_however_it_was_saved(mark: bytes, end: str) -> None:
    saved = mark + TEXT.replace("\n", end).encode()
    assert (text_of(saved), decoded(saved)) == (TEXT, TEXT.encode())


def test_only_the_files_of_redis_may_have_other_bytes() -> None:
    saved = codecs.BOM_UTF8 + b"port 1\nrequirepass \xe9\xff\n"
    assert decoded(saved) == saved[3:]
    with pytest.raises(TextError, match=r"^line 2: invalid UTF-8"):
        text_of(saved)


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "utf-16-be", "utf-32"])
def test_a_wide_encoding_is_refused(encoding: str) -> None:
    with pytest.raises(TextError, match=r"^line 1: .* UTF-16; .* UTF-8$"):
        decoded(TEXT.encode(encoding))


def test_characters_that_look_like_others_are_named() -> None:
    assert "U+00A0 looks like a space" in lookalike("port\u00a07000".encode())
    assert "“ is a typographic quote" in lookalike("requirepass “secret”".encode())
    assert lookalike("requirepass it’s".encode()) == ""
    assert lookalike(b"requirepass secret") == ""
