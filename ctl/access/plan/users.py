"""ACL users from ACL LIST: which rules another server understands, and which users all nodes share.

Rules use the syntax of ACL SETUSER and of `user` lines, with passwords as hashes. Since Valkey 9.1 they list
the databases that a user may access, or `alldbs`. Shoal understands these rules but omits `alldbs`; Redis
does not understand them.

Names and patterns are any bytes but spaces. Those that are not UTF-8 are held as surrogate escapes.
"""

import re
from collections.abc import Iterable, Mapping, Sequence

from ctl.core.plan.engines import LIMITS_DATABASES, is_since
from ctl.inspection import PAUSE_USER, user_digest

Users = Mapping[str, str]
"""Rules by name."""
_ALL_DATABASES = re.compile(r"(?<=[ (])alldbs(?: |(?=\))|$)")
_LIMITED = re.compile(r"(?<=[ (])(?:resetdbs|db=\S*)")
_RULES = re.compile(r"\(.*?\)(?= |$)|[^ ]+")
_is_of_databases = re.compile(r"alldbs|resetdbs|db=.*").fullmatch
_is_of_select = re.compile(r"[+-](@all|@connection|@fast|select)").fullmatch
_SELECT_ONE = "+select|"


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


def renumbered(rules: str, targets: Mapping[int, int]) -> str:
    """The rules for a cluster that has the source's databases under other numbers, or only some of them.

    `targets` has the new number of each database that is imported; if it is empty, all keep theirs. The user
    reaches the same data as before, and no more of the source's.
    """
    if not targets:
        return rules
    arguments = arguments_of(rules)
    selectors = [[each for each in arguments if each[0] != "("]]
    selectors += [arguments_of(each[1:-1]) for each in arguments if each[0] == "("]
    first = next((db for db, target in targets.items() if not target), -1)  # -1 is one that no rule names
    known = {*targets, first}
    selectable = {db for each in selectors for db in _permitted(each, known) if _may_select(each, db)}
    # A connection starts in database 0 without SELECT, so only `db=` can keep a user out of it.
    barred = {first} - {0, *selectable}
    results = []
    for selector in selectors:
        permitted = _permitted(selector, targets) - barred
        result = [rule for each in selector for rule in _renumbered_select(each, targets)]
        if barred or any(_is_of_databases(each) and each != "alldbs" for each in selector):
            numbers = ",".join(str(number) for number in sorted(targets[db] for db in permitted))
            result = [each for each in result if not _is_of_databases(each)]
            commands_at = next((at for at, each in enumerate(result) if each[0] in "+-"), len(result))
            result.insert(commands_at, f"db={numbers}" if numbers else "resetdbs")  # where ACL LIST has it
        if 0 in permitted - selectable and targets[0]:
            result.append(f"{_SELECT_ONE}{targets[0]}")
        results.append(" ".join(result))
    return " ".join([results[0], *(f"({each})" for each in results[1:])])


def _permitted(selector: Sequence[str], databases: Iterable[int]) -> set[int]:
    """Those of the `databases` that a selector's `db=` allows."""
    rule = next(filter(_is_of_databases, reversed(selector)), "alldbs")
    return {db for db in databases if rule == "alldbs" or str(db) in rule.removeprefix("db=").split(",")}


def _may_select(selector: Sequence[str], db: int) -> bool:
    deciding = (each for each in reversed(selector) if _is_of_select(each) or each == f"{_SELECT_ONE}{db}")
    return next(deciding, "-").startswith("+")


def _renumbered_select(rule: str, targets: Mapping[int, int]) -> list[str]:
    if not rule.startswith(_SELECT_ONE):
        return [rule]
    return [f"{_SELECT_ONE}{target}" for db, target in targets.items() if rule == f"{_SELECT_ONE}{db}"]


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
