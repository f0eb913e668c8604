"""Finds out from a script's text whether it can touch only the keys that it declares.

Worker threads run such scripts side by side. Any other script may need a slot that another one holds, so only
one of those runs at a time (node.workers.slot_locks). The answer errs on that side: every `redis.call` must
name its command literally, and every key must be `KEYS[…]` or a local variable that is never anything else.

A script that fails this test is still atomic on the data, with four rare differences from a single thread.
Its `cjson` settings do not reach parallel scripts. It can take a newly pushed element ahead of a BLMOVE whose
destination was locked. While it waits for a slot, a running command may publish between its messages. BCAST
invalidations may be sent before it ends.

It also finds out whether a script may use the result of a command, and errs on the side of any use.
"""

import re
from collections.abc import Callable

from node.registry.command import Command
from node.registry.spec import Flag, Trait

# Compiled on first use, to keep the start short.
_TOKEN = rb"""(?xs) \s+ | --\[(?P<a>=*)\[.*?\](?P=a)\] | --[^\n\r]* | \A\#![^\n]*
    | (?P<token> \[(?P<b>=*)\[.*?\](?P=b)\] | "(?:\\.|[^"\\])*" | '(?:\\.|[^'\\])*'
    | \.?\d[\d.]*(?:[eE][+-])?\w* | \w+ | \.{1,3} | [=~<>]= | . )"""
_TEXT_BYTES_MAX = 65536
_APIS = (b"redis", b"server")
_CALLS = (b"call", b"pcall")
_REFLECTION = frozenset((b"_G", b"getfenv", b"setfenv", b"loadstring", b"load", b"debug"))
_SHARED_JSON = frozenset(
    (b"encode", b"decode", b"null", b"new")
)  # the rest changes settings of the Lua state
_IMPLICIT = frozenset((b"self", b"arg", b"_VERSION"))  # they may be strings without having been assigned to
_CLOSING = {b"(": b")", b"[": b"]", b"{": b"}"}
_OPERATORS = frozenset((b"and", b"or", b"not"))
_KEYWORDS = _OPERATORS | frozenset(
    b"break do else elseif end for function if in local repeat return then until while".split()
)
_BEFORE_STATEMENT = frozenset((b"", b")", b"]", b"}", b"...", b"do", b"else", b"end", b"repeat", b"then"))


def keeps_to_declared_keys(text: bytes, resolve: Callable[[list[bytes]], Command | None]) -> bool:
    """Whether a script can touch only its declared keys. `text` must have compiled."""
    if len(text) > _TEXT_BYTES_MAX:
        return False
    script = _Tokens(text)
    return all(script.is_harmless(at, resolve) for at in range(1, len(script.tokens) - 1))


def may_use_result(text: bytes, command: bytes) -> bool:
    """Whether a script may use a command's reply.

    False if each call is a statement or names another command. `text` has compiled, and `command` is in lower
    case.
    """
    return _Tokens(text).may_use_result(command)


def may_call(text: bytes, command: bytes) -> bool:
    """Like `may_use_result`, but a statement counts too."""
    return _Tokens(text).may_use_result(command, or_ignore=True)


def _is_name(token: bytes) -> bool:
    return (token[:1].isalpha() or token[:1] == b"_") and token not in _KEYWORDS


def _is_string(token: bytes) -> bool:
    return len(token) > 1 and token[:1] in b"'\"["


class _Tokens:
    """A script's tokens, between empty ones."""

    def __init__(self, text: bytes) -> None:
        self.tokens = [b"", *[found["token"] for found in re.finditer(_TOKEN, text) if found["token"]], b""]
        self._after: dict[int, int] = {}  # what follows the closing bracket, by opening bracket
        opened: list[int] = []
        for at, token in enumerate(self.tokens):
            if token in _CLOSING:
                opened.append(at)
            elif token in _CLOSING.values():
                self._after[opened.pop()] = at + 1
        self._written = self._written_places()
        self._key_names = self._names_of_keys()

    def _is_variable(self, at: int) -> bool:
        return _is_name(self.tokens[at]) and self.tokens[at - 1] not in (b".", b":")

    def _written_places(self) -> set[int]:
        """The positions of at least all names that are declared or assigned to, or whose fields are."""
        tokens, written = self.tokens, set()
        before = {end - 1: start for start, end in self._after.items()}
        for at, token in enumerate(tokens):
            if token == b"=":
                written |= self._targets_before(at, before)
            elif token in (b"local", b"for", b"function"):
                following = (b",", b".", b":", b"(") if token == b"function" else (b",",)
                while _is_name(tokens[at + 1]) or tokens[at + 1] in following:
                    at += 1
                    written.add(at)
                    if _is_name(tokens[at]) and tokens[at + 1] not in following:
                        break
        return written

    def _targets_before(self, at: int, before: dict[int, int]) -> set[int]:
        """Walks back from an `=` until two operands meet, or to an operator or a keyword."""
        tokens, targets = self.tokens, set[int]()
        while True:
            at -= 1
            if at in before:
                at = before[at]
            elif _is_name(tokens[at]):
                targets.add(at)
                if tokens[at - 1] not in (b".", b":", b","):
                    return targets
            elif tokens[at] not in (b".", b":", b",") and not _is_string(tokens[at]):
                return targets

    def _names_of_keys(self) -> set[bytes]:
        """The variables that are written only by `local a, b = KEYS[1], KEYS[2]`."""
        tokens, bound = self.tokens, set()
        for at in [at for at, token in enumerate(tokens) if token == b"local"]:
            end = at + 2
            while _is_name(tokens[end - 1]) and tokens[end] == b",":
                end += 2
            if tokens[end] != b"=":
                continue
            for name in range(at + 1, end, 2):
                if not (end := self._after_key(end + 1)):
                    break
                if tokens[end] == b"," or self._ends_statement(end):
                    bound.add(name)
                if tokens[end] != b",":
                    break
        others = {tokens[at] for at in self._written - bound if self._is_variable(at)}
        return {tokens[at] for at in bound} - others - _IMPLICIT

    def _after_key(self, at: int) -> int:
        """The position after `KEYS[…]`; 0 if that is not there."""
        return self._after[at + 1] if self.tokens[at : at + 2] == [b"KEYS", b"["] else 0

    def _ends_statement(self, at: int) -> bool:
        token = self.tokens[at]
        return token in (b"", b";") or _is_name(token) or token in _KEYWORDS - _OPERATORS

    def is_harmless(self, at: int, resolve: Callable[[list[bytes]], Command | None]) -> bool:
        tokens = self.tokens
        if not self._is_variable(at):
            return True
        if tokens[at] == b"KEYS":
            return at not in self._written and (tokens[at + 1] == b"[" or tokens[at - 1] == b"#")
        if tokens[at] == b"cjson":
            return tokens[at + 1] == b"." and tokens[at + 2] in _SHARED_JSON
        if tokens[at] == b"math":  # the generator belongs to the Lua state
            return tokens[at + 1] == b"." and not tokens[at + 2].startswith(b"random")
        if tokens[at] not in _APIS:
            return tokens[at] not in _REFLECTION
        if at in self._written or tokens[at + 1] != b".":
            return False
        if tokens[at + 2] not in _CALLS:
            return True
        return tokens[at + 3] == b"(" and self._is_harmless_call(self._arguments(at + 3), resolve)

    def _arguments(self, bracket: int) -> list[range]:
        arguments, start, at = [], bracket + 1, bracket + 1
        while at < self._after[bracket] - 1:
            if self.tokens[at] == b"function":  # its commas would be taken for ours
                return []
            if self.tokens[at] == b",":
                arguments.append(range(start, at))
                start = at + 1
            at = self._after.get(at, at + 1)
        return [*arguments, range(start, at)] if at > start else []

    def _is_harmless_call(
        self, arguments: list[range], resolve: Callable[[list[bytes]], Command | None]
    ) -> bool:
        if not arguments or len(arguments[0]) != 1:
            return False
        name = self.tokens[arguments[0][0]]
        if name[:1] not in (b"'", b'"') or (command := resolve([name[1:-1]])) is None:
            return False
        if not (command.runs_in_parallel and command.has_fixed_keys) or command.flags & (
            Flag.NOSCRIPT | Flag.ADMIN
        ):
            return False
        if command.spec.traits & Trait.RUNS_IN_WORKER:  # but not in a script
            return False
        last = self.tokens[arguments[-1][-1]]
        is_call = last in (b")", b"}") or (_is_string(last) and len(arguments[-1]) > 1)
        try:  # a function call as the last argument may add any number of them
            keys = command.keys_of([b""] * (len(arguments) + 2 * (is_call or last == b"...")))
        except ValueError:
            return False
        return all(position < len(arguments) and self._is_key(arguments[position]) for position, _ in keys)

    def _is_key(self, argument: range) -> bool:
        if len(argument) == 1:
            return self.tokens[argument.start] in self._key_names
        return self._after_key(argument.start) == argument.stop

    def may_use_result(self, command: bytes, *, or_ignore: bool = False) -> bool:
        tokens, aliases = self.tokens, set()
        for at in filter(self._is_variable, range(1, len(tokens) - 1)):
            if tokens[at] in _REFLECTION or (tokens[at] in _APIS and tokens[at + 1] != b"."):
                return True
            if tokens[at] in _APIS and tokens[at + 2] in _CALLS:
                end = at + 3
            elif tokens[at] in aliases and tokens[at - 1] != b"local":
                end = at + 1
            else:
                continue
            if tokens[at - 1] == b"=" and tokens[at - 3] == b"local" and self._ends_statement(end):
                aliases.add(tokens[at - 2])
            elif tokens[end] != b"(" or not (
                self._names_other(end + 1, command)
                or (not or_ignore and self._is_statement(at, self._after[end]))
            ):
                return True
        return False

    def _names_other(self, at: int, command: bytes) -> bool:
        name = self.tokens[at].lower()
        is_literal = name[:1] in (b"'", b'"') and b"\\" not in name and self.tokens[at + 1] in (b",", b")")
        return is_literal and name[1:-1] != command

    def _is_statement(self, at: int, end: int) -> bool:
        before = self.tokens[at - 1]
        if self.tokens[end] in (b":", b".", b"["):
            return False
        if before == b";":  # it also separates the fields of a table
            around = max((start for start, end in self._after.items() if start < at < end), default=0)
            return self.tokens[around] != b"{"
        return before in _BEFORE_STATEMENT or _is_name(before) or _is_string(before) or before[:1].isdigit()
