"""Cuts a failing sequence down to the steps that the failure needs, and prints requests."""

import re
from collections.abc import Callable, Sequence

_PLAIN = re.compile(rb"[!#-&(-\[\]-~]+")
_LONGEST_ARGUMENT = 80
_MOST_ARGUMENTS = 40


def shrink[T](steps: Sequence[T], fails: Callable[[list[T]], object]) -> list[T]:
    """A part of `steps` for which `fails` is still true, and from which no single step can be left out."""
    kept = list(steps)
    chunk = max(len(kept) // 2, 1)
    while True:
        before, start = len(kept), 0
        while start < len(kept):
            fewer = kept[:start] + kept[start + chunk :]
            if fails(fewer):
                kept = fewer
            else:
                start += chunk
        if chunk == 1 and len(kept) == before:
            return kept
        chunk = max(min(chunk, len(kept)) // 2, 1)


def shown(request: Sequence[bytes]) -> str:
    """A request on one line, with long arguments and long lists of them abbreviated."""
    arguments = [_shown(argument) for argument in request]
    if len(arguments) > _MOST_ARGUMENTS:
        arguments[12:-6] = [f"<{len(arguments) - 18} more>"]
    return " ".join(arguments)


def _shown(argument: bytes) -> str:
    if len(argument) > _LONGEST_ARGUMENT:
        return f"{_shown(argument[:16])}<{len(argument)} bytes>"
    return argument.decode() if _PLAIN.fullmatch(argument) else repr(argument)[1:]
