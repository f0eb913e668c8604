"""Finds out from a script's text whether it can touch only the keys that it declares.

Worker threads run such scripts side by side. Any other script may need a slot that another one holds, so only
one of those runs at a time (node.workers.slot_locks). The answer errs on that side: every `redis.call` must
name its command literally, and every key must be `KEYS[…]` or a local variable that is never anything else.

It also finds out whether and how a script may use the result of a command, and errs on the side of any use.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from functools import lru_cache

from node.registry.command import Command
from node.registry.spec import Flag, Trait

# Compiled on first use, to keep the start short.
_TOKEN = rb"""(?xs) \s+ | --\[(?P<a>=*)\[.*?\](?P=a)\] | --[^\n\r]* | \A\#![^\n]*
    | (?P<token> \[(?P<b>=*)\[.*?\](?P=b)\] | "(?:\\.|[^"\\])*" | '(?:\\.|[^'\\])*'
    | \.?\d[\d.]*(?:[eE][+-])?\w* | \w+ | \.{1,3} | [=~<>]= | . )"""
_TEXT_BYTES_MAX = 65536
_APIS = (b"redis", b"server")
_CALLS = (b"call", b"pcall")
_MATCHERS = (b"match", b"gmatch", b"find")
_EACH_LINE = rb"\(?\[\^(\\r\\n|\\n\\r|\\n)\]\+\)?"
_FIELD_OF_LINE = rb"\^?(\w+:)(?![*?-])"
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
    return any(True for _ in _Tokens(text).used_calls(command))


@lru_cache(16)
def patterns_for_result(text: bytes, command: bytes) -> frozenset[bytes | None]:
    """The patterns that a script matches a command's reply against, with None if it may do anything else.

    A pattern is the source of a literal for `match`, `gmatch` or `find`, between its quotes. The reply may
    pass through one local variable, and a loop over its lines. A pattern for one line is cut down to the
    `name:` that it must begin with. `text` has compiled, and `command` is in lower case.
    """
    return frozenset(_Tokens(text).patterns_for_result(command))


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

    def used_calls(self, command: bytes) -> Iterator[range | None]:
        """The calls that may be of `command`, except statements; None for one that cannot be followed."""
        tokens, aliases = self.tokens, set()
        for at in filter(self._is_variable, range(1, len(tokens) - 1)):
            if tokens[at] in _REFLECTION or (tokens[at] in _APIS and tokens[at + 1] != b"."):
                yield None
            if tokens[at] in _APIS and tokens[at + 2] in _CALLS:
                end = at + 3
            elif tokens[at] in aliases and tokens[at - 1] != b"local":
                end = at + 1
            else:
                continue
            if tokens[at - 1] == b"=" and tokens[at - 3] == b"local" and self._ends_statement(end):
                aliases.add(tokens[at - 2])
            elif tokens[end] != b"(":
                yield None
            elif not (self._names_other(end + 1, command) or self._is_statement(at, self._after[end])):
                yield range(at, self._after[end])

    def patterns_for_result(self, command: bytes) -> Iterator[bytes | None]:
        tokens = self.tokens
        for call in self.used_calls(command):
            if call is None:
                yield None
            elif (name := self._local_for(self._with_call(b"tostring", call))) is None:
                yield from self._patterns_for(call)
            else:
                for at in self._places_of(name):
                    if tokens[at - 1] != b"local" and not self._is_only_tested(at):
                        yield from self._patterns_for(range(at, at + 1))

    def _patterns_for(self, value: range) -> Iterator[bytes | None]:
        pattern, line = self._pattern_for(value), self._loop_variable(value)
        if line is None or not re.fullmatch(_EACH_LINE, pattern or b""):
            yield pattern
            return
        for at in self._places_of(line):
            if self.tokens[at - 1] != b"for":
                field = re.match(_FIELD_OF_LINE, self._pattern_for(range(at, at + 1)) or b"")
                yield field[1] if field else None

    def _loop_variable(self, value: range) -> bytes | None:
        """The name in `for name in value:gmatch(…) do` or `for name in string.gmatch(value, …) do`."""
        tokens, start, bracket = self.tokens, value.start, value.stop + 2
        if tokens[value.stop] == b",":
            start, bracket = value.start - 4, value.start - 1
        head = tokens[max(start - 3, 0) : start]
        if head[::2] != [b"for", b"in"] or tokens[bracket - 1 : bracket + 1] != [b"gmatch", b"("]:
            return None
        return head[1] if tokens[self._after[bracket]] == b"do" else None

    def _places_of(self, name: bytes) -> list[int]:
        return [at for at, token in enumerate(self.tokens) if token == name and self._is_variable(at)]

    def _local_for(self, value: range) -> bytes | None:
        """The name in `local name = value`."""
        before = self.tokens[max(value.start - 3, 0) : value.start]
        return before[1] if before[::2] == [b"local", b"="] and self._ends_statement(value.stop) else None

    def _with_call(self, function: bytes, value: range) -> range:
        """The tokens of `function(value)` if that surrounds the value, else the value's own."""
        is_enclosed = (self.tokens[value.start - 1], self.tokens[value.stop]) == (b"(", b")")
        is_call = is_enclosed and self._is_built_in(value.start - 2, function)
        return range(value.start - 2, value.stop + 1) if is_call else value

    def _is_only_tested(self, at: int) -> bool:
        """Whether only a variable's truth or type matters, or the error of `pcall` in it."""
        before, after = self.tokens[at - 1], self.tokens[at + 1 : at + 3]
        if (
            after in ([b"==", b"nil"], [b"~=", b"nil"])
            or len(self._with_call(b"type", range(at, at + 1))) > 1
        ):
            return True
        if after[0] in (b"and", b"then"):
            return before in (b"if", b"not", b"and", b"or", b"return", b"=")
        return after == [b".", b"err"] or (before, after[0]) == (b"not", b"or")

    def _pattern_for(self, value: range) -> bytes | None:
        """The literal in `value:match('…')` or `string.find(value, '…')`, given the value's tokens."""
        value = self._with_call(b"tostring", value)
        tokens, start, end = self.tokens, value.start, value.stop
        if tokens[end : end + 4] == [b".", b"verbatim_string", b".", b"string"]:
            end += 4
        if tokens[end] == b":":
            function, at = tokens[end + 1], end + 2 + (tokens[end + 2] == b"(")
        elif tokens[end] == b"," and tokens[start - 1] == b"(" and self._is_of_string_library(start - 2):
            function, at = tokens[start - 2], end + 1
        else:
            return None
        is_last = tokens[at + 1 : at + 2] == [b")"] or tokens[at + 1 : at + 6] == b", 1 , true )".split()
        is_last |= tokens[at - 1] == function  # a call without parentheses
        is_literal = tokens[at][:1] in (b"'", b'"')
        return tokens[at][1:-1] if function in _MATCHERS and is_literal and is_last else None

    def _is_of_string_library(self, at: int) -> bool:
        return self.tokens[at - 1] == b"." and self._is_built_in(at - 2, b"string")

    def _is_built_in(self, at: int, name: bytes) -> bool:
        places = self._places_of(name)
        return at in places and self._written.isdisjoint(places)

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
