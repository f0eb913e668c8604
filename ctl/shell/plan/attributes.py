"""Removes RESP3 attributes from a stream of replies. hiredis would return each as a value of its own."""

import re

_HEADER = re.compile(rb"([$=!*~>%|])(\d{1,19})\r\n").fullmatch
_VALUES_PER_ENTRY = {b"*": 1, b"~": 1, b">": 1, b"%": 2, b"|": 2}


class AttributeFilter:
    """Takes the stream in pieces of any size. What is not RESP passes, for the parser to refuse."""

    def __init__(self) -> None:
        self._line = b""  # the start of a line whose end has not arrived
        self._string_bytes = 0  # what is left of a string, with its line end
        self._hidden_values = 0  # the values of an attribute that have not begun
        self._is_hidden = False

    def filter(self, data: bytes) -> bytes:
        kept, at = [], 0
        while at < len(data):
            if self._string_bytes:
                piece = data[at : at + self._string_bytes]
                self._string_bytes -= len(piece)
            else:
                piece = data[at : data.find(b"\n", at) + 1 or len(data)]
                self._read_line(piece)
            if not self._is_hidden:
                kept.append(piece)
            at += len(piece)
        return b"".join(kept)

    def _read_line(self, piece: bytes) -> None:
        if not self._line:
            is_attribute = piece.startswith(b"|")
            self._is_hidden = is_attribute or self._hidden_values > 0
            if self._is_hidden and not is_attribute:
                self._hidden_values -= 1
        self._line += piece
        if not piece.endswith(b"\n"):
            return
        header, self._line = _HEADER(self._line), b""
        if header and header[1] not in _VALUES_PER_ENTRY:
            self._string_bytes = int(header[2]) + 2
        elif header and self._is_hidden:
            self._hidden_values += int(header[2]) * _VALUES_PER_ENTRY[header[1]]
