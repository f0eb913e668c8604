"""Splits a line of redis.conf into its arguments and its trailing comment.

redis-server allows comments only on lines of their own, and treats a trailing `#` and what follows as more
values. We treat them as a comment where they cannot be meant as values. Where they could be, as in an
unquoted password, the line is refused.
"""

import re

from node.base.text_files import lookalike
from node.base.tokens import split_args
from node.config.directive import ConfigError
from node.config.table import BY_NAME

# Keywords that may start a line of a file but are not directives with a value.
FILE_ONLY = frozenset((b"include", b"rename-command", b"user", b"loadmodule", b"sentinel"))

_hash_behind_blank = re.compile(rb"[ \t]+(?=#)")
_lone_hash = re.compile(rb"#[ \t]")


def split_line(line: bytes) -> tuple[list[bytes], bytes]:
    """The arguments of a line, and its comment (with the `#`; empty if none). Raises ConfigError."""
    if b'"' not in line and b"'" not in line and (wrong := lookalike(line)):
        raise ConfigError(wrong)
    for blank in _hash_behind_blank.finditer(line):
        args = split_args(line[: blank.start()])
        if args is None or len(args) < 2:
            continue  # inside quotes, or the first value
        name, comment = args[0].lower(), line[blank.end() :]
        if (name in FILE_ONLY or b"." in name) and not _lone_hash.match(comment):
            continue  # ACL password hashes start with `#`, and names may too
        directive = BY_NAME.get(name)
        if directive is not None and directive.sensitive:
            raise ConfigError(
                "'#' could start a comment or be part of the value: put the comment on its own line, or "
                "quote the value"
            )
        return args, comment
    args = split_args(line)
    if args is None:
        raise ConfigError("Unbalanced quotes in configuration line")
    return args, b""
