"""Reads what a server says of its libraries and search indexes. A refusal never counts as "none"."""

import re
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

from ctl.core.execute.connect.fleet import PASSING_ERRORS
from ctl.snapshot import parse_info
from node.resp.client import Reply, ReplyError
from node.search.index.schema import STOP_WORDS

Ask = Callable[[Sequence[tuple[bytes | str | int, ...]]], Awaitable[list[Reply]]]
_CREATED_BY = {"FT._LIST": "FT.CREATE", "FT.SYNDUMP": "FT.SYNUPDATE", "FT.DICTDUMP": "FT.DICTADD"}
_INDEX_SETTINGS = (b"key_type", b"filter")
_FIELD_SETTINGS = (b"identifier", b"attribute", b"type")
_PUNCTUATION = re.compile(rb"[^\w\x80-\xff]")
_ABSENT = ("unknown index", "no such index", "not found", "could not open dict")


def _is_unknown_command(reply: Reply) -> bool:
    return isinstance(reply, ReplyError) and reply.text.lower().startswith("err unknown command")


async def means_none(ask: Ask, command: str, error: ReplyError) -> bool:
    """Whether the error of a listing command proves that there is nothing to list. Raises what `ask` does.

    An unknown command does not, since `rename-command` may have disabled it.
    """
    if command == "FUNCTION" and error.code == "ERR":
        [info] = await ask([("INFO", "memory")])
        return isinstance(info, bytes) and parse_info(info.decode()).get("number_of_libraries", "0") == "0"
    if _is_unknown_command(error):  # without arguments, the other command changes nothing
        return command in _CREATED_BY and _is_unknown_command((await ask([(_CREATED_BY[command],)]))[0])
    return any(sign in error.text.lower() for sign in _ABSENT)


def pairs_of(reply: list[Any]) -> dict[bytes, Any]:
    return {name: value for name, value in zip(reply[::2], reply[1::2], strict=False) if type(name) is bytes}


def index_options(info: dict[bytes, Any]) -> list[Any]:
    """The details of a definition, which servers and their versions report differently."""
    return [pairs_of(info[b"index_definition"]), info[b"attributes"], info.get(b"index_options")]


def synonyms_in(dump: list[Any]) -> set[tuple[bytes, ...]]:
    """The pairs of a group and a term in a reply to FT.SYNDUMP."""
    return {(group, term) for term, groups in pairs_of(dump).items() for group in groups}


def index_outline(info: dict[bytes, Any]) -> tuple[object, ...]:
    """The part of an index's definition that all servers report alike, from its FT.INFO."""
    definition = pairs_of(info[b"index_definition"])
    return (
        *map(definition.get, _INDEX_SETTINGS),
        sorted(filter(None, definition.get(b"prefixes", ()))),
        sorted(([*map(pairs_of(field).get, _FIELD_SETTINGS)] for field in info[b"attributes"]), key=repr),
        sorted(info.get(b"stopwords_list", info.get(b"stop_words", STOP_WORDS))),  # valkey-search: stop_words
    )


async def phonetic_fields(ask: Ask, info: dict[bytes, Any]) -> frozenset[bytes] | None:
    """FT.INFO does not show PHONETIC, but a query may ask for it only in such a field.

    None if the query is denied or, as in valkey-search, not understood. Raises what `ask` does, and a
    transient ReplyError.
    """
    fields = [pairs_of(each) for each in info[b"attributes"] if b"NOINDEX" not in each[4:]]
    names = [each[b"attribute"] for each in fields if each.get(b"type") == b"TEXT"]
    queries = [b"@%b:(zqkx=>{$phonetic:true})" % _PUNCTUATION.sub(rb"\\\g<0>", name) for name in names]
    replies = await ask(
        [
            ("FT.SEARCH", info[b"index_name"], each, "LIMIT", 0, 0, "DIALECT", 2, "TIMEOUT", 0)
            for each in queries
        ]
    )
    for error in (reply for reply in replies if isinstance(reply, ReplyError)):
        if error.code in PASSING_ERRORS:
            raise error
        if "does not support phonetics" not in error.text:
            return None
    return frozenset(
        name for name, got in zip(names, replies, strict=True) if not isinstance(got, ReplyError)
    )
