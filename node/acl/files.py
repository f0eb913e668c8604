"""Users in files: aclfile, which ACL LOAD reads and ACL SAVE writes, and `user` lines of redis.conf.

A file is loaded as a whole: all its errors are reported together, with line numbers, and then none of it is
applied. Arguments are separated by spaces, without quotes. Unlike Redis, we allow comments: lines that start
with `#`, and anything after a `#` that stands alone. ACL SAVE keeps the comment lines.

Source: https://redis.io/docs/management/security/acl/, "Use an external ACL file"
"""

from collections.abc import Iterable

from node.acl.rules import RuleError, RuleParser, UnknownNameError, UnmatchedError, merged, valid_name
from node.acl.user import User
from node.base.text_files import TextError, decoded, lookalike


class AclFileError(Exception):
    """The file cannot be read or has invalid lines; the message lists every error."""


def read_users(path: str, shown: str, rules: RuleParser) -> dict[bytes, User]:
    """The users in a file, by name; `shown` is the file's name in messages. Raises AclFileError."""
    try:
        with open(path, "rb") as file:
            text = decoded(file.read())
    except (OSError, ValueError, TextError) as error:
        reason = getattr(error, "strerror", None) or str(error)
        raise AclFileError(f"Error loading ACLs, opening file '{shown}': {reason}") from None
    users: dict[bytes, User] = {}
    wrong: list[str] = []
    for number, line in enumerate(text.split(b"\n"), 1):
        args = [arg for arg in line.strip(b" \t\r\n").split(b" ") if arg]
        if wrong_letter := lookalike(line):
            wrong.append(f"{shown}:{number}: {wrong_letter}.")
        elif args and args[0][:1] != b"#":
            args = args[: args.index(b"#")] if b"#" in args else args
            wrong += _read_line(args, f"{shown}:{number}", number, users, rules)
    if wrong:
        raise AclFileError(
            " ".join(wrong)
            + " WARNING: ACL errors detected, no change to the previously active ACL rules was performed"
        )
    return users


def saved_text(old: bytes, users: Iterable[User]) -> bytes:
    """The text that ACL SAVE writes: one line per user, after the comments that preceded it in `old`."""
    comments: dict[bytes, list[bytes]] = {}
    waiting: list[bytes] = []
    for line in old.split(b"\n"):
        args = line.split(None, 2)
        if line.lstrip().startswith(b"#"):
            waiting.append(line)
        elif len(args) > 1:
            comments[args[1]], waiting = waiting, []
    lines = [line for user in users for line in (*comments.pop(user.name, ()), user.line())]
    left = [line for several in comments.values() for line in several]
    return b"".join(line + b"\n" for line in (*lines, *left, *waiting))


def _read_line(
    args: list[bytes], location: str, number: int, users: dict[bytes, User], rules: RuleParser
) -> Iterable[str]:
    """Adds the user that a line declares; yields the line's errors."""
    if args[0] != b"user" or len(args) < 2:
        yield f"{location} should start with user keyword followed by the username."
        return
    name = args[1]
    if not valid_name(name):
        yield f"'{location}: username '{_text(name)}' contains invalid characters."
        return
    if name in users:
        yield f"WARNING: Duplicate user '{_text(name)}' found on line {number}."
        return
    user = users[name] = rules.new_user(name)
    try:
        changes = merged(args[2:])
    except UnmatchedError:
        yield f"{location}: Unmatched parenthesis in selector definition."
        return
    has_reported = False
    for rule in changes:
        try:
            rules.apply(user, rule.strip(b"\t\r\n"))
        except UnknownNameError as unknown:
            yield f"{location}: Error in applying operation '{_text(rule)}': {unknown}."
        except RuleError as refused:
            if not has_reported:  # later errors may result from the first
                yield f"{location}: {refused}."
            has_reported = True


def _text(arg: bytes) -> str:
    return arg.decode("utf-8", "backslashreplace")
