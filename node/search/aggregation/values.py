"""The values that steps see of JSON documents. Unlike what LOAD shows, they are the same in every dialect."""

from node.search.functions import Column, number_of
from node.search.index.reading import Source
from node.search.query.selection import Selection

_EXACT_MAX = 2.0**53


def first_values(name: bytes, selection: Selection, docs: list[int]) -> Column:
    """Reads the first match of a field or a path. An integer that a double would round stays text."""
    if (source := selection.index.sources.get(name)) is not None:
        return source.texts(selection.view, docs, False, selection.budget.check)
    source = Source(name, True)
    values: Column = source.texts(selection.view, docs, False, selection.budget.check)
    for at, text in enumerate(values):
        number = number_of(text)
        if number is not None and (abs(number) < _EXACT_MAX or not text.lstrip(b"-").isdigit()):
            [matches] = source.texts(selection.view, [docs[at]], True, selection.budget.check)
            if matches and not matches.startswith(b'["'):
                values[at] = number
    return values
