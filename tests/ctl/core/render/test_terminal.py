"""Hints on a console name the command that the user typed."""

import io

import click
import pytest
from rich.text import Text

from ctl.core.render.console import say
from ctl.core.render.terminal import EscapingConsole, verbatim


@pytest.mark.parametrize("name", ["shoal", "ctl"])
def test_hints_keep_their_styles(name: str) -> None:
    output = io.StringIO()
    console = EscapingConsole(file=output, force_terminal=True, color_system="standard")
    with click.Context(click.Command(name), info_name=name):
        console.print(Text("ctl cluster fix").append(" or ", "bold").append("ctl drill kill", "dim"))
    assert output.getvalue() == f"{name} cluster fix\x1b[1m or \x1b[0m\x1b[2m{name} drill kill\x1b[0m\n"


def test_data_and_other_words_are_left_alone(capsys: pytest.CaptureFixture[str]) -> None:
    others = "ctl lost its lock; systemctl cluster; /bin/ctl cluster"
    with click.Context(click.Command("shoal"), info_name="shoal"):
        say("ctl cluster fix")
        say(others, err=True)
    assert capsys.readouterr() == ("ctl cluster fix\n", f"{others}\n")


def test_a_hint_beside_verbatim_text_is_still_adapted() -> None:
    output = io.StringIO()
    with click.Context(click.Command("shoal"), info_name="shoal"):
        EscapingConsole(file=output).print(verbatim("ctl cluster fix").append(": ctl cluster fix"))
    assert output.getvalue() == "ctl cluster fix: shoal cluster fix\n"
