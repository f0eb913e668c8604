"""The recipes of CONTRIBUTING.md import only what exists."""

import re
from importlib import import_module
from pathlib import Path

PAGE = Path(__file__).parents[2] / "CONTRIBUTING.md"
ADDED_BY_THE_READER = {"GREETING"}


def test_imported_names_exist() -> None:
    missing = {
        name
        for module, names in re.findall(r"(?m)^from (\S+) import (.+)", PAGE.read_text())
        for name in names.split(", ")
        if not hasattr(import_module(module), name)
    }
    assert missing == ADDED_BY_THE_READER
