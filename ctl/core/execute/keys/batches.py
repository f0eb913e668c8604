"""Sends the same commands for all keys of a batch, and reads their values in batches of bounded size.

Redis and Valkey count unread replies towards maxmemory, so a small batch makes a full cache evict little.
"""

from collections.abc import Awaitable, Callable, Iterable
from functools import cache, partial
from typing import NamedTuple

import hiredis

from ctl.core.execute.connect.fleet import Command
from ctl.core.execute.connect.large_requests import prepare_for
from node.formats.batches import replies as compiled
from node.formats.batches.keys import KeyBatch
from node.formats.batches.replies import Replies
from node.formats.batches.requests import around_keys
from node.resp.client import Client, Reply, encode_command

BATCH_BYTES = 1 << 20
_UNKNOWN_BYTES = BATCH_BYTES // 64  # assumed of each key if MEMORY USAGE is refused

# Once glibc has freed a block of this size, it keeps twice as much for reuse. Otherwise the buffers of each
# batch would be new pages, whose faults take a tenth of the CPU.
bytes(4 * BATCH_BYTES)


class KeyCommands(NamedTuple):
    """The commands for a batch: `encode` gives `width` of them for each key in turn."""

    encode: Callable[[KeyBatch], bytearray]
    width: int = 1

    def decoded(self, keys: KeyBatch) -> list[Command]:
        reader = hiredis.Reader()
        reader.feed(bytes(self.encode(keys)))
        return [tuple(reader.gets()) for _ in range(self.width * len(keys))]


type Ask = Callable[[KeyBatch, KeyCommands], Awaitable[Replies]]


@cache
def each_key(*lines: str) -> KeyCommands:
    """Builds the commands for each key from templates such as "MEMORY USAGE key SAMPLES 0"."""
    forms = [encode_command(line.split()).partition(b"$3\r\nkey\r\n")[::2] for line in lines]
    return KeyCommands(partial(around_keys, forms=forms), len(lines))


EXISTS = each_key("EXISTS key")
FULL_USAGE = each_key("MEMORY USAGE key SAMPLES 0")
"""Measures all elements, since a sample would miss the one long field of a hash."""


def dumps(*, absolute: bool) -> KeyCommands:
    """DUMP and the expiry of each key: PEXPIRETIME (Redis 7.0) if `absolute`, else the less exact PTTL."""
    return each_key("DUMP key", "PEXPIRETIME key" if absolute else "PTTL key")


async def exchange_for(client: Client, keys: KeyBatch, commands: KeyCommands, timeout_s: float) -> Replies:
    """Sends `commands` for all `keys` and returns the replies. Raises LinkError."""
    wait_s = await prepare_for(client, keys.largest_bytes, timeout_s)
    return await client.exchange_into(commands.encode(keys), Replies(commands.width * len(keys)), wait_s)


def replies_of(parsed: Iterable[Reply]) -> Replies:
    replies = Replies()
    for at, reply in enumerate(parsed):
        replies.put(at, reply)
    return replies


def in_database(keys: KeyBatch, db: int) -> KeyBatch:
    if keys.db == db:
        return keys
    moved = KeyBatch(db)
    moved.fill(keys, 0, len(keys))
    return moved


async def dump_batches(ask: Ask, keys: KeyBatch) -> list[KeyBatch]:
    """Measures the keys and splits them into batches of `BATCH_BYTES`, or of one key. Raises as `ask`."""
    return split_by_size(keys, await ask(keys, FULL_USAGE)) if keys else []


def split_by_size(keys: KeyBatch, *usages: Replies) -> list[KeyBatch]:
    """Splits the keys by `usages`, the replies to MEMORY USAGE from one or more servers."""
    return compiled.split_by_size(keys, list(usages), BATCH_BYTES, _UNKNOWN_BYTES)
