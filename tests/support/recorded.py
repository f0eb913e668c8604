"""The commands of the newest servers, as COMMAND and COMMAND DOCS of the running ones report them."""

import json
from functools import cache
from pathlib import Path
from typing import Any

_REFERENCE = Path(__file__).parents[1] / "fixtures" / "reference"


def recorded_commands() -> list[dict[str, Any]]:
    """All of Redis 8.8, and what Valkey 9.1 alone has; containers hold their subcommands."""
    files = (_REFERENCE / "redis-8.8.json", _REFERENCE / "valkey-9.1.json")
    return [command for path in files for command in json.loads(path.read_text())]


@cache
def module_commands() -> dict[str, dict[str, Any]]:
    """By lower-case name, the commands of the modules that Redis 8 ships. The peers here run without them."""
    return {
        each["name"].lower(): each for each in json.loads((_REFERENCE / "redis-modules.json").read_text())
    }
