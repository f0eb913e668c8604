"""Long lists of positional arguments are easy to mix up, so constructors take most of theirs by keyword."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

pytestmark = pytest.mark.costly

ROOT = Path(__file__).parents[2]
PARAMETERS_MAX = 5  # of an __init__, without self
ARGUMENTS_MAX = 7  # of a call of any class: dataclasses, named tuples and compiled classes too
EXEMPT = {
    ("gossip/core.py", "Core"),  # a public signature
    ("node/observe/sections.py", "Derived"),  # takes *args
}
CLASS_NAME = re.compile(r"(.*\.)?_?[A-Z]\w*")


def long_constructors(source: str) -> Iterator[tuple[int, str]]:
    """Yields the line and the class of each declaration or call that exceeds its limit."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.ClassDef):
            for each in node.body:
                is_init = isinstance(each, ast.FunctionDef) and each.name == "__init__"
                if is_init and len(each.args.posonlyargs + each.args.args) - 1 > PARAMETERS_MAX:
                    yield each.lineno, node.name
        elif isinstance(node, ast.Call) and len(node.args) > ARGUMENTS_MAX:
            name = ast.unparse(node.func)
            if CLASS_NAME.fullmatch(name):
                yield node.lineno, name


@pytest.mark.parametrize("package", ["node", "gossip", "ctl", "shoal"])
def test_no_constructor_takes_many_positional_arguments(package: str) -> None:
    found = [
        f"{path}:{line}: {name}"
        for path in (ROOT / package).rglob("*.py")
        for line, name in long_constructors(path.read_text(encoding="utf-8"))
        if (path.relative_to(ROOT).as_posix(), name) not in EXEMPT
    ]
    assert not found, "use keyword arguments:\n" + "\n".join(found)


def test_declarations_and_calls_are_both_found() -> None:
    source = "class A:\n def __init__(self, a, b, c, d, e, f): ...\nm.B(1, 2, 3, 4, 5, 6, 7, 8)"
    assert list(long_constructors(source)) == [(2, "A"), (3, "m.B")]
    assert not list(long_constructors(source.replace(" f)", " *, f)").replace("8", "h=8")))
