from collections.abc import Callable, Sequence
from typing import Any

from node.base.steps import Steps
from node.resp.encode import Encoder
from node.search.budget import Budget
from node.search.query.highlight import Highlighter
from node.search.query.ordering import Ranked
from node.search.query.selection import Selection

PARTIAL: bytes

class Page:
    def __init__(
        self,
        budget: Budget,
        flags: set[bytes],
        returned: list[tuple[bytes, bytes]] | None,
        sort_name: bytes | None,
        distance_name: bytes | None,
        highlighter: Highlighter | None,
    ) -> None: ...
    def loaded(
        self,
        selection: Selection,
        ranked: list[Ranked],
        explain: Callable[[list[int]], Steps[list[Any]]] | None,
    ) -> Steps[list[Sequence[Any]]]: ...
    def encoded(
        self, encoder: Encoder, total: int, rows: list[Sequence[Any]], is_partial: bool
    ) -> Steps[bytes]: ...
