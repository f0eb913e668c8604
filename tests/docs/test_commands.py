"""Every command of ctl that a page names is there, with the options that the page gives it."""

import re
from pathlib import Path

import click
import pytest

from ctl.cli import cli

ROOT = Path(__file__).parents[2]
PAGES = [
    str(path.relative_to(ROOT))
    for pattern in ("*.md", "ctl/*.md", "deploy/*.md", "docs/**/*.md", "examples/*.md")
    for path in sorted(ROOT.glob(pattern))
]
COMMAND = re.compile(r"\bctl (cluster|sentinel|drill) ([a-z][^`\n#]*)")
OTHER_VERB = re.compile(r" \| (?=[a-z])")
END = re.compile(r"  | -- | \| sed ")
OPTION = re.compile(r"(?<![\w-])--?[a-z][a-z-]*")


def unknown(page: str) -> list[str]:
    """A line may name several verbs, `ctl cluster status | nodes`; what follows ` -- ` is for nodes, and two
    spaces or a pipe to sed end the command.
    """
    wrong = []
    for group_name, args in COMMAND.findall((ROOT / page).read_text()):
        group = cli.commands[group_name]
        assert isinstance(group, click.Group)
        for one in OTHER_VERB.split(END.split(args)[0]):
            verb = re.split(r"[^a-z-]", one)[0]
            command = group.get_command(click.Context(group), verb)
            known = {name for option in command.params for name in option.opts} if command else set()
            if command is None or set(OPTION.findall(one)) - known - {"--help"}:
                wrong.append(f"ctl {group_name} {one.strip()}")
    return wrong


@pytest.mark.parametrize("page", PAGES)
def test_commands_that_a_page_names_are_there(page: str) -> None:
    assert unknown(page) == []
