"""Markdown tables, in which the scripts print their results and from which figures.py reads them."""

from collections.abc import Iterable, Sequence

Table = list[list[str]]
"""The first row has the headings."""


def row(*cells: object) -> str:
    return "| " + " | ".join(map(str, cells)) + " |"


def heading(*cells: str) -> str:
    return row(*cells) + "\n" + "|---" * len(cells) + "|"


def markdown(table: Iterable[Sequence[str]]) -> str:
    first, *rest = table
    return "\n".join([heading(*first), *(row(*cells) for cells in rest)])


def tables_in(text: str) -> list[Table]:
    tables: list[Table] = [[]]
    for line in text.splitlines():
        if line.startswith("|---"):
            tables.append([tables[-1].pop()])
        elif line.startswith("|"):
            tables[-1].append([cell.strip() for cell in line.split("|")[1:-1]])
    return tables[1:]
