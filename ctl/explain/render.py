"""An explanation as sentences with their evidence below."""

from rich.console import Console
from rich.text import Text

from ctl.core.render.json_output import Json
from ctl.core.render.terminal import verbatim
from ctl.explain.plan.slot import Explanation
from ctl.text import one_line

MARKS = {"plain": ("·", "dim"), "good": ("✓", "green"), "bad": ("!", "bold red")}


def print_explanation(console: Console, explanation: Explanation) -> None:
    for statement in explanation.statements:
        mark, style = MARKS[statement.tone]
        text_of = verbatim if statement.quotes_key else Text
        sentence = text_of(one_line(statement.text), "not bold not dim default")
        console.print(Text(f"{mark} ", style=style).append(sentence))
        for line in statement.evidence:
            console.print(text_of(f"    {one_line(line)}", "dim"))


def document(explanation: Explanation) -> dict[str, Json]:
    return {
        "kind": explanation.kind,
        "subject": explanation.subject,
        **explanation.facts,
        "statements": [
            {"text": each.text, "tone": each.tone, "evidence": each.evidence}
            for each in explanation.statements
        ],
    }
