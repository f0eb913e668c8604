"""Progress of long steps: a live display on a terminal, only occasional lines elsewhere."""

from collections.abc import Iterator
from contextlib import contextmanager
from time import monotonic

from rich.console import Console
from rich.text import Text

from ctl.core.plan.steps import Note, StageDone, StageStarted, Waiting
from ctl.core.render.console import stderr
from ctl.core.render.formatting import duration, plural, rate
from ctl.slots.plan.progress import ChangeEvent, MoveProgress, OnChangeEvent

BAR_WIDTH = 24
REMIND_EVERY_S = 30.0


@contextmanager
def progress(*, quiet: bool) -> Iterator[OnChangeEvent]:
    """Prints a line for each finished stage, and a spinner with the current stage's wait or progress.

    Notes are printed even without a terminal. `quiet` is for --json.
    """
    console = stderr()
    if quiet:
        yield lambda _: None
        return
    if not console.is_terminal:
        yield _lines(console)
        return
    with console.status("") as status:
        stage = ""

        def show(event: ChangeEvent) -> None:
            nonlocal stage
            if isinstance(event, StageStarted):
                stage = event.title
                status.update(Text(stage, style="default"))
            elif isinstance(event, StageDone):
                done = Text("✓ ", style="green").append(event.title, style="default")
                console.print(done.append(f"  {duration(event.took_ms)}", style="dim"))
            elif isinstance(event, Note):
                console.print(Text(event.text, style="yellow"))
            elif isinstance(event, MoveProgress):
                status.update(Text(progress_line(event), style="default"))
            elif event.may_last:
                status.update(Text(f"{stage}\n{event.missing}", style="default"))
            else:
                status.update(Text(f"{stage}: {event.missing}", style="default", overflow="ellipsis"))

        yield show


def _lines(console: Console) -> OnChangeEvent:
    """For a file or a pipe: prints notes, and an occasional reminder during long waits."""
    last_shown, at_s = "", -REMIND_EVERY_S

    def is_due(text: str) -> bool:
        return text != last_shown and monotonic() - at_s >= REMIND_EVERY_S

    def show(event: ChangeEvent) -> None:
        nonlocal last_shown, at_s
        if isinstance(event, Note):
            console.print(event.text)
        elif isinstance(event, Waiting) and event.may_last and is_due(event.missing):
            last_shown, at_s = event.missing, monotonic()
            console.print(Text(f"waiting: {event.missing}"))

    return show


@contextmanager
def progress_with_notes(*, quiet: bool) -> Iterator[tuple[OnChangeEvent, list[str]]]:
    """Like `progress`, but also collects the notes, for the JSON form."""
    notes: list[str] = []
    with progress(quiet=quiet) as on_event:

        def listen(event: ChangeEvent) -> None:
            if isinstance(event, Note):
                notes.append(event.text)
            on_event(event)

        yield listen, notes


def bar(share: float) -> str:
    """Draws a progress bar: `━━━━━━━━────────────────` for a third."""
    filled = min(BAR_WIDTH, round(share * BAR_WIDTH))
    return "━" * filled + "─" * (BAR_WIDTH - filled)


def progress_line(moved: MoveProgress) -> str:
    """Formats progress: `━━━━━━━━────────────────  640 of 2,000 slots · 7,812 keys · 5.2 MB/s · 3 s left`."""
    share = moved.slots_done / moved.slots_total if moved.slots_total else 1.0
    parts = [
        f"{bar(share)}  {moved.slots_done:,} of {plural(moved.slots_total, 'slot')}",
        plural(moved.keys_done, "key"),
    ]
    if moved.bytes_done and moved.elapsed_s:
        parts.append(rate(moved.bytes_done, moved.elapsed_s))
    if moved.left_s is not None:
        parts.append(f"{moved.left_s:.0f} s left")
    if moved.longest_pause_ms is not None:
        parts.append(f"longest pause {moved.longest_pause_ms:.0f} ms")
    return " · ".join(parts)
