"""Lines of input: their arguments, and whether they may hold a secret."""

import re

from ctl.shell.plan.table import Argv
from node.base.tokens import split_args

_NEEDS_PARSING = re.compile(rb"[\"'\0\v\f]").search
_QUOTED = re.compile(rb"""  "(?:\\.|[^"\\])*+"  |  '(?:\\'|[^'])*+'  """, re.VERBOSE)
_SECRET = re.compile(
    rb"""^(command\ getkeys\w*\ | acl\ dryrun\ \S+\ )?
         ( auth | hello\ \S*[^\d] | acl\ setuser | sentinel\ (set|config\ set) | module\ load
         | migrate(\ \S*){6} | (ft\.)?config\ set\ .*(requ|pas|auth|user|secret|token) )
       | ^config\ get\ \S*(pass|auth)\S*\ | ^acl\ .*\ [<>]
       | ://\S*@""",
    re.IGNORECASE | re.DOTALL | re.VERBOSE,
).search


def parse_line(line: bytes) -> Argv:
    """Splits a line as redis-cli does. A comment has no arguments. Raises ValueError."""
    is_comment = line.lstrip().startswith(b"#")
    if b"\r" in (text := line.strip()) and (is_comment or b"\r" in _QUOTED.sub(b"", text)):
        raise ValueError("a carriage return does not end a line; convert the input: tr '\\r' '\\n'")
    if is_comment:
        return []
    if not _NEEDS_PARSING(line):
        return line.split()
    if b"\0" in line:  # `split_args` would drop the rest of the line
        raise ValueError('a NUL byte must be written as "\\x00"')
    argv = split_args(line)
    if argv is None:
        raise ValueError("unbalanced quotes, or no space after a closing quote")
    return argv


def may_hold_secret(argv: Argv) -> bool:
    """Errs on the safe side, because a password may follow a misspelled keyword."""
    return _SECRET(b" ".join(argv)) is not None
