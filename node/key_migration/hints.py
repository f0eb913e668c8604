"""Hints keep a copy as small as its original, where a DUMP payload cannot say how.

A hint names a template of hashes, or keys of a search index with SKIPINITIALSCAN. MIGRATE and ctl send hints
with _HINT, and ignore a refusal. Replicas and the AOF get them as marks (`node.formats.stream_marks`).
"""

from __future__ import annotations

from collections.abc import Callable

from node.dispatch.propagation import TO_ALL, TO_FILES, PropagationLog
from node.formats.stream_marks import INDEXED, SKIPPED, TEMPLATE
from node.persistence.template_hints import TemplateHints


class Hints:
    """`take_index_hint` returns what to propagate: nothing unless it has used the hint."""

    def __init__(
        self, templates: TemplateHints, take_index_hint: Callable[[bytes], bytes], propagation: PropagationLog
    ) -> None:
        self._templates = templates
        self._take_index_hint = take_index_hint
        self._propagation = propagation

    def take(self, hint: bytes, targets: int = TO_ALL) -> None:
        """Applies a hint and propagates it. An unknown or invalid one is ignored."""
        if hint.startswith(TEMPLATE):
            news = hint if self._templates.adopt(hint.removeprefix(TEMPLATE)) else b""
        else:
            news = self._take_index_hint(hint) if hint.startswith((INDEXED, SKIPPED)) else b""
        if news:
            self._propagation.propagate(0, [b"PING", news], targets)

    def follow(self, mark: bytes) -> None:
        """Takes a mark from the primary or the AOF."""
        self.take(mark, TO_FILES)
