"""What type checkers are told of compiled modules is there."""

import ast
import importlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

ROOT = Path(__file__).parents[2]
STUBS = sorted((ROOT / "node").glob("**/*.pyi"))


def missing(body: list[ast.stmt], owner: Any) -> Iterator[str]:
    """What `owner` lacks of a stub. Protocols are for checkers alone."""
    for each in body:
        match each:
            case ast.ClassDef(name=name, bases=[ast.Name(id="Protocol")]):
                continue
            case ast.ClassDef(name=name, body=inner) if hasattr(owner, name):
                yield from (f"{name}.{lacking}" for lacking in missing(inner, getattr(owner, name)))
            case (
                ast.ClassDef(name=name) | ast.FunctionDef(name=name) | ast.AnnAssign(target=ast.Name(id=name))
            ):
                if not hasattr(owner, name):
                    yield name


@pytest.mark.parametrize("stub", STUBS, ids=lambda path: str(path.relative_to(ROOT)))
def test_what_a_stub_has_is_there(stub: Path) -> None:
    module = importlib.import_module(".".join(stub.relative_to(ROOT).with_suffix("").parts))
    assert list(missing(ast.parse(stub.read_text()).body, module)) == []
