"""The console for all of rich's output; it escapes terminal control characters."""

from __future__ import annotations

from collections.abc import Iterable

from rich.console import Console, ConsoleOptions, RenderableType
from rich.segment import Segment
from rich.text import Span, Text

from ctl.render.program_name import as_typed, edits
from ctl.text import shown


class EscapingConsole(Console):
    def render(self, renderable: RenderableType, options: ConsoleOptions | None = None) -> Iterable[Segment]:
        if isinstance(renderable, Text):
            renderable = _as_typed(renderable)
        for segment in super().render(renderable, options):
            yield segment if segment.control else Segment(shown(segment.text), segment.style)


def _as_typed(text: Text) -> Text:
    """`as_typed` for text with styles, before it is wrapped."""
    if not (changes := edits(text.plain)):
        return text

    def moved(offset: int) -> int:
        return offset + sum(len(new) - (end - start) for start, end, new in changes if end <= offset)

    typed = text.blank_copy(as_typed(text.plain))
    typed.spans = [Span(moved(start), moved(end), style) for start, end, style in text.spans]
    return typed


def warn(console: Console, text: str) -> None:
    """Prints a warning after a `!` mark, wrapped and indented if it is long."""
    lines = Text(as_typed(text), style="yellow").wrap(console, max(console.width - 5, 10))
    for number, line in enumerate(lines):
        line.rstrip()
        console.print(Text("     " if number else "  !  ", style="yellow").append(line))
