"""Rows as RESP."""

from itertools import chain

from node.base.steps import Steps, drained
from node.resp.encode import Encoder, array, simple
from node.search.aggregation.stages import Layout
from node.search.aggregation.tables import STEP_BYTES, Charge, RowBatch
from node.search.functions import VALUE_BYTES, Column, Value, text_of
from node.search.index.reading import encode_strings
from node.search.query.page import PARTIAL

_STEP_VALUES = 2048


class _Writer:
    def __init__(self, encoder: Encoder, charge: Charge) -> None:
        self._encoder, self._charge = encoder, charge
        self._values = 0

    def encoded(self, values: list[Value] | dict[bytes, Value]) -> Steps[bytes]:
        items: Column
        if isinstance(values, dict):
            pieces, items = [self._encoder.map_head(len(values))], list(chain(*values.items()))
        else:
            pieces, items = [b"*%d\r\n" % len(values)], values
        for start in range(0, len(items), _STEP_VALUES):
            some = items[start : start + _STEP_VALUES]
            texts: Column = [item if type(item) is bytes else text_of(item) for item in some]
            if None not in texts:
                pieces.append(self._counted(encode_strings(texts)))
            else:
                for item, text in zip(some, texts, strict=True):
                    if isinstance(item, list | dict):
                        pieces.append((yield from self.encoded(item)))
                    else:
                        pieces.append(self._counted(self._encoder.optional(text)))
            self._values += len(some) + 8
            if self._values >= _STEP_VALUES:
                self._values = 0
                yield
        return b"".join(pieces)

    def _counted(self, piece: bytes) -> bytes:
        self._charge.add(VALUE_BYTES + len(piece))
        self._values += len(piece) * _STEP_VALUES // STEP_BYTES
        return piece


def encoded_rows(
    encoder: Encoder, layout: Layout, tables: list[RowBatch], charge: Charge
) -> Steps[list[bytes]]:
    """Turns each row into a map, and empties `tables`. Raises CommandError."""
    writer, rows = _Writer(encoder, charge), []
    for table in drained(tables):
        for record in layout.records(table):
            rows.append((yield from writer.encoded(record)))  # noqa: PERF401
        yield
    return rows


def warnings(is_partial: bool) -> bytes:
    return array([simple(PARTIAL)] if is_partial else [])


def page(encoder: Encoder, rows: list[bytes], total: int, is_partial: bool) -> Steps[list[bytes]]:
    """Turns a list of encoded rows into the pieces of FT.AGGREGATE's reply."""
    if encoder.version == 2:
        rows.insert(0, b"*%d\r\n:%d\r\n" % (len(rows) + 1, total))
        return rows
    for at, row in enumerate(rows):
        rows[at] = b"%%2\r\n+extra_attributes\r\n%b+values\r\n*0\r\n" % row
        if at % 64 == 63:
            yield
    rows.insert(0, b"%%5\r\n+attributes\r\n*0\r\n+format\r\n+STRING\r\n+results\r\n*%d\r\n" % len(rows))
    rows.append(b"+total_results\r\n:%d\r\n+warning\r\n%b" % (total, warnings(is_partial)))
    return rows
