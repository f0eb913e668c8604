"""The line editor: completion, syntax hints and recall. Only this module imports prompt_toolkit."""

from collections.abc import Iterator, Sequence

from prompt_toolkit import PromptSession
from prompt_toolkit.application import create_app_session
from prompt_toolkit.completion import CompleteEvent, Completer, Completion
from prompt_toolkit.document import Document
from prompt_toolkit.history import InMemoryHistory
from prompt_toolkit.layout.processors import AfterInput
from prompt_toolkit.output import create_output

from ctl.shell.plan.lines import parse_line
from ctl.shell.plan.syntax import Manual
from ctl.text import one_line

ASSISTED_LENGTH_MAX = 2000


class Editor(Completer):
    """Its methods block. It draws on standard error if standard output is redirected."""

    def __init__(self, history: Sequence[str]) -> None:
        self.manual = Manual()
        self._prompt = ""
        self._output = create_output(always_prefer_tty=True)
        with create_app_session(output=self._output):
            self._commands: PromptSession[str] = PromptSession(
                history=InMemoryHistory(history),
                completer=self,
                complete_while_typing=False,
                input_processors=[AfterInput(self._hint, style="ansibrightblack")],
            )

    def read(self, prompt: str) -> str | None:
        """A line, or several that were pasted. Empty after Ctrl-C, None after Ctrl-D."""
        self._prompt = one_line(prompt)
        return _read(self._commands, self._prompt)

    def get_completions(self, document: Document, _event: CompleteEvent) -> Iterator[Completion]:
        before, _, typed = document.current_line_before_cursor.rpartition(" ")
        if (words := _words(before)) is None:
            return
        for word, summary in self.manual.completions(words).items():
            if word.upper().startswith(typed.upper()):
                text = word.lower() if typed.islower() else word
                yield Completion(one_line(text), -len(typed), display_meta=one_line(summary))

    def _hint(self) -> str:
        line = self._commands.default_buffer.document.lines[-1]
        if self._commands.app.is_done or not (words := _words(line)):
            return ""
        hint = ("" if line.endswith(" ") else " ") + one_line(self.manual.hint(words))
        columns = self._output.get_size().columns
        room = columns - (len(self._prompt) + len(line)) % columns - 1
        return hint if len(hint) <= room else (hint[: room - 1] + "…")[:room]


def confirm(question: str) -> bool:
    with create_app_session(output=create_output(always_prefer_tty=True)):
        answer = _read(PromptSession(), f"{one_line(question)} [y/N] ")
    return (answer or "").strip().lower() in ("y", "yes")


def _read(session: PromptSession[str], prompt: str) -> str | None:
    try:
        return session.prompt(prompt, handle_sigint=False)
    except KeyboardInterrupt:
        return ""
    except EOFError:
        return None


def _words(line: str) -> list[str] | None:
    """None inside quotes, and for a line that is too long to analyse at each keystroke."""
    if len(line) > ASSISTED_LENGTH_MAX:
        return None
    try:
        return [arg.decode(errors="replace") for arg in parse_line(line.encode(errors="replace"))]
    except ValueError:
        return None
