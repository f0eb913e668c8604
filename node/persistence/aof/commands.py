"""A data set → the commands that recreate it, for a base that is not an RDB (aof-use-rdb-preamble no).

A collection is split over commands of `ITEMS_PER_COMMAND` elements each, so that no command runs for long.

Source: redis.conf, aof-use-rdb-preamble; https://redis.io/commands/xsetid/ and xclaim/ for how to recreate a
stream.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import islice

import hiredis

from node.dataset.database import Database, Partition, Value
from node.dataset.downgrade import known_to_older
from node.engine.arrays.object import Array
from node.engine.files.module_values import ModuleValue
from node.engine.hashes.object import Hash
from node.engine.keyspace.key_expiry import KeyExpiries
from node.engine.streams.object import Group, Producers, Stream, format_id
from node.formats.rdb.primitives import RdbDialect
from node.formats.rdb.value import dump_payload
from node.persistence.aof.key_commands import ITEMS_PER_COMMAND, KeyCommands

_PIECE_BYTES = 64 * 1024

Argv = list[bytes]
_encode: Callable[[tuple[bytes, ...]], bytes] = hiredis.pack_command  # type: ignore[assignment]


def data_set_commands(
    databases: Sequence[Database],
    aux_data: Iterable[Argv] = (),
    stamp_s: int | None = None,
    wrote: Callable[[int], None] = lambda _keys: None,
    dialect: RdbDialect = RdbDialect.REDIS,
) -> Iterator[bytes]:
    """Yields the bytes of an AOF in pieces; with `stamp_s` (Unix time), the first piece is an annotation.

    The commands in `aux_data` come first. `wrote` is called with the number of newly written keys.
    `dialect` is the kind of server that will read them. The data must not change until the last piece is
    read.
    """
    if stamp_s is not None:
        yield b"#TS:%d\r\n" % stamp_s
    for argv in aux_data:
        yield _encode(tuple(argv))
    for database in databases:
        if not database.count:
            continue
        yield _encode((b"SELECT", b"%d" % database.index))
        for partition in database.partitions():
            for piece, keys in slot_commands(partition, database.expiries, dialect):
                yield piece
                wrote(keys)


def slot_commands(
    partition: Partition, expiries: KeyExpiries, dialect: RdbDialect = RdbDialect.REDIS
) -> Iterator[tuple[bytes, int]]:
    """Yields the commands for a slot's keys and expiry times in pieces, each with the number of keys it ends.

    A piece may end in the middle of a key. The data must not change until the last piece is read.
    """
    waiting: list[bytes] = []
    waiting_bytes = keys = 0
    for data, count in _keys(partition, expiries, dialect):
        waiting.append(data)
        waiting_bytes += len(data)
        keys += count
        if waiting_bytes >= _PIECE_BYTES:
            yield b"".join(waiting), keys
            waiting.clear()
            waiting_bytes = keys = 0
    if waiting:
        yield b"".join(waiting), keys


def _keys(partition: Partition, expiries: KeyExpiries, dialect: RdbDialect) -> Iterator[tuple[bytes, int]]:
    """Yields the commands that recreate a partition's keys. Most types come straight from their records."""
    compiled = KeyCommands(partition)
    while compiled.goes_on:
        data, count, key = compiled.step(_PIECE_BYTES)
        yield data, count
        if key is not None:
            for args in value_commands(key, partition.read(key), dialect):
                yield _encode(tuple(args)), 0
            expire_at_ms = expiries.get(key)
            yield b"" if expire_at_ms is None else _encode((b"PEXPIREAT", key, b"%d" % expire_at_ms)), 1


def value_commands(key: bytes, value: Value, dialect: RdbDialect = RdbDialect.REDIS) -> Iterator[Argv]:
    """The commands that create `value` at a missing `key`, for values that `KeyCommands` does not handle."""
    kind = type(value)
    if kind is Stream:
        commands = _stream(key, value)
        yield from commands if dialect is RdbDialect.REDIS else filter(None, map(known_to_older, commands))
    elif kind is Hash:
        args = (arg for name, text, _ in value.fields() for arg in (name, text))
        yield from _chunked(b"HMSET", key, args, 2)
        yield from field_expiry_commands(key, value)
    elif isinstance(value, ModuleValue):
        yield [b"RESTORE", key, b"0", dump_payload(value)]
    else:
        assert kind is Array, kind
        yield from _array(key, value)


def _chunked(name: bytes, key: bytes, args: Iterable[bytes], args_per_item: int) -> Iterator[Argv]:
    rest = iter(args)
    while some := list(islice(rest, ITEMS_PER_COMMAND * args_per_item)):
        yield [name, key, *some]


def _array(key: bytes, array: Array) -> Iterator[Argv]:
    yield from _chunked(b"ARMSET", key, (arg for index, text in array for arg in (b"%d" % index, text)), 2)
    if array.cursor is not None:
        yield [b"ARSEEK", key, b"%d" % (array.cursor + 1)]


def field_expiry_commands(key: bytes, value: Hash) -> Iterator[Argv]:
    """The commands that set the field expiries of the hash at `key`."""
    if value.next_expiry() is None:
        return
    fields_at: defaultdict[int, Argv] = defaultdict(list)
    for field, _, expire_at_ms in value.fields():
        if expire_at_ms:
            fields_at[expire_at_ms].append(field)
    for expire_at_ms, fields in fields_at.items():
        for at in range(0, len(fields), ITEMS_PER_COMMAND):
            some = fields[at : at + ITEMS_PER_COMMAND]
            yield [b"HPEXPIREAT", key, b"%d" % expire_at_ms, b"FIELDS", b"%d" % len(some), *some]


def _stream(key: bytes, stream: Stream) -> Iterator[Argv]:
    if any(id not in stream for id in _referred_to(stream)):
        yield [
            b"RESTORE",
            key,
            b"0",
            dump_payload(stream),
        ]  # XCLAIM and XIDMPRECORD cannot refer to deleted entries
        return
    following = stream.first_id
    while entries := stream.entries(following, count=ITEMS_PER_COMMAND):
        for entry in entries:
            yield [b"XADD", key, format_id(entry.id), *entry.items]
        if entries[-1].id == stream.last_id:  # which may be the highest ID that there is
            break
        following = entries[-1].id + 1
    if not len(stream):  # a stream without entries: one is added and trimmed at once
        yield [b"XADD", key, b"MAXLEN", b"0", format_id(stream.last_id or 1), b"x", b"y"]
    yield [
        b"XSETID", key, format_id(stream.last_id), b"ENTRIESADDED", b"%d" % stream.entries_added,
        b"MAXDELETEDID", format_id(stream.max_deleted_id),
    ]  # fmt: skip
    for name, group in stream.groups.items():
        yield from _group(key, name, group)
    if stream.producers is not None:
        yield from _producers(key, stream.producers)


def _referred_to(stream: Stream) -> Iterator[int]:
    """Ids of the entries that are pending in a group, or that a producer may send again."""
    for group in stream.groups.values():
        yield from group.pending
    if stream.producers is not None:
        for sent in stream.producers.sent.values():
            yield from (id for _, id in sent)


def _group(key: bytes, name: bytes, group: Group) -> Iterator[Argv]:
    read = b"-1" if group.entries_read is None else b"%d" % group.entries_read
    yield [b"XGROUP", b"CREATE", key, name, format_id(group.last_id), b"ENTRIESREAD", read]
    for consumer in group.consumers:
        yield [b"XGROUP", b"CREATECONSUMER", key, name, consumer]
    for id, delivery in group.pending.items():
        if delivery.consumer is None:
            continue
        yield [
            b"XCLAIM", key, name, delivery.consumer, b"0", format_id(id), b"TIME",
            b"%d" % delivery.time_ms, b"RETRYCOUNT", b"%d" % delivery.times, b"JUSTID", b"FORCE",
        ]  # fmt: skip
    for id in group.given_back:
        yield [
            b"XNACK", key, name, b"FAIL", b"IDS", b"1", format_id(id), b"RETRYCOUNT",
            b"%d" % group.pending[id].times, b"FORCE",
        ]  # fmt: skip


def _producers(key: bytes, producers: Producers) -> Iterator[Argv]:
    settings = b"%d" % producers.duration_s, b"%d" % producers.most
    yield [b"XCFGSET", key, b"IDMP-DURATION", settings[0], b"IDMP-MAXSIZE", settings[1]]
    for name, sent in producers.sent.items():
        for given, id in sent:
            yield [b"XIDMPRECORD", key, name, given, format_id(id)]
