"""ACL users from ACL LIST: which rules another server understands, and which users all nodes share.

Rules use the syntax of ACL SETUSER and of `user` lines, with passwords as hashes. Since Valkey 9.1 they list
the databases that a user may access, or `alldbs`. Shoal understands these rules but omits `alldbs`; Redis
does not understand them.

Names and patterns are any bytes but spaces. Those that are not UTF-8 are held as surrogate escapes.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

from ctl.inspection import PAUSE_USER, user_digest
from ctl.plan.engines import LIMITS_DATABASES, is_since

Users = Mapping[str, str]
"""Rules by name."""
_ALL_DATABASES = re.compile(r"(?<=[ (])alldbs(?: |(?=\))|$)")
_LIMITED = re.compile(r"(?<=[ (])(?:resetdbs|db=\S*)")
_RULES = re.compile(r"\(.*?\)(?= |$)|[^ ]+")


def parse_users(lines: Iterable[str]) -> dict[str, str]:
    """Parses ACL LIST or an ACL file; lines that define no user are skipped."""
    rows = (line.strip(" \t\r\n").split(" ", 2) for line in lines)
    return {row[1]: row[2] if len(row) > 2 else "" for row in rows if row[0] == "user" and len(row) > 1}


def arguments_of(rules: str) -> list[str]:
    """Splits rules into arguments for ACL SETUSER; a selector is one argument."""
    return _RULES.findall(rules)


def understood(text: str, server: str) -> str:
    """Rules, or an ACL file, without `alldbs` unless `server` is a Valkey that uses it."""
    return text if is_since(server, LIMITS_DATABASES) else _ALL_DATABASES.sub("", text)


def limited_by_database(users: Users) -> list[str]:
    """The users that are restricted to certain databases; see `engines.limits_databases`."""
    return sorted(name for name, rules in users.items() if _LIMITED.search(f" {rules}"))


def is_changed(before: str, after: str) -> bool:
    """Whether passwords, flags or patterns differ. Ignores command rules, whose form varies by version."""
    ours, theirs = (
        {
            rule
            for rule in arguments_of(understood(rules, ""))
            if rule[0] not in "+-(" and rule != "sanitize-payload"
        }
        for rules in (before, after)
    )
    return ours != theirs


def shared(nodes: Iterable[Users]) -> tuple[dict[str, str], list[str]]:
    """The users that are the same on all nodes, and the names of those that are not."""
    nodes = list(nodes)
    names = sorted({name for users in nodes for name in users} - {PAUSE_USER})
    same = {}
    for name in names:
        digests = {user_digest(users[name]) if name in users else None for users in nodes}
        if len(digests) == 1:
            same[name] = nodes[0][name]
    return same, [name for name in names if name not in same]
