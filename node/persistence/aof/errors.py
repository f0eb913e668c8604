"""Errors of the append-only file."""


class AofError(Exception):
    """The AOF cannot be used or written; the message names the file, and the offset if there is one."""
