"""What a release offers by name, and the folders of tests/fixtures/releases.

    python tests/support/releases.py PORT > interface.json

describes the Shoal that Python imports, and its node on that port.
"""

import json
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import click
import redis

RELEASES = sorted(
    path for path in (Path(__file__).parents[1] / "fixtures/releases").iterdir() if path.is_dir()
)


def offered(folder: Path) -> dict[str, Any]:
    """The recorded interface of a release."""
    return dict(json.loads((folder / "interface.json").read_text()))


def recorded(path: Path) -> list[tuple[str, str]]:
    """The lines of a recording, each with its result, which is the indented line below it."""
    lines = path.read_text().splitlines()
    return [(line, result.removeprefix("  ")) for line, result in zip(lines[::2], lines[1::2], strict=True)]


def json_fields(document: Any, path: str = "") -> Iterator[str]:
    """The fields of a JSON document, as dotted paths. Addresses and node IDs are not fields."""
    if isinstance(document, list):
        for item in document:
            yield from json_fields(item, path)
    elif isinstance(document, dict):
        for name, value in document.items():
            if name.isidentifier() and len(name) < 40:
                yield path + name
                yield from json_fields(value, f"{path}{name}.")


def verbs(command: click.Command, path: str = "ctl") -> Iterator[tuple[str, list[str]]]:
    """Each verb with the flags that its help shows, their choices and their environment variables."""
    args: list[str] = []
    for option in command.params:
        if isinstance(option, click.Option) and not option.hidden:
            args += option.opts + option.secondary_opts + ([f"${option.envvar}"] if option.envvar else [])
        if isinstance(option.type, click.Choice):
            args += [f"{option.opts[-1]}={choice}" for choice in option.type.choices]
    yield path, args
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            yield from verbs(command.get_command(context, name), f"{path} {name}")


def _interface(port: int) -> dict[str, Any]:
    from ctl.cli import cli

    with redis.Redis(port=port, decode_responses=True, protocol=2) as node:
        commands = sorted(node.execute_command("COMMAND LIST"))
        directives = node.config_get("*")
    return {
        "commands": " ".join(commands),
        "directives": " ".join(sorted(directives)),
        "ctl": {verb: " ".join(args) for verb, args in verbs(cli)},
    }


if __name__ == "__main__":
    print(json.dumps(_interface(int(sys.argv[1])), indent=0))
