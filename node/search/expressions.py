"""The expressions of APPLY and FILTER, and of an index's FILTER.

An expression is parsed into postfix order, and evaluated for many rows at a time on a stack of columns.
"""

import re
from collections.abc import Callable, Mapping
from typing import NamedTuple

from node.base.errors import CommandError
from node.base.steps import Steps, at_once
from node.search.arguments import shown
from node.search.functions import (
    FUNCTIONS,
    NEGATIVE,
    NOT,
    OPERATORS,
    Column,
    ExpressionFunction,
    Value,
    bytes_of,
    checked,
)

DEPTH_MAX = 64
TOKENS_MAX = 4096
EXPRESSION_BYTES_MAX = 64 * 1024

_TOKEN = re.compile(
    rb"""(?P<number>(?:\d++\.?\d*+|\.\d++)(?:[eE][-+]?\d++)?)
    |(?P<property>@(?:[\w.$\x80-\xff]|\\.)++)
    |(?P<parameter>\$\w++)
    |(?P<word>\w++)
    |(?P<text>"(?:[^"\\]|\\.)*+"|'(?:[^'\\]|\\.)*+')
    |(?P<sign>[=!<>]=|&&|\|\||[-+*/%^!<>(),])
    |(?P<stray>\S)""",
    re.VERBOSE | re.DOTALL,
)
_ESCAPE = re.compile(rb"\\([^0-9A-Za-z])")
_CONSTANTS: dict[bytes, Value] = {b"null": None, b"inf": float("inf")}
_POWER = OPERATORS[b"^"][0]


class _Constant(NamedTuple):
    value: Value


class _Call(NamedTuple):
    function: ExpressionFunction
    arguments: int


_Instruction = bytes | _Constant | _Call  # bytes: the name of a property


class Expression:
    """A compiled expression. `names` are the properties that it uses, in the order of their first use."""

    def __init__(self, program: list[_Instruction]) -> None:
        self._program = program
        self.names = tuple(dict.fromkeys(each for each in program if isinstance(each, bytes)))

    def evaluate(
        self, columns: Mapping[bytes, Column], rows: int, hold: Callable[[int], object] = checked
    ) -> Steps[Column]:
        """Evaluates the expression for all rows.

        `hold` gets the size of the intermediate results. Raises CommandError beyond the limits.
        """
        stack: list[Column] = []
        sizes_bytes: dict[int, int] = {}  # of the results on the stack, by their places
        for instruction in self._program:
            if isinstance(instruction, bytes):
                stack.append(columns[instruction])
            elif isinstance(instruction, _Constant):
                stack.append([instruction.value] * rows)
            else:
                start = len(stack) - instruction.arguments
                stack[start:] = [instruction.function(stack[start:])]
                sizes_bytes = {at: size for at, size in sizes_bytes.items() if at < start}
                sizes_bytes[start] = bytes_of(stack[start])
                hold(sum(sizes_bytes.values()))
                yield
        return stack[0]

    def holds(self, values: Mapping[bytes, bytes | float | None]) -> bool:
        """Whether the expression is true for one document. False if it cannot be evaluated."""
        try:
            return bool(at_once(self.evaluate({name: [values.get(name)] for name in self.names}, 1))[0])
        except CommandError:
            return False


def parse_expression(text: bytes, params: Mapping[bytes, bytes]) -> Expression:
    """Compiles an expression. Raises CommandError."""
    if len(text) > EXPRESSION_BYTES_MAX:
        raise CommandError(b"The expression is longer than %d bytes" % EXPRESSION_BYTES_MAX)
    return Expression(_Parser(text, params).parse())


class _Parser:
    """Parses an expression by precedence climbing."""

    def __init__(self, text: bytes, params: Mapping[bytes, bytes]) -> None:
        self._tokens = _TOKEN.finditer(text)
        self._next = next(self._tokens, None)
        self._params = params
        self._program: list[_Instruction] = []
        self._taken = 0
        self._offset, self._near = 0, b""

    def parse(self) -> list[_Instruction]:
        self._expression(0, 0)
        if self._next is not None:
            self._take()
            raise self._syntax_error()
        return self._program

    def _syntax_error(self) -> CommandError:
        return CommandError(b"Syntax error at offset %d near '%b'" % (self._offset, shown(self._near)))

    def _take(self) -> re.Match[bytes]:
        token = self._next
        if token is None:
            raise self._syntax_error()
        self._taken += 1
        if self._taken > TOKENS_MAX:
            raise CommandError(b"The expression has more than %d tokens" % TOKENS_MAX)
        self._offset = token.start()
        if token.lastgroup != "sign":
            self._near = token[0]
        self._next = next(self._tokens, None)
        return token

    def _skips(self, sign: bytes) -> bool:
        is_next = self._next is not None and self._next[0] == sign
        if is_next:
            self._take()
        return is_next

    def _close(self) -> None:
        if self._take()[0] != b")":
            raise self._syntax_error()

    def _expression(self, precedence_min: int, depth: int) -> None:
        if depth > DEPTH_MAX:
            raise CommandError(b"The expression is nested more than %d deep" % DEPTH_MAX)
        self._operand(depth + 1)
        while self._next is not None and self._next[0] in OPERATORS:
            precedence, function = OPERATORS[self._next[0]]
            if precedence < precedence_min:
                return
            self._take()
            self._expression(min(precedence + 1, _POWER), depth + 1)  # only ^ groups from the right
            self._program.append(_Call(function, 2))

    def _operand(self, depth: int) -> None:
        token = self._take()
        text = token[0]
        match token.lastgroup:
            case "number":
                self._program.append(_Constant(float(text)))
            case "text":
                self._program.append(_Constant(_ESCAPE.sub(rb"\1", text[1:-1])))
            case "property":
                self._program.append(_ESCAPE.sub(rb"\1", text[1:]))
            case "parameter":
                if text[1:] not in self._params:
                    raise CommandError(b"No such parameter `%b`" % shown(text[1:]))
                if len(self._params[text[1:]]) > EXPRESSION_BYTES_MAX:
                    raise CommandError(b"Parameter `%b` is too long for an expression" % shown(text[1:]))
                self._program.append(_Constant(self._params[text[1:]]))
            case "word" if self._skips(b"("):
                self._call(text.lower(), depth)
            case "word":
                if text.lower() not in _CONSTANTS:
                    raise CommandError(b"Unknown symbol '%b'" % shown(text))
                self._program.append(_Constant(_CONSTANTS[text.lower()]))
            case "sign" if text == b"(":
                self._expression(0, depth)
                self._close()
            case "sign" if text in (b"!", b"-", b"+"):
                self._expression(_POWER, depth)
                if text != b"+":
                    self._program.append(_Call(NOT if text == b"!" else NEGATIVE, 1))
            case _:
                raise self._syntax_error()

    def _call(self, name: bytes, depth: int) -> None:
        if name == b"matched_terms":
            raise CommandError(b"matched_terms() is not supported")
        if (function := FUNCTIONS.get(name)) is None:
            raise CommandError(b"Unknown function name '%b'" % shown(name))
        count = 0
        if not self._skips(b")"):
            while not count or self._skips(b","):
                self._expression(0, depth)
                count += 1
            self._close()
        most = len(function.kinds)
        if not most - function.optional <= count <= most:
            raise CommandError(b"Wrong number of arguments for function '%b'" % name)
        self._program.append(_Call(function, count))
