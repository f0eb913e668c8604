"""Markdown that GitHub and MkDocs render alike, and the TOML files of descriptions."""

import re
import tomllib
from collections.abc import Iterable, Sequence
from pathlib import Path

_CODE_OR_SPECIAL = re.compile(r"`[^`]*`|[*<|]|(?<![A-Za-z0-9])_")
_ESCAPES = {"*": r"\*", "_": r"\_", "<": "&lt;", "|": r"\|"}


def descriptions(name: str) -> dict[str, dict[str, str]]:
    """Reads the sections of the file `name`.toml in this folder."""
    return tomllib.loads(Path(__file__).with_name(f"{name}.toml").read_text(encoding="utf-8"))


def escape(text: str) -> str:
    """Joins the lines of plain text, and escapes it outside of code spans."""
    return _CODE_OR_SPECIAL.sub(lambda found: _ESCAPES.get(found[0], found[0]), " ".join(text.split()))


def code_list(names: Iterable[str]) -> str:
    return ", ".join(f"`{name}`" for name in names)


def code_block(text: str) -> str:
    return f"```\n{text}\n```"


def heading_link(heading: str) -> str:
    """Returns a link to a heading of the same page."""
    anchor = re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-")
    return f"[{heading}](#{anchor})"


def table(head: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    return "\n".join(f"| {' | '.join(row)} |" for row in (head, ["---"] * len(head), *rows))
