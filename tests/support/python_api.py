"""The Python names that the manual shows, with their signatures in a source tree.

    python tests/support/python_api.py TREE > python.json

It reads .py and .pyi files and imports nothing, so a release need not be built. The result is a graph. Its
nodes are modules and classes. Each member has its parameters, if it is callable, and the class that its
annotation leads to: `"read": "(key) node.modules.values.Hash"`. Two graphs are compared along their paths,
so a class may move or change its name.
"""

import ast
import json
import sys
from collections import deque
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

Graph = dict[str, dict[str, str]]

_ENTRY_POINTS = ("node.modules.api", "shoal.testing", "shoal.pytest_plugin")
_PROTOCOLS = {"__len__", "__iter__", "__contains__", "__getitem__", "__enter__", "__exit__", "__call__"}
# The manual refers to these files for their classes' members. Of other classes it shows only a few.
_PUBLIC_MODULES = ("node.modules.values", "shoal.testing")
_SHOWN = {
    "ModuleCall": "changed db limits now_ms peek read remove reply rewrite slot",
    "ModuleDatabase": "clear_deadline deadline put set_deadline update",
    "Commands": "call reply",
    "Encoder": "map null",
    "EventClass": "GENERIC HASH LIST SET STREAM STRING ZSET",
    "Route": "ANYWHERE HERE",
}
_FOR_ANNOTATIONS = {"ModuleCall", "Commands", "Server", "Setup"}  # programs never construct them
_FUNCTION = ast.FunctionDef | ast.AsyncFunctionDef


class Definition(NamedTuple):
    """`node` is a class, a function, or an expression that shows a variable's type."""

    module: str
    node: ast.AST


class Tree:
    def __init__(self, root: Path) -> None:
        self._root = root
        self._scopes: dict[str, dict[str, ast.AST]] = {}
        self.graph: Graph = {}
        self.graph[""] = {name: name for name in _ENTRY_POINTS}
        for name in _ENTRY_POINTS:
            self._add(name, self._exports(name))

    def _scope(self, module: str) -> dict[str, ast.AST]:
        """The names that a module defines or imports; none if it is not in the tree."""
        if module not in self._scopes:
            paths = [self._root / (module.replace(".", "/") + end) for end in (".pyi", ".py", "/__init__.py")]
            text = next((path.read_text() for path in paths if path.exists()), "")
            self._scopes[module] = dict(_bindings(ast.parse(text).body))
        return self._scopes[module]

    def _find(self, module: str, name: str) -> Definition | None:
        node = self._scope(module).get(name)
        if isinstance(node, ast.ImportFrom):
            return self._find(node.module, node.names[0].name)
        if isinstance(node, ast.Name) and (aliased := self._find(module, node.id)):
            return aliased
        return node and Definition(module, node)

    def _exports(self, module: str) -> dict[str, Definition]:
        scope = self._scope(module)
        fixtures = [name for name in scope if name.startswith("shoal_")]
        names = ast.literal_eval(scope["__all__"]) if "__all__" in scope else fixtures
        return {name: each for name in names if (each := self._find(module, name))}

    def _class_in(self, module: str, expression: ast.AST | None) -> Definition | None:
        """The first class of the tree that an annotation names, or that an expression calls."""
        expression = expression.func if isinstance(expression, ast.Call) else expression
        for node in ast.walk(expression) if expression else ():
            found = self._find(module, node.id) if isinstance(node, ast.Name) else None
            if found and isinstance(found.node, ast.ClassDef):
                return found
        return None

    def _members(self, kind: Definition) -> dict[str, Definition]:
        """With those of its bases, and of the attribute that its `__getattr__` forwards to."""
        module, node = kind
        members: dict[str, Definition] = {}
        for base in reversed(node.bases):
            if found := self._class_in(module, base):
                members |= self._members(found)
        own = dict(_bindings(node.body))
        for name, value in _attributes(own["__init__"]) if "__init__" in own else ():
            if name not in members or self._class_in(module, value):
                own.setdefault(name, value)
        members |= {name: Definition(module, value) for name, value in own.items()}
        if "__getattr__" in own:
            wrapped = own["__getattr__"].body[-1].value.args[0].attr
            members = self._members(self._class_in(*members[wrapped])) | members
        return members

    def _add(self, name: str, members: dict[str, Definition]) -> None:
        self.graph[name] = described = {}
        for member, (module, node) in sorted(members.items()):
            if member.startswith("_") and member not in _PROTOCOLS:
                continue
            if isinstance(node, ast.ClassDef):
                kind = Definition(module, node)
                constructor = self._members(kind).get("__init__")
                signature = _parameters(constructor.node) if constructor else _fields(node)
                signature *= node.name not in _FOR_ANNOTATIONS
            elif isinstance(node, _FUNCTION):
                kind, signature = self._class_in(module, node.returns), _parameters(node)
            else:
                kind, signature = self._class_in(module, node), ""
            shown = self._shown(kind) if kind else {}
            target = f"{kind.module}.{kind.node.name}" if shown else ""
            described[member] = f"{signature} {target}".strip()
            if target not in self.graph:
                self._add(target, shown)

    def _shown(self, kind: Definition) -> dict[str, Definition]:
        listed = _SHOWN.get(kind.node.name, "").split()
        listed += _PROTOCOLS if kind.module.startswith(_PUBLIC_MODULES) else ()
        return {
            name: each
            for name, each in self._members(kind).items()
            if name in listed or each.module.startswith(_PUBLIC_MODULES)
        }


def _bindings(body: list[ast.stmt]) -> Iterator[tuple[str, ast.AST]]:
    for node in body:
        match node:
            case ast.FunctionDef(decorator_list=[ast.Attribute(attr="setter")]):
                continue
            case ast.ClassDef() | ast.FunctionDef() | ast.AsyncFunctionDef():
                yield node.name, node
            case ast.ImportFrom():
                for alias in node.names:
                    yield alias.asname or alias.name, ast.ImportFrom(node.module, [alias], 0)
            case ast.If():
                yield from _bindings(node.body)
            case _:
                yield from ((name.id, value) for name, value in _assigned(node) if isinstance(name, ast.Name))


def _assigned(node: ast.AST) -> Iterator[tuple[ast.AST, ast.AST]]:
    """Each target, with its annotation or else its value."""
    if isinstance(node, ast.AnnAssign):
        yield node.target, node.annotation
    for target in node.targets if isinstance(node, ast.Assign) else ():
        if isinstance(target, ast.Tuple):
            unknown = [ast.Constant(None)] * len(target.elts)
            yield from zip(target.elts, getattr(node.value, "elts", unknown), strict=True)
        else:
            yield target, node.value


def _attributes(constructor: ast.FunctionDef) -> Iterator[tuple[str, ast.AST]]:
    annotations = {arg.arg: arg.annotation for arg in ast.walk(constructor.args) if isinstance(arg, ast.arg)}
    for node in ast.walk(constructor):
        for target, value in _assigned(node):
            if isinstance(target, ast.Attribute) and getattr(target.value, "id", "") == "self":
                yield target.attr, annotations.get(getattr(value, "id", "")) or value


def _parameters(function: ast.FunctionDef) -> str:
    """Optional ones end in `=`. Nobody calls a property or a fixture."""
    if any(word in ast.unparse(each) for each in function.decorator_list for word in ("property", "fixture")):
        return ""
    args = function.args
    positional = [arg.arg for arg in (*args.posonlyargs, *args.args) if arg.arg not in ("self", "cls")]
    required = len(positional) - len(args.defaults)
    names = [name + "=" * (at >= required) for at, name in enumerate(positional)]
    names += ["*args"] if args.vararg else ["*"] if args.kwonlyargs else []
    names += [
        arg.arg + "=" * bool(value) for arg, value in zip(args.kwonlyargs, args.kw_defaults, strict=True)
    ]
    return f"({' '.join(names + ['**'] * bool(args.kwarg))})"


def _fields(kind: ast.ClassDef) -> str:
    """The parameters of a dataclass or a named tuple."""
    head = " ".join(map(ast.unparse, [*kind.decorator_list, *kind.bases]))
    fields = [
        each.target.id + "=" * bool(each.value) for each in kind.body if isinstance(each, ast.AnnAssign)
    ]
    return f"({' '.join(fields)})" if "dataclass" in head or "NamedTuple" in head else "()"


def accepts(old: str, new: str) -> bool:
    """Whether every call that fits the old signature fits the new one, with the same meaning."""
    if not old or not new:
        return old == new
    before, now = old[1:-1].split(), new[1:-1].split()
    positional, still = (each[1:-1].partition("*")[0].replace("=", "").split() for each in (old, new))
    return (
        (positional == still if "*args" in before else positional == still[: len(positional)])
        and all(name in now or f"{name}=" in now for name in before if name != "*")
        and all(name in before for name in now if name.isidentifier())
    )


def differences(old: Graph, new: Graph) -> Iterator[str]:
    """What `new` lacks or no longer accepts."""
    waiting, seen = deque([("", "", "")]), set()
    while waiting:
        path, before, now = waiting.popleft()
        title = before.rpartition(".")[2]
        if (before, now) in seen:
            continue
        seen.add((before, now))
        for name, described in old[before].items():
            if name not in new[now]:
                yield f"{title}.{name} is missing: {path}{name}"
                continue
            (signature, kind), (new_signature, new_kind) = _split(described), _split(new[now][name])
            if not accepts(signature, new_signature):
                yield f"{title}.{name} was {signature!r}, is {new_signature!r}: {path}{name}"
            if kind and new_kind:
                waiting.append((f"{path}{name}.", kind, new_kind))


def _split(described: str) -> tuple[str, str]:
    signature, end, kind = described.rpartition(")")
    return signature + end, kind.strip()


if __name__ == "__main__":
    lines = [json.dumps({name: members})[1:-1] for name, members in Tree(Path(sys.argv[1])).graph.items()]
    print("{\n" + ",\n".join(lines) + "\n}")
