"""Errors a client caused: their text is the reply."""

NO_MEMORY_FOR_COMMAND = b"OOM not enough memory for this command"


class CommandError(Exception):
    """The client's fault. `text` is the exact wire text with its code, without the leading dash and CRLF."""

    def __init__(self, text: bytes) -> None:
        super().__init__(text.decode("utf-8", "backslashreplace"))
        self.text = text

    @property
    def reply(self) -> bytes:
        """The complete RESP error line; line breaks from the client's input become spaces."""
        return b"-" + self.text.replace(b"\r", b" ").replace(b"\n", b" ") + b"\r\n"
