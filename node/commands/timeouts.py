"""The timeout of a command that may wait, in milliseconds."""

from node.base.errors import CommandError
from node.base.integers import INT64_MAX
from node.client.client import Client
from node.registry.args import integer


def deadline_ms(client: Client, text: bytes) -> int | None:
    """Converts a timeout to a deadline in Unix milliseconds; None for 0 (no limit). Raises CommandError."""
    timeout_ms = integer(text, b"ERR timeout is not an integer or out of range")
    if timeout_ms < 0:
        raise CommandError(b"ERR timeout is negative")
    if timeout_ms > INT64_MAX - client.now_ms:
        raise CommandError(b"ERR timeout is out of range")
    return client.now_ms + timeout_ms if timeout_ms else None
