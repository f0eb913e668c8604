"""The errors that verbs raise, and their exit statuses.

Every failure that a user can run into is a CtlError: one line, a hint on what to do, and a status. Any other
exception is a bug in ctl.
"""

EXIT_OK = 0
EXIT_FAILED = 1
EXIT_USAGE = 2
EXIT_UNREACHABLE = 3
EXIT_INTERRUPTED = 130

EXIT_STATUSES = """\b
Exit status:
  0    done, nothing wrong
  1    it failed, or check found a problem
  2    the arguments are invalid
  3    a required node does not answer
  130  interrupted by Ctrl-C
"""


class CtlError(Exception):
    """An error that ctl reports to the user.

    `text` is one line without a full stop, `hint` a sentence or empty.
    """

    def __init__(self, text: str, hint: str = "", *, status: int = EXIT_FAILED) -> None:
        super().__init__(text)
        self.text = text
        self.hint = hint
        self.status = status


class UsageError(CtlError):
    """The arguments do not make sense together."""

    def __init__(self, text: str, hint: str = "") -> None:
        super().__init__(text, hint, status=EXIT_USAGE)


class UnreachableError(CtlError):
    """No node answered, or a required node did not."""

    def __init__(self, text: str, hint: str = "") -> None:
        super().__init__(text, hint, status=EXIT_UNREACHABLE)


class StoppedByUserError(CtlError):
    """Ctrl-C; `text` says in what state things were left."""

    def __init__(self, text: str, hint: str = "") -> None:
        super().__init__(text, hint, status=EXIT_INTERRUPTED)


class PausedError(CtlError):
    """A planned pause: the operator has to do something before the change continues."""

    def __init__(self, text: str, hint: str) -> None:
        super().__init__(text, hint, status=EXIT_OK)


class RevertedError(CtlError):
    """A step failed and undid its own work, so there is nothing of it to resume."""


class SilentBusError(CtlError):
    """Nodes answer ctl, but not each other on the cluster bus."""
