"""PHONETIC fields, through a client."""

import pytest

from node.search.index.phonetics import PhoneticIndex, sound_of


@pytest.fixture(autouse=True)
def people(client) -> None:
    client.call("FT.CREATE", "i", "SCHEMA", "name", "TEXT", "PHONETIC", "dm:en", "note", "TEXT")
    for key, name, note in (
        ("a", "Mary", "john"),
        ("b", "John Smyth", ""),
        ("c", "Jon Smith", ""),
        ("d", "François", ""),
    ):
        client.call("HSET", key, "name", name, "note", note)


@pytest.mark.parametrize(
    ("query", "keys"),
    [
        ("jon", "cb"),
        ("@name:john", "bc"),
        ("@note:jon", ""),
        ("fransois", "d"),
        ('"jon smith"', "c"),
        ("(jon smith)=>{$slop: 0}", "cb"),
        ("(jon smith)=>{$phonetic: false}", "c"),
        ("@name:(jon)=>{$phonetic: true}", "cb"),
    ],
)
def test_words_that_sound_alike_follow_the_exact_ones(client, query: str, keys: str) -> None:
    assert b"".join(client.call("FT.SEARCH", "i", query, "NOCONTENT", "DIALECT", 2)[1:]).decode() == keys


def test_another_field_cannot_be_asked_by_sound(client) -> None:
    assert b"does not support phonetics" in client.raw("FT.SEARCH", "i", "@note:(jon)=>{$phonetic: true}")


def test_words_without_a_sound() -> None:
    assert not any(map(sound_of, [b"", b"jo", b"b52s", b"\xffabc", "чай".encode(), b"b" * 65]))


def test_a_sound_goes_with_its_last_word() -> None:
    sounds = PhoneticIndex()
    sounds.add(b"jon")
    sounds.remove(b"john")
    assert sounds.words == {b"JN": {b"jon"}}
    sounds.remove(b"jon")
    assert not sounds.words
