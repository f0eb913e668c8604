"""What the commands that change definitions mean for the catalog. The functions raise CommandError."""

import secrets
from collections.abc import Callable, Sequence
from typing import NamedTuple

from node.base.errors import CommandError
from node.resp.encode import OK, integer
from node.search.arguments import Arguments, shown
from node.search.catalog.catalog import ALIAS, INDEX, SYNONYM, WORD, CatalogEntry, Key, decode
from node.search.catalog.definitions import arguments_of, parse_definition, with_fields
from node.search.index.schema import Field, Schema
from node.search.index.tokens import fold
from node.search.service import Search

NAME_BYTES_MAX = 1024
TERMS_MAX = 20_000


class Edit(NamedTuple):
    entries: list[CatalogEntry]
    reply: bytes = OK
    scans: bool = True
    added_fields: tuple[Field, ...] = ()


class Editor:
    """Translates requests into edits of the catalog, without applying them. For `now_ms`, see `Catalog`."""

    def __init__(self, search: Search, now_ms: int) -> None:
        self._search = search
        self._catalog = search.open_catalog()
        self._now_ms = now_ms

    def edit(self, name: bytes, argv: list[bytes]) -> Edit:
        """Returns the edit for a request. `name` is the command's declared one."""
        edit = COMMANDS[name](self, argv)
        self._catalog.check_room(edit.entries)
        return edit

    def create(self, argv: list[bytes]) -> Edit:
        if self._search.named(argv[1]) is not None:
            raise CommandError(b"Index already exists")
        schema, scans = parse_definition(argv[1], argv[2:])
        if schema.idle_s is not None and self._search.exchange is not None:
            raise CommandError(b"TEMPORARY is not supported in a cluster: drop the index with FT.DROPINDEX")
        salt = secrets.token_bytes(8) if self._now_ms else b""
        arguments = _checked_arguments(schema)
        return Edit(
            [self._catalog.made((INDEX, *_names(argv[1:2])), arguments, self._now_ms, salt)], OK, scans
        )

    def alter(self, argv: list[bytes]) -> Edit:
        schema, args = schema_named(self._search, argv[1]), Arguments(argv, 2)
        args.skips(b"SKIPINITIALSCAN")
        if not args.skips(b"SCHEMA"):
            raise CommandError(b"ALTER must be followed by SCHEMA")
        if not args.skips(b"ADD"):
            raise CommandError(b"Unknown action passed to ALTER SCHEMA")
        altered, old = with_fields(schema, args), self._catalog.parts_of(schema)[0]
        entry = self._catalog.changed(old, _checked_arguments(altered), self._now_ms)
        return Edit([entry], added_fields=altered.fields[len(schema.fields) :])

    def drop(self, argv: list[bytes]) -> Edit:
        return Edit(self._removed(self._catalog.parts_of(schema_named(self._search, argv[1]))))

    def add_alias(self, argv: list[bytes]) -> Edit:
        edit = self.update_alias(argv)
        if self._search.named(argv[1]) is not None:
            raise CommandError(b"Alias already exists")
        return edit

    def update_alias(self, argv: list[bytes]) -> Edit:
        index = self._search.indexes.get(argv[2])
        if index is None:
            raise CommandError(b"Unknown index name (or name is an alias itself)")
        if argv[1] in self._search.indexes:
            raise CommandError(b"Alias conflicts with an existing index name")
        target = (index.schema.name, index.schema.identity)
        return Edit([self._catalog.made((ALIAS, *_names(argv[1:2])), target, self._now_ms)])

    def delete_alias(self, argv: list[bytes]) -> Edit:
        entry = self._catalog.get(ALIAS, argv[1])
        if entry is None:
            raise CommandError(b"Alias does not exist")
        return Edit(self._removed([entry]))

    def add_synonyms(self, argv: list[bytes]) -> Edit:
        schema, args = schema_named(self._search, argv[1]), Arguments(argv, 3)
        args.skips(b"SKIPINITIALSCAN")
        [group] = _names(argv[2:3])
        keys = [(SYNONYM, schema.identity, fold(term), group) for term in _names(argv[args.at :])]
        return Edit(self._missing(keys, (schema.name,)))

    def add_words(self, argv: list[bytes]) -> Edit:
        [dictionary], words = _names(argv[1:2]), _names(argv[2:])
        entries = self._missing([(WORD, dictionary, word) for word in words], ())
        return Edit(entries, integer(len(entries)))

    def delete_words(self, argv: list[bytes]) -> Edit:
        found = (self._catalog.get(WORD, argv[1], word) for word in dict.fromkeys(_names(argv[2:])))
        entries = self._removed([entry for entry in found if entry is not None])
        return Edit(entries, integer(len(entries)))

    def merge(self, argv: list[bytes]) -> Edit:
        try:
            return Edit([entry for data in argv[1:] for entry in decode(data)[0]])
        except ValueError as error:
            raise CommandError(b"ERR %b" % str(error).encode()) from None

    def _missing(self, keys: Sequence[Key], value: tuple[bytes, ...]) -> list[CatalogEntry]:
        missing = [key for key in dict.fromkeys(keys) if self._catalog.get(*key) is None]
        return [self._catalog.made(key, value, self._now_ms) for key in missing]

    def _removed(self, entries: list[CatalogEntry]) -> list[CatalogEntry]:
        return [self._catalog.removed(entry, self._now_ms) for entry in entries]


COMMANDS: dict[bytes, Callable[[Editor, list[bytes]], Edit]] = {
    b"FT.CREATE": Editor.create,
    b"FT.ALTER": Editor.alter,
    b"FT.DROPINDEX": Editor.drop,
    b"FT.DROP": Editor.drop,
    b"FT.ALIASADD": Editor.add_alias,
    b"FT.ALIASUPDATE": Editor.update_alias,
    b"FT.ALIASDEL": Editor.delete_alias,
    b"FT.SYNUPDATE": Editor.add_synonyms,
    b"FT.DICTADD": Editor.add_words,
    b"FT.DICTDEL": Editor.delete_words,
    b"FT._MERGE": Editor.merge,
}


def schema_named(search: Search, name: bytes) -> Schema:
    """Looks up a schema by its index's name or an alias."""
    index = search.named(name)
    if index is None:
        raise CommandError(b"Unknown index name")
    return index.schema


def _checked_arguments(schema: Schema) -> list[bytes]:
    """Returns the canonical arguments of a schema.

    They are longer than the client's, and must be within the limits too.
    """
    arguments = arguments_of(schema)
    parse_definition(schema.name, arguments)
    return arguments


def _names(names: list[bytes]) -> list[bytes]:
    if len(names) > TERMS_MAX:
        raise CommandError(b"A command is limited to %d terms" % TERMS_MAX)
    for name in names:
        if len(name) > NAME_BYTES_MAX:
            raise CommandError(b"`%b` is longer than %d bytes" % (shown(name), NAME_BYTES_MAX))
    return names
