"""Errors of the sentinel's core."""


class SentinelError(Exception):
    """An operator's command that cannot be carried out. `code` is the first word of the reply."""

    def __init__(self, text: str, code: str = "ERR") -> None:
        super().__init__(text)
        self.code = code
