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
them into the others. A module keeps its own copy of a helper that its hot code may inline. Shared helpers
find the module's variables, such as its dictionary and its strings, in a table of addresses.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Set
from functools import cache, cached_property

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
REFERENCE_COUNT = re.compile(r"(?:__Pyx|Py(?<!\wPy))_X?(INC|DEC)REF\(")
ERROR = re.compile(r"__PYX_ERR\(0, (\d+), (\w+)\)")
ERROR_EXIT = re.compile(r"_error:;\n(?:\s*__Pyx_XDECREF\(.*\n)+")
# A use of a variable that has the same type in every module.
VARIABLE = re.compile(
    r"__(?:pyx_mstate_global->__pyx_(?:d|b|cython_runtime|code_cache|(?:empty|n_u|kp_u|umethod)_\w*)"
    r"|pyx_(?:m|cfilenm)(?! =| \()|Pyx_MODULE_NAME(?! \"))\b"
)
# These look like a module's own, but are constant, or exist only for MSVC or the limited API.
NOT_OWN = {"__Pyx_UnboundCMethod_Def", "__pyx_atomic_int_cmp_exchange", "__Pyx_cached_runtime_version"}
LIMITED_API_ONLY = "__pyx_mstate_global->__Pyx_PyFrozenDictType"
ADDRESSES = f"{LINKED} const void *const __pyx_addresses[]"
AFTER_HEADERS = "/* #### Code section: filename_table"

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
        self.variables: Graph = defaultdict(set)  # that a function or macro uses
        for name, text in [
            *((name, head + body) for head, name, body in self.functions),
            *MACRO.findall(code),
        ]:
            self.definitions[name].add(text)
            names, variables = _names_in(text)
            self.uses[name] |= names
            self.variables[name] |= variables
        outside = PROTOTYPE.sub("", MACRO.sub("", "\n".join(self.between)))
        irregular = "".join(head + body for head, _, body in self.functions if "#" in head)
        self.own = set(
            DEFINED.findall(outside + irregular)
        )  # variables, and functions that must stay as they are
        self.in_tables = set(NAME.findall(outside))  # where Python finds functions

    @cached_property
    def users(self) -> Graph:
        users: Graph = defaultdict(set)
        for user, names in self.uses.items():
            for name in names:
                users[name].add(user)
        return users

    @cached_property
    def addressed(self) -> list[str]:
        """For the sample: the variables in the table of addresses, in its order."""
        return sorted(set().union(*self.variables.values()))

    def shared_with(self, sample: Translation) -> set[str]:
        """The functions that reach only code that equals the sample's, and no variable outside the table."""
        different = {
            name for name, texts in self.definitions.items() if texts != sample.definitions.get(name)
        }
        return {name for _, name, _ in self.functions} - _reached(
            different | (self.own - NOT_OWN), self.users
        )


def library(code: str, sample: Translation) -> str:
    """The sample's C as a library: it exports what modules may share, and is no module itself."""

    def from_table(found: re.Match[str]) -> str:
        address = f"__pyx_addresses[{sample.addressed.index(found[0])}]"
        if found[0] == "__Pyx_MODULE_NAME":
            return f"((const char *) {address})"
        return f"(*(__typeof__(&{found[0]})) {address})"

    code = VARIABLE.sub(from_table, code).replace(AFTER_HEADERS, f"extern {ADDRESSES};\n{AFTER_HEADERS}")
    code = code.replace("__pyx_cfilenm =", "__pyx_cfilenm CYTHON_UNUSED =")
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
    inlined |= hot & _reached({name for name, used in module.variables.items() if used}, module.users)
    defined = _reached(in_tables | ours | module.own, uses, module.shared_with(sample) - inlined)
    declared = {name for _, name, _ in module.functions} - defined

    result = [module.between[0]]
    for (head, name, body), after in zip(module.functions, module.between[1:], strict=True):
        if name in declared:
            function = f"{head};"
        elif name in ours:
            function = head + _short_error_exits(body)
        elif name in hot:
            function = f"{FULLY} {head}{body}"
        elif name in of_python:
            function = f"{LIGHTLY} {head}{_short_error_exits(body)}"
        else:
            function = f"{UNOPTIMISED} {head}{_plain(body)}"
        result.append(f"\n{function}{after}")
    return _linked("".join(result), declared) + _addresses(module, sample)


@cache  # a fork finds the helpers of the sample here
def _names_in(text: str) -> tuple[set[str], set[str]]:
    """Returns Cython's names in a piece of C, and apart from them the variables of the table."""
    rest = VARIABLE.sub("", text).replace(LIMITED_API_ONLY, "")
    return set(NAME.findall(rest)), set(VARIABLE.findall(text))


def _addresses(module: Translation, sample: Translation) -> str:
    used = set(module.addressed)
    rows = ", ".join(f"&{variable}" if variable in used else "NULL" for variable in sample.addressed)
    return f"{ADDRESSES} = {{{rows}}};\n"


def _short_error_exits(body: str) -> str:
    """Releases temporaries by calls after an exception. gcc would copy inline code for each way to fail."""
    return ERROR_EXIT.sub(lambda found: _counting_by_calls(found[0]), body)


def _is_hot(name: str, body: str) -> bool:
    return name.startswith(CDEF) or (name.startswith(DEF) and LOOP.search(body) is not None)


def _may_be_inlined(head: str, body: str) -> bool:
    return "CYTHON_INLINE" in head or len(body) < SHORT_BYTES


def _plain(body: str) -> str:
    """Without branch hints, caches for globals and inline reference counts: at -O0 they only add code."""
    body = body.replace("if (unlikely(", "if ((")
    body = body.replace("__Pyx_GetModuleGlobalName(", "__Pyx_GetModuleGlobalNameUncached(")
    body = body.replace("__pyx_mstate_global->", "__pyx_mstate_global_static.")
    if body.count("__PYX_ERR(") == body.count("__PYX_ERR(0,"):  # all positions are in the module's own file
        body = body.replace("__pyx_filename = NULL;", "__pyx_filename = __pyx_f[0]; (void) __pyx_filename;")
        body = body.replace("int __pyx_clineno", "CYTHON_UNUSED int __pyx_clineno")
        body = body.replace("int __pyx_lineno", "CYTHON_UNUSED int __pyx_lineno")
        body = ERROR.sub(r"{__pyx_lineno = \1; goto \2;}", body)
    return _counting_by_calls(body)


def _counting_by_calls(code: str) -> str:
    return REFERENCE_COUNT.sub(lambda found: f"Py_{found[1].title()}Ref((PyObject *) ", code)


def _linked(code: str, functions: Set[str]) -> str:
    code = code.replace("CYTHON_INLINE\nstatic ", "static CYTHON_INLINE ")
    code = code.replace("static PyMethodDef __Pyx_Unbound", "CYTHON_UNUSED static PyMethodDef __Pyx_Unbound")
    return STATIC.sub(lambda found: f"{LINKED} " if found[1] in functions else found[0], code)


def _reached(roots: Set[str], graph: Graph, avoided: Set[str] = frozenset()) -> set[str]:
    """These names and all that they lead to."""
    found: set[str] = set()
    while roots := roots - found - avoided:
        found |= roots
        roots = set().union(*(graph.get(name, ()) for name in roots))
    return found
