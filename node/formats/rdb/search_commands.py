"""Converts Redis's search definitions, and the changes to them that it propagates, to ordinary commands.

Redis propagates a change in an internal form that does nothing if it has been made already, such as
_FT._CREATEIFNX. A slot migration starts with a _FT._RESTOREIFNX for each index. Redis Stack has no leading
underscore.

Source: read from RediSearch 2.6 to 8.10; no such stream was recorded.
"""

import re
from collections.abc import Iterator

from node.base.errors import CommandError
from node.base.integers import parse_integer
from node.formats.rdb.errors import RdbError
from node.formats.rdb.search import Argv, SavedIndex, read_index, shown

UNSUPPORTED = b"ERR unsupported search definition in "
_INTERNAL = re.compile(rb"^_|(?<=\.)_(?=.*IFN?X$)|IFN?X$")
_DONE_BEFORE = ("already exists", "unknown index name", "does not exist", "duplicate field")
_OF_ALL_VECTORS = (b"TYPE", b"DIM", b"DISTANCE_METRIC")


def commands_of(index: SavedIndex) -> Iterator[Argv]:
    yield [b"FT.CREATE", index.name, *index.arguments]
    yield from ([b"FT.ALIASADD", alias, index.name] for alias in index.aliases)
    for term, groups in index.synonyms.items():
        yield from ([b"FT.SYNUPDATE", index.name, group, term] for group in groups)


def ordinary_commands(argv: Argv) -> list[Argv]:
    """Converts a propagated change. The names are in upper case. Raises CommandError."""
    name, args = _INTERNAL.sub(b"", argv[0].upper()), argv[1:]
    if name == b"FT.RESTORE":
        if len(args) != 3 or args[0].upper() != b"SCHEMA" or (version := parse_integer(args[1])) is None:
            raise _unsupported(shown(argv[0]), "expected SCHEMA, a version and a definition")
        try:
            return list(commands_of(read_index(args[2], version)))
        except RdbError as error:
            raise _unsupported(shown(argv[0]), error.text) from None
    if len(args) < (2 if name == b"FT.ALIASADD" else 1):
        raise _unsupported(shown(argv[0]), "wrong number of arguments")
    if name in (b"FT.DROP", b"FT.DROPINDEX") and args[1:] == [b"_FORCEKEEPDOCS"]:
        return [[b"FT.DROPINDEX", args[0]]]  # the stream has a DEL for each document that is gone
    return [[name, *(_without_vamana(args) if name in (b"FT.CREATE", b"FT.ALTER") else args)]]


def was_done_before(error: str) -> bool:
    """Whether a change failed only because it has been made already, or its index is gone."""
    return any(text in error.lower() for text in _DONE_BEFORE)


def check_done_before(argv: Argv, error: bytes) -> None:
    """Unless an ordinary command `was_done_before`, raises a CommandError that ends a stream or a file."""
    why = error.decode(errors="backslashreplace")
    if not was_done_before(why):
        name = argv[0].decode()
        raise _unsupported(
            name if name == "FT._MERGE" else f"{name} {shown(argv[1])}", why.removeprefix("ERR ")
        )


def _unsupported(what: str, why: str) -> CommandError:
    return CommandError(UNSUPPORTED + f"{what}: {why}. Drop that index on the source".encode())


def _without_vamana(args: Argv) -> Argv:
    """Replaces the vector algorithm SVS-VAMANA with HNSW, as the reader of files does."""
    for at in reversed(range(1, len(args) - 1)):
        if (args[at - 1].upper(), args[at].upper()) == (b"VECTOR", b"SVS-VAMANA"):
            end = at + 2 + max(parse_integer(args[at + 1]) or 0, 0)
            pairs = zip(args[at + 2 : end : 2], args[at + 3 : end : 2], strict=False)
            kept = [arg for pair in pairs if pair[0].upper() in _OF_ALL_VECTORS for arg in pair]
            args = [*args[:at], b"HNSW", b"%d" % len(kept), *kept, *args[end:]]
    return args
