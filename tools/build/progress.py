"""Shows the progress of a build on one line."""

from __future__ import annotations

from typing import Self, TextIO


class Progress:
    """Counts compiled modules. A terminal's line is redrawn; in a pipe or a log it grows with each tenth."""

    def __init__(self, total: int, stream: TextIO) -> None:
        self._total, self._done = total, 0
        self._stream = stream
        self._title = f"Compiling {total} Cython module{'s' * (total != 1)} ..."
        self._is_line_open = False

    def __enter__(self) -> Self:
        self._draw()
        return self

    def __exit__(self, *_: object) -> None:
        self.end_line()

    def advance(self) -> None:
        self._done += 1
        self._draw()

    def end_line(self) -> None:
        """Makes way for other output. The next step starts a new line."""
        if self._is_line_open:
            print(file=self._stream, flush=True)
            self._is_line_open = False

    def _draw(self) -> None:
        done, total = self._done, self._total
        if self._stream.isatty():
            text = f"\r{self._title} {done}/{total}"
        else:
            text = "" if self._is_line_open else self._title
            if done and 10 * done // total > 10 * (done - 1) // total:
                text += f" {100 * done // total}%"
        print(text, end="", file=self._stream, flush=True)
        self._is_line_open = True
