"""Tells the C compiler which functions of a translated module are worth its time.

Most of a module's C is not ours: Cython adds its helpers to each, a hundred and more, to import, to parse
arguments and to write tracebacks. Optimising them took longer than our own code. So a function is treated
according to who calls it, directly or not:

| called by | level |
|---|---|
| a `cdef` function, or a `def` with a loop | that of the module |
| Python alone | -O1 |
| the import of the module alone, or for a traceback | -O0 |

A function that is not recognised keeps the level of the module.
"""

from __future__ import annotations

import re
from collections import defaultdict

# Each compiler ignores the other's word. Clang has none for -O1.
# Without optimisation gcc keeps a function that nobody calls, unless it is inline.
UNOPTIMISED = 'inline __attribute__((optimize("O0"), optnone))'
LIGHTLY = '__attribute__((optimize("O1")))'

FUNCTION = re.compile(
    r"\n((?:CYTHON_UNUSED )?static [^;{}=(#]*\b(__[Pp]yx_\w+) ?\([^;{}]*)"  # its head, with its name
    r"(\{(?:.*\}(?=\n)|.*(?:\n(?!\}).*)*\n\}))"  # its body: in that line, or up to a brace that begins one
)
MACRO = re.compile(r"#[ \t]*define[ \t]+(\w+)(.*(?:(?<=\\)\n.*)*)")
PROTOTYPE = re.compile(r"static [^;{}=]*\);")
NAME = re.compile(r"__[Pp]yx_\w+")
LOOP = re.compile(r"\b(?:for|while) \(")

# How Cython's names begin.
CDEF = ("__pyx_f_", "__pyx_fuse_")
DEF = ("__pyx_pf_", "__pyx_gb_")
IMPORT = "__pyx_pymod_"
TRACEBACKS = {"__Pyx_AddTraceback", "__Pyx_WriteUnraisable"}


def marked(code: str) -> str:
    """The same C, with an attribute on each function that needs less than the level of the module."""
    parts = FUNCTION.split(code)
    between, heads, names, bodies = (parts[start::4] for start in range(4))
    outside = "\n".join(between)
    uses: defaultdict[str, set[str]] = defaultdict(set)
    for name, text in [*zip(names, bodies, strict=True), *MACRO.findall(code)]:
        uses[name].update(NAME.findall(text))

    in_tables = set(NAME.findall(PROTOTYPE.sub("", MACRO.sub("", outside))))  # where Python finds functions
    ours = {name for name, body in zip(names, bodies, strict=True) if _is_hot(name, body)}
    called = ours & _reached(in_tables, uses)  # declarations bring many inline functions that are not
    hot = ours | _reached(called, uses)
    of_python = _reached({name for name in in_tables if not name.startswith(IMPORT)}, uses)

    result = [between[0]]
    for head, name, body, after in zip(heads, names, bodies, between[1:], strict=True):
        if name in hot:
            function = head + body
        elif name in of_python:
            function = f"{LIGHTLY} {head}{body}"
        else:
            function = f"{UNOPTIMISED} {head}{_plain(body)}"
        result.append(f"\n{function}{after}")
    return "".join(result)


def _is_hot(name: str, body: str) -> bool:
    return name.startswith(CDEF) or (name.startswith(DEF) and LOOP.search(body) is not None)


def _plain(body: str) -> str:
    """Without hints for branches and caches for globals: unoptimised, they are only more code."""
    unhinted = body.replace("if (unlikely(", "if ((")
    return unhinted.replace("__Pyx_GetModuleGlobalName(", "__Pyx_GetModuleGlobalNameUncached(")


def _reached(roots: set[str], uses: defaultdict[str, set[str]]) -> set[str]:
    """These names and all that they use, but for tracebacks."""
    found: set[str] = set()
    while roots := roots - found - TRACEBACKS:
        found |= roots
        roots = set().union(*(uses[name] for name in roots))
    return found
