"""Requests above a node's `proto-max-bulk-len` or `client-query-buffer-limit`.

A collection may grow beyond those limits, but RESTORE takes it as one argument. No other command can write
every type, or write it atomically. Shoal lifts the limits for one connection, with CLIENT NO-LIMIT. Other
servers would close the connection, so they are not sent such a request.
"""

from collections.abc import Sequence

from ctl.core.execute.connect.identity import Arguments
from node.resp.client import Client, Reply, ReplyError, encode_command

SMALL_BYTES = 1 << 19
"""No limit can be set so low that it refuses this much."""
FRAMING_BYTES = 1 << 16
SLOWEST_BYTES_PER_S = 1 << 20
_NO_LIMIT = ("CLIENT", "NO-LIMIT", "ON")


async def pipeline_of_any_size(
    client: Client, commands: Sequence[Arguments], timeout_s: float
) -> list[Reply]:
    """As `Client.pipeline`. Lifts the connection's limits first, if that may be needed and is possible."""
    encoded = list(map(encode_command, commands))
    wait_s = await prepare_for(client, max(map(len, encoded), default=0), timeout_s)
    return await client.exchange(b"".join(encoded), len(encoded), wait_s)


async def prepare_for(client: Client, largest_bytes: int, timeout_s: float) -> float:
    """Lifts the limits if a command of that size may need it. Returns how long to wait for its reply."""
    if largest_bytes > SMALL_BYTES:
        await client.pipeline([_NO_LIMIT], timeout_s=timeout_s)
    return timeout_s + largest_bytes // SLOWEST_BYTES_PER_S


async def size_refusal(client: Client, command: Arguments) -> ReplyError | None:
    """Says why the node cannot take a command of this size; None if it can. Raises LinkError."""
    sizes = [len(argument) for argument in command if isinstance(argument, bytes)]
    needs = (
        ("proto-max-bulk-len", max(sizes), 512 << 20),
        ("client-query-buffer-limit", sum(sizes) + FRAMING_BYTES, 1 << 30),
    )
    lifted, *replies = await client.pipeline([_NO_LIMIT, *(("CONFIG", "GET", need[0]) for need in needs)])
    too_low = [
        f"{name} {-(-needed >> 20)}mb"
        for (name, needed, default), reply in zip(needs, replies, strict=True)
        if needed > _configured(reply, default)
    ]
    if lifted == b"OK" or not too_low:
        return None
    is_denied = isinstance(lifted, ReplyError) and lifted.code == "NOPERM"
    otherwise = ", or a user who may run CLIENT NO-LIMIT" if is_denied else ""
    return ReplyError(f"ERR too large: {client.peer} needs {' and '.join(too_low)}{otherwise}")


def _configured(reply: Reply, default: int) -> int:
    """The number in a reply to CONFIG GET, or `default`: hosted servers refuse that command."""
    return int(reply[1]) if isinstance(reply, list) and reply and isinstance(reply[1], bytes) else default
