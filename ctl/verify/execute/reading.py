"""Reads keys, function libraries and search definitions from one side. All functions raise CtlError."""

from base64 import urlsafe_b64decode
from collections.abc import Sequence
from functools import partial
from typing import Any, NamedTuple

from ctl.core.execute.connect.fleet import Command
from ctl.core.execute.connect.polling import Polling
from ctl.core.execute.keys.batches import FULL_USAGE, each_key, in_database, replies_of, split_by_size
from ctl.core.execute.read.definitions import (
    index_options,
    index_outline,
    means_none,
    pairs_of,
    phonetic_fields,
    synonyms_in,
)
from ctl.errors import CtlError
from ctl.snapshot import Address
from ctl.text import name_of
from ctl.verify.execute.content import MODULE_HEAD_BYTES, digest
from ctl.verify.execute.side import ServerReader, errors_in, refusal
from ctl.verify.plan import Definitions, Subject, ValueSummary
from node.formats.batches.keys import KeyBatch
from node.formats.batches.replies import Replies
from node.formats.rdb.foreign import MODULE, kind_of
from node.formats.rdb.primitives import LENGTH_64, Reader
from node.resp.client import Reply, ReplyError

BATCH_KEYS = 7000
_SERIES_PER_BATCH, _SAMPLES_PER_PAGE = 50, 2000
_BACKFILL = b"backfill_in_progress"  # only valkey-search has it, and its FT.INFO describes one shard
_BUILDING = {b"indexing": b"percent_indexed", _BACKFILL: b"backfill_complete_percent"}
_SERIES_SETTINGS = (b"retentionTime", b"sourceKey")
_SERIES_HEAD = bytes([MODULE, LENGTH_64]) + urlsafe_b64decode("TSDB-TYP")  # all whole bytes of the name
_NO_SERIES = ("WRONGTYPE", "key does not exist", "not a TSDB key")

State = tuple[bytes | ValueSummary | None, int]
"""A key's DUMP payload or content, and the reply of PEXPIRETIME."""


class States(NamedTuple):
    """The states of a batch of keys. `series` has the contents of the time series, by their positions."""

    dumps: Replies
    series: dict[int, ValueSummary | None]

    def at(self, at: int) -> State:
        payload, expiry_ms = self.dumps[2 * at], self.dumps[2 * at + 1]
        assert payload is None or isinstance(payload, bytes), payload
        assert isinstance(expiry_ms, int), expiry_ms
        return self.series.get(at, payload), expiry_ms


async def ask_keys(side: ServerReader, keys: KeyBatch, *names: str) -> Replies:
    """Sends the named commands for each key. An error reply is raised."""
    replies = await side.for_keys(keys, each_key(*(f"{name} key" for name in names)))
    for at, error in replies.errors().items():
        raise refusal(side.nodes[0], names[at % len(names)], error)
    return replies


async def in_batches(sides: Sequence[tuple[ServerReader, int]], keys: KeyBatch) -> list[KeyBatch]:
    """Splits keys so that their values strain neither ctl's memory nor a side's. Each side has its database.

    Unless a side may evict, the first one's sampled sizes suffice.
    """

    async def usages(side: ServerReader, db: int, some: KeyBatch) -> Replies:
        if not await side.has_database(db):
            return replies_of([None] * len(some))
        usage = FULL_USAGE if side.evicts_for_replies else each_key("MEMORY USAGE key")
        return await side.for_keys(in_database(some, db), usage)

    batches: list[KeyBatch] = []
    asked = [sides[0], *(each for each in sides[1:] if each[0].evicts_for_replies)]
    for some in keys.parts(BATCH_KEYS):
        batches += split_by_size(some, *[await usages(side, db, some) for side, db in asked])
    return batches


async def read_states(side: ServerReader, keys: KeyBatch) -> States:
    if not await side.has_database(keys.db):
        return States(replies_of([None, -2] * len(keys)), {})
    states = States(await ask_keys(side, keys, "DUMP", side.expiry_command), {})
    if not side.has_expiretime:
        states.dumps.add_to_times(side.now_ms)
    series = [at for at in states.dumps.with_heads([_SERIES_HEAD]) if _is_series(states.dumps[2 * at])]
    for start in range(0, len(series), _SERIES_PER_BATCH):
        names = {at: keys.name(at) for at in series[start : start + _SERIES_PER_BATCH]}
        contents = await _read_series(side, keys.db, list(names.values()))
        states.series.update({at: contents.get(name) for at, name in names.items()})
    return states


def is_no_series(error: ReplyError) -> bool:
    return any(sign in error.text for sign in _NO_SERIES)


def _is_series(payload: Reply) -> bool:
    return isinstance(payload, bytes) and kind_of(Reader(payload[1:MODULE_HEAD_BYTES])).endswith("TSDB-TYPE")


async def _read_series(side: ServerReader, db: int, keys: list[bytes]) -> dict[bytes, ValueSummary]:
    """Reads time series by commands: Redis's payloads lack the rules, and chunks depend on history.

    LATEST adds the open bucket of the rule that writes to a series.
    """

    async def ask(commands: dict[bytes, Command]) -> dict[bytes, Any]:
        """Leaves out the keys that are no longer time series."""
        found = {}
        for key, reply in zip(commands, await side.send(db, [*commands], [*commands.values()]), strict=True):
            if not isinstance(reply, ReplyError):
                found[key] = reply
            elif not is_no_series(reply):
                raise refusal(side.nodes[0], str(commands[key][0]), reply)
        return found

    infos = {
        key: pairs_of(info) for key, info in (await ask({key: ("TS.INFO", key) for key in keys})).items()
    }
    starts, digests, lengths = (dict.fromkeys(infos, 0) for _ in range(3))
    while starts:
        pages = await ask(
            {
                key: ("TS.RANGE", key, at, "+", "LATEST", "COUNT", _SAMPLES_PER_PAGE)
                for key, at in starts.items()
            }
        )
        starts = {key: page[-1][0] + 1 for key, page in pages.items() if len(page) == _SAMPLES_PER_PAGE}
        for key, page in pages.items():
            digests[key] += digest((time_ms, float(value)) for time_ms, value in page)
            lengths[key] += len(page)
    return {
        key: ValueSummary(
            "TSDB-TYPE", (("value", digests[key]), ("definition", _series_settings(info))), lengths[key]
        )
        for key, info in infos.items()
    }


def _series_settings(info: dict[bytes, Any]) -> int:
    ignored = int(info.get(b"ignoreMaxTimeDiff", 0)), float(info.get(b"ignoreMaxValDiff", 0))
    settings = [*map(info.get, _SERIES_SETTINGS), info.get(b"duplicatePolicy") or b"block", ignored]
    return digest([settings, *info[b"labels"], *info[b"rules"]])


async def read_listing(side: ServerReader, node: Address, *command: str | bytes) -> list[Any]:
    """Empty if the server lacks the feature, or the index has just been dropped."""
    [reply] = await side.ask(node, [command])
    if not isinstance(reply, ReplyError):
        return list(reply)
    if await means_none(partial(side.ask, node), str(command[0]), reply):
        return []
    raise refusal(node, str(command[0]), reply)


async def read_definitions(side: ServerReader, node: Address, *, indexes: bool) -> Definitions:
    listing = partial(read_listing, side, node)
    found: dict[tuple[Subject, bytes], ValueSummary] = {}
    for library in map(pairs_of, await listing("FUNCTION", "LIST", "WITHCODE")):
        code = hash(library[b"library_code"])
        found["library", library[b"library_name"]] = ValueSummary("library", (("definition", code),))
    if not indexes:
        return Definitions(found)
    for name in await listing("FT._LIST"):
        if index := await read_index(side, node, name):
            found["index", name] = index
    [names] = await side.ask(node, [("FT._NAMES",)])
    if isinstance(names, ReplyError):
        if names.code not in ("ERR", "NOPERM"):
            raise refusal(node, "FT._NAMES", names)
        lacks_search = bool(errors_in(await side.ask(node, [("FT._LIST",)])))
        return Definitions(found, is_complete=lacks_search)
    aliases, dictionaries = names
    for alias, index in aliases:
        found["alias", alias] = ValueSummary("alias", (("definition", hash(index)),))
    for name in dictionaries:
        if words := frozenset(await side.call(node, "FT.DICTDUMP", name)):
            found["dictionary", name] = ValueSummary("dictionary", (), words=words)
    return Definitions(found)


def _build_progress(info: dict[bytes, Any]) -> list[Any]:
    """Empty once the index is built."""
    return [info[share] for flag, share in _BUILDING.items() if int(info.get(flag, 0))]


async def _built_infos(side: ServerReader, index: bytes) -> list[dict[bytes, Any]]:
    """Waits until an index can be queried, and returns each node's FT.INFO; empty without such an index."""

    async def build_state(node: Address) -> dict[bytes, Any]:
        return pairs_of(await read_listing(side, node, "FT.INFO", index))

    before = None
    while True:
        infos = list((await side.on_each(build_state)).values())
        if not any(progress := list(map(_build_progress, infos))):
            return infos
        if progress != before:
            before, polling = progress, Polling(side.timeout_s, every_s=0.1)
        if not await polling.pause():
            raise CtlError(
                f"the search index '{name_of(index)}' of {side.nodes[0]} is still being built",
                "Give a longer --timeout.",
            )


async def read_documents(side: ServerReader, index: bytes) -> int | None:
    """How many documents an index has on all shards, once it is built; None if there is no such index.

    A query is preferred, because the figure of FT.INFO may include expired keys.
    """
    if not (infos := await _built_infos(side, index))[0]:
        return None
    query = "FT.SEARCH", index, "*", "LIMIT", 0, 0, "TIMEOUT", round(side.timeout_s * 1000)
    [found] = await side.ask(side.nodes[0], [query])
    if not isinstance(found, ReplyError):
        return int(found[0])
    return sum(int(info.get(b"num_docs", 0)) for info in (infos if _BACKFILL in infos[0] else infos[:1]))


async def read_index(side: ServerReader, node: Address, name: bytes) -> ValueSummary | None:
    """Servers and their versions list different options in FT.INFO, so the options are inexact."""
    if not (info := pairs_of(await read_listing(side, node, "FT.INFO", name))):
        return None
    if _build_progress(info):
        await _built_infos(side, name)
    try:
        phonetic = await phonetic_fields(partial(side.ask, node), info)
    except ReplyError as error:
        raise refusal(node, "FT.SEARCH", error) from error
    parts = index_outline(info), digest(synonyms_in(await read_listing(side, node, "FT.SYNDUMP", name)))
    options = digest(index_options(info))
    return ValueSummary(
        "index", (("definition", digest([parts])),), inexact=("index options", options), phonetic=phonetic
    )
