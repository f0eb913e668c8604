from node.keyspace.database import Database
from node.registry.command import Command

class Transaction:
    is_broken: bool
    selected: Database | None
    size_bytes: int
    def __len__(self) -> int: ...
    def requests(self) -> list[tuple[Command, list[bytes]]]: ...

class Watch:
    keys: dict[tuple[int, bytes], bool | None]
    is_touched: bool

class Subscriptions:
    channels: dict[bytes, None]
    patterns: dict[bytes, None]
    shard_channels: dict[bytes, None]

class Tracked:
    redirect_id: int
    broadcasts: bool
    opts_in: bool
    opts_out: bool
    no_loop: bool
    caching: bool
    is_broken: bool
    prefixes: list[bytes]
