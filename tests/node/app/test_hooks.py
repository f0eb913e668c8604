"""What a part needs of another must be handed over: no public callback of a built node does its default."""

import gc
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from types import FunctionType

import pytest

from node.app.node import Node
from node.config.config import Config
from node.config.table import CLUSTER_ENABLED, SAVE

PACKAGES = ("node", "gossip", "ctl")


def parts_of(node: Node) -> Iterator[object]:
    """The node, and every object of the project that it reaches, but not through what other modules hold."""
    others = [module for name, module in sys.modules.items() if name.partition(".")[0] not in PACKAGES]
    seen: dict[int, object] = {id(vars(module)): None for module in others} | {id(node): node}
    reached: list[object] = [node]
    while reached:
        for other in gc.get_referents(reached.pop()):
            if id(other) in seen or isinstance(other, type | str | bytes | int):
                continue
            seen[id(other)] = other
            reached.append(other)
    return (each for each in seen.values() if type(each).__module__.startswith("node."))


def attributes_of(part: object) -> dict[str, object]:
    names = [name for kind in type(part).__mro__ for name in getattr(kind, "__slots__", ())]
    return {name: getattr(part, name) for name in names if hasattr(part, name)} | getattr(
        part, "__dict__", {}
    )


def is_default(part: object, value: object) -> bool:
    """Whether it is a function that the part's own module made for want of a better one."""
    if not isinstance(value, FunctionType) or value.__module__ != type(part).__module__:
        return False
    return "__init__.<locals>" in value.__qualname__ or value.__name__.startswith(
        ("_allow", "_ignore", "_no")
    )


@pytest.mark.parametrize("in_cluster", [False, True])
def test_no_callback_of_a_built_node_is_left_at_its_default(in_cluster: bool, tmp_path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    config = Config()
    config.store(SAVE, ())
    config.store(CLUSTER_ENABLED, in_cluster)
    forgotten = {
        f"{type(part).__module__}.{type(part).__name__}.{name}"
        for part in parts_of(Node(config))
        for name, value in attributes_of(part).items()
        if not name.startswith("_") and is_default(part, value)
    }
    assert forgotten == set()


# `self.on_change: Callable[[], None] = lambda: None`, and the same as a field of a dataclass
SILENT = re.compile(
    r"^ +(?:self\.[a-z]\w*: .*Callable.* = lambda|[a-z]\w*: .*Callable.*field\(default=)", re.M
)


def test_no_public_callback_attribute_does_nothing_by_default() -> None:
    """It is a constructor's argument, or a list of those who want to hear of an event."""
    root = Path(__file__).parents[3]
    sources = [path for package in PACKAGES for path in (root / package).rglob("*.py")]
    silent = {
        f"{path.relative_to(root)}: {line.strip()}"
        for path in sources
        if "testing" not in path.parts
        for line in SILENT.findall(path.read_text())
    }
    assert silent == set()
