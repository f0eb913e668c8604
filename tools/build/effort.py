"""Tells the C compiler which functions of a translated module are worth its time.

Most of a module's C is not ours: Cython adds its helpers to each, a hundred and more, to import, to parse
arguments and to write tracebacks. Optimising them took longer than our own code. So a function is treated
according to who calls it, directly or not:

| called by | level |
|---|---|
| a `cdef` function, or a `def` with a loop | that of the module |
| Python alone | -O1 |
| the import of the module alone, or for a traceback | -O0 |
| nobody | it is left out |

A function that is not recognised keeps the level of the module.

Many helpers are the same in every module. They are compiled once, from a sample module, and the linker copies
them into the others. A module keeps its own copy of a helper that its hot code may inline.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Set

# Each compiler ignores the other's word. Clang has none for -O1.
# Without optimisation gcc keeps a function that nobody calls, unless it is inline.
UNOPTIMISED = 'inline __attribute__((optimize("O0"), optnone))'
# The only callers of a helper may be shared ones, so no warning says that it is unused.
LIGHTLY = '__attribute__((optimize("O1"), unused))'
FULLY = "__attribute__((unused))"
# If no file defines such a function, the link fails, and not the import.
LINKED = '__attribute__((visibility("hidden")))'

FUNCTION = re.compile(
    r"\n((?:CYTHON_UNUSED )?static [^;{}=(#]*\b(__[Pp]yx_\w+) ?\([^;{}]*)"  # its head, with its name
    r"(\{(?:.*\}(?=\n)|.*(?:\n(?!\}).*)*\n\}))"  # its body: in that line, or up to a brace that begins one
)
STATIC = re.compile(r"static (?:CYTHON_INLINE\s)?(?=[^;{}=(#]*\b(__[Pp]yx_\w+) ?\()")
MACRO = re.compile(r"#[ \t]*define[ \t]+(\w+)(.*(?:(?<=\\)\n.*)*)")
PROTOTYPE = re.compile(r"static [^;{}=]*\);")
DEFINED = re.compile(r"static\s[^;{}=(#]*\b(__[Pp]yx_\w+) ?[\[(=;]")
NAME = re.compile(r"__(?:[Pp]yx|PYX)_\w+")
LOOP = re.compile(r"\b(?:for|while) \(")
REFERENCE_COUNT = re.compile(r"\b(?:__Pyx|Py)_X?(INC|DEC)REF\(")

# How Cython's names begin.
CDEF = ("__pyx_f_", "__pyx_fuse_")
DEF = ("__pyx_pf_", "__pyx_gb_")
IMPORT = "__pyx_pymod_"
TRACEBACKS = {"__Pyx_AddTraceback", "__Pyx_WriteUnraisable"}

# The compiler inlines a short function unasked, such as the helper with which each `try` begins.
SHORT_BYTES = 500

Graph = defaultdict[str, set[str]]


class Translation:
    """A module's C, split into its functions and the text between them."""

    def __init__(self, code: str) -> None:
        parts = FUNCTION.split(code)
        self.between = parts[::4]
        self.functions = list(zip(parts[1::4], parts[2::4], parts[3::4], strict=True))  # head, name, body
        self.definitions: Graph = defaultdict(set)  # of functions and macros; several where there is an #if
        self.uses: Graph = defaultdict(set)
        for name, text in [
            *((name, head + body) for head, name, body in self.functions),
            *MACRO.findall(code),
        ]:
            self.definitions[name].add(text)
            self.uses[name].update(NAME.findall(text))
        outside = PROTOTYPE.sub("", MACRO.sub("", "\n".join(self.between)))
        irregular = "".join(head + body for head, _, body in self.functions if "#" in head)
        self.own = set(
            DEFINED.findall(outside + irregular)
        )  # variables, and functions that must stay as they are
        self.in_tables = set(NAME.findall(outside))  # where Python finds functions

    def shared_with(self, sample: Translation) -> set[str]:
        """The functions that reach no variable of the module, and only code that equals the sample's."""
        users: Graph = defaultdict(set)
        for user, names in self.uses.items():
            for name in names:
                users[name].add(user)
        different = {
            name for name, texts in self.definitions.items() if texts != sample.definitions.get(name)
        }
        return {name for _, name, _ in self.functions} - _reached(different | self.own, users)


def library(code: str) -> str:
    """The sample's C as a library: it exports what modules may share, and is no module itself."""
    sample = Translation(code)
    code = code.replace("__Pyx_PyMODINIT_FUNC PyInit_", "CYTHON_UNUSED static PyObject *PyInit_")
    return _linked(code, sample.shared_with(sample))


def marked(code: str, sample: Translation) -> str:
    """The same C, with a lower level for each function that needs less, and only declarations of the rest."""
    module = Translation(code)
    uses, in_tables = module.uses, module.in_tables
    ours = {name for _, name, body in module.functions if _is_hot(name, body)}
    hot = ours | _reached(ours & _reached(in_tables, uses), uses, TRACEBACKS)
    of_python = _reached({name for name in in_tables if not name.startswith(IMPORT)}, uses, TRACEBACKS)
    inlined = hot & {name for head, name, body in module.functions if _may_be_inlined(head, body)}
    defined = _reached(in_tables | ours | module.own, uses, module.shared_with(sample) - inlined)
    declared = {name for _, name, _ in module.functions} - defined

    result = [module.between[0]]
    for (head, name, body), after in zip(module.functions, module.between[1:], strict=True):
        if name in declared:
            function = f"{head};"
        elif name in ours:
            function = head + body
        elif name in hot:
            function = f"{FULLY} {head}{body}"
        elif name in of_python:
            function = f"{LIGHTLY} {head}{body}"
        else:
            function = f"{UNOPTIMISED} {head}{_plain(body)}"
        result.append(f"\n{function}{after}")
    return _linked("".join(result), declared)


def _is_hot(name: str, body: str) -> bool:
    return name.startswith(CDEF) or (name.startswith(DEF) and LOOP.search(body) is not None)


def _may_be_inlined(head: str, body: str) -> bool:
    return "CYTHON_INLINE" in head or len(body) < SHORT_BYTES


def _plain(body: str) -> str:
    """Without branch hints, caches for globals and inline reference counts: at -O0 they only add code."""
    body = body.replace("if (unlikely(", "if ((")
    body = body.replace("__Pyx_GetModuleGlobalName(", "__Pyx_GetModuleGlobalNameUncached(")
    return REFERENCE_COUNT.sub(lambda found: f"Py_{found[1].title()}Ref((PyObject *) ", body)


def _linked(code: str, functions: Set[str]) -> str:
    return STATIC.sub(lambda found: f"{LINKED} " if found[1] in functions else found[0], code)


def _reached(roots: Set[str], graph: Graph, avoided: Set[str] = frozenset()) -> set[str]:
    """These names and all that they lead to."""
    found: set[str] = set()
    while roots := roots - found - avoided:
        found |= roots
        roots = set().union(*(graph.get(name, ()) for name in roots))
    return found
