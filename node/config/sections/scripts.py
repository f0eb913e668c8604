"""Scripts and client-side caching."""

from node.config.declare import integer
from node.config.kinds import LONG_MAX

BUSY_REPLY_THRESHOLD = integer(
    "busy-reply-threshold",
    5000,
    "Milliseconds a script may run before other clients get a BUSY error.",
    high=LONG_MAX,
    alias="lua-time-limit",
)
TRACKING_TABLE_MAX_KEYS = integer(
    "tracking-table-max-keys",
    1000000,
    "Maximum keys tracked for client-side caching.",
    high=LONG_MAX,
)
