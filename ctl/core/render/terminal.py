"""The console for all of rich's output; it escapes terminal control characters."""

from collections.abc import Iterable

from rich.console import Console, ConsoleOptions, RenderableType
from rich.segment import Segment
from rich.style import Style
from rich.text import Span, Text

from ctl.core.render.program_name import as_typed, edited, edits
from ctl.text import shown

_VERBATIM = Style(meta={"verbatim": True})


def verbatim(text: str, style: str = "") -> Text:
    """Text with users' data, such as a key's name, which is never taken for a hint."""
    return Text(text, style, spans=[Span(0, len(text), _VERBATIM)])


class EscapingConsole(Console):
    def render(self, renderable: RenderableType, options: ConsoleOptions | None = None) -> Iterable[Segment]:
        if isinstance(renderable, Text):
            renderable = _as_typed(renderable)
        for segment in super().render(renderable, options):
            yield segment if segment.control else Segment(shown(segment.text), segment.style)


def _as_typed(text: Text) -> Text:
    """`as_typed` for text with styles, before it is wrapped."""
    kept = [range(start, end) for start, end, style in text.spans if style is _VERBATIM]
    if not (changes := [edit for edit in edits(text.plain) if not any(edit[0] in each for each in kept)]):
        return text

    def moved(offset: int) -> int:
        return offset + sum(len(new) - (end - start) for start, end, new in changes if end <= offset)

    typed = text.blank_copy(edited(text.plain, changes))
    typed.spans = [Span(moved(start), moved(end), style) for start, end, style in text.spans]
    return typed


def warn(console: Console, text: str) -> None:
    """Prints a warning after a `!` mark, wrapped and indented if it is long."""
    lines = Text(as_typed(text), style="yellow").wrap(console, max(console.width - 5, 10))
    for number, line in enumerate(lines):
        line.rstrip()
        console.print(Text("     " if number else "  !  ", style="yellow").append(line))
