from enum import IntEnum

class Kind(IntEnum):
    CHANNEL = ...
    PATTERN = ...
    SHARD_CHANNEL = ...

class Tracked:
    redirect_id: int
    broadcasts: bool
    opts_in: bool
    opts_out: bool
    no_loop: bool
    caching: bool
    is_broken: bool
    prefixes: list[bytes]
