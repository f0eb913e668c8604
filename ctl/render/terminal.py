"""The console for all of rich's output; it escapes terminal control characters."""

from __future__ import annotations

from collections.abc import Iterable

from rich.console import Console, ConsoleOptions, RenderableType
from rich.segment import Segment
from rich.text import Text

from ctl.text import shown


class CleanConsole(Console):
    def render(self, renderable: RenderableType, options: ConsoleOptions | None = None) -> Iterable[Segment]:
        for segment in super().render(renderable, options):
            yield segment if segment.control else Segment(shown(segment.text), segment.style)


def warn(console: Console, text: str) -> None:
    """Prints a warning after a `!` mark, wrapped and indented if it is long."""
    lines = Text(text, style="yellow").wrap(console, max(console.width - 5, 10))
    for number, line in enumerate(lines):
        line.rstrip()
        console.print(Text("     " if number else "  !  ", style="yellow").append(line))
