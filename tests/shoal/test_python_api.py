"""Python code that was written for the last release finds the same names, and its calls still fit."""

import json
from pathlib import Path

import pytest

from python_api import Graph, Tree, accepts, differences
from releases import RELEASES


@pytest.fixture(scope="module")
def current() -> Graph:
    return Tree(Path(__file__).parents[2]).graph


@pytest.mark.parametrize("release", RELEASES, ids=lambda path: path.name)
def test_names_and_signatures_are_kept(release: Path, current: Graph) -> None:
    recorded = json.loads((release / "python.json").read_text())
    assert list(differences(recorded, current)) == []


@pytest.mark.parametrize("new", ["(a b= * c=)", "(a= b= d= * e= c=)", "(a b= c=)", "(a b= *args c= **)"])
def test_additions_are_compatible(new: str) -> None:
    assert accepts("(a b= * c=)", new)


@pytest.mark.parametrize(
    "new", ["", "(a b=)", "(a b * c=)", "(x b= * c=)", "(a d= b= * c=)", "(a * b= c=)", "(a b= * c= d)"]
)
def test_other_changes_are_not(new: str) -> None:
    assert not accepts("(a b= * c=)", new)
