"""Compiles an argument tree (`node.registry.syntax`) into a function that writes random arguments."""

from collections.abc import Callable, Sequence
from itertools import groupby

from node.registry.syntax import Argument
from random_commands.values import Source, Values

Writer = Callable[[Values, list[bytes]], None]
"""Appends arguments to a request."""

_ANNOUNCING = frozenset(("numkeys", "numfields", "numids", "nummembers", "num-vertices", "numranges"))
"""These say how often the next repeatable argument is repeated."""


def compile_arguments(
    arguments: Sequence[Argument], source_of: Callable[[Argument], Source], *, has_counts: bool
) -> Writer:
    """`source_of` chooses the values of an argument that is neither a token nor made of others. With
    `has_counts`, an argument named `count` announces a repeatable one too.
    """
    announcing = _ANNOUNCING | {"count"} if has_counts else _ANNOUNCING
    return _Compiler(source_of, announcing).sequence(arguments)


def _repeats(values: Values) -> int:
    if values.burst:
        count, values.burst = values.burst, 0
        return count
    return values.pick((1, 1, 1, 2, 2, 3, 5))


def _announce(values: Values, request: list[bytes]) -> None:
    values.count = count = _repeats(values)
    is_wrong = values.random() < 0.01
    request.append(b"%d" % (values.pick((0, -1, count + 20, 2**63 - 1)) if is_wrong else count))


def _is_option(argument: Argument) -> bool:
    """Whether it starts with a token, so that its values keep their meaning wherever it stands."""
    if argument.token is not None:
        return True
    if argument.kind == "oneof":
        return all(map(_is_option, argument.parts))
    return argument.kind == "block" and _is_option(argument.parts[0])


class _Compiler:
    def __init__(self, source_of: Callable[[Argument], Source], announcing: frozenset[str]) -> None:
        self._source_of = source_of
        self._announcing = announcing
        self._is_counted = False

    def sequence(self, arguments: Sequence[Argument]) -> Writer:
        writers: list[Writer] = []
        for are_options, run in groupby(arguments, lambda each: each.optional and _is_option(each)):
            if are_options:
                writers.append(_options([self._repeated(argument) for argument in run]))
            else:
                writers += [_optional(self._repeated(a)) if a.optional else self._repeated(a) for a in run]
        if len(writers) == 1:
            return writers[0]

        def write(values: Values, request: list[bytes]) -> None:
            for writer in writers:
                writer(values, request)

        return write

    def _repeated(self, argument: Argument) -> Writer:
        if not argument.multiple:
            return _after_token(argument.token, self._once(argument))
        is_counted = self._is_counted and argument.name != "arg"
        self._is_counted |= argument.kind == "key"  # XREAD has as many IDs as keys
        once = self._once(argument)
        if argument.repeats_token:
            once = _after_token(argument.token, once)

        def write(values: Values, request: list[bytes]) -> None:
            if not is_counted:
                values.count = _repeats(values)
            for _ in range(values.count):
                once(values, request)

        return write if argument.repeats_token else _after_token(argument.token, write)

    def _once(self, argument: Argument) -> Writer:
        if argument.kind == "pure-token":
            return lambda _values, _request: None
        if argument.kind == "block":
            return self.sequence(argument.parts)
        if argument.kind == "oneof":
            branches = [self.sequence([part]) for part in argument.parts]
            return lambda values, request: values.pick(branches)(values, request)
        if argument.name in self._announcing:
            self._is_counted = True
            return _announce
        if argument.name.startswith("vector"):
            return _vector
        source = self._source_of(argument)
        return lambda values, request: request.append(source(values))


def _vector(values: Values, request: list[bytes]) -> None:
    """The table has one argument here, whose form depends on the token before it."""
    form = request[-1].upper()
    request += [values.element()] if form == b"ELE" else values.vector(form == b"FP32")


def _after_token(token: str | None, writer: Writer) -> Writer:
    if token is None:
        return writer
    spellings = (*[token.encode()] * 7, token.swapcase().encode())

    def write(values: Values, request: list[bytes]) -> None:
        request.append(values.pick(spellings))
        writer(values, request)

    return write


def _optional(writer: Writer) -> Writer:
    def write(values: Values, request: list[bytes]) -> None:
        if values.random() < 0.65:
            writer(values, request)

    return write


def _options(writers: list[Writer]) -> Writer:
    """Some of the options in the table's order; now and then in any order, repeated or in conflict."""
    share = min(0.5, 1.2 / len(writers))

    def write(values: Values, request: list[bytes]) -> None:
        if values.is_edge():
            for _ in range(2 + values.below(2)):
                values.pick(writers)(values, request)
            return
        for writer in writers:
            if values.random() < share:
                writer(values, request)

    return write
