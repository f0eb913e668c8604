"""Errors in RDB data, with their offsets."""


class RdbError(Exception):
    """Invalid RDB data. `offset` is the position of the error from the start of the stream. `where` is a
    suffix for the message that names the key and its type, if known.
    """

    def __init__(self, offset: int, text: str) -> None:
        super().__init__(offset, text)
        self.offset = offset
        self.text = text
        self.where = ""

    def __str__(self) -> str:
        return f"{self.text} at byte {self.offset}{self.where}"


class RdbTruncatedError(RdbError):
    """The data ends inside an item: at least `missing` more bytes are needed before a retry can succeed."""

    def __init__(self, offset: int, missing: int) -> None:
        super().__init__(offset, f"the data ends {missing} bytes early")
        self.missing = missing


class RdbUnsupportedError(RdbError):
    """A value of a type that only other servers support; `kind` is, for example, "type array"."""

    def __init__(self, offset: int, kind: str) -> None:
        super().__init__(offset, f"{kind} is not supported")


class RdbEmptyError(RdbError):
    """An empty collection, read to its end. In a file its key is skipped, as in Redis."""


class DumpFooterError(RdbError):
    """A DUMP payload whose version is too new or whose checksum does not match its bytes."""
