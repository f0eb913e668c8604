"""Hints keep a copy as small as its original, where a DUMP payload cannot say how.

A hint names a template of hashes. MIGRATE and ctl send hints with _HINT, and ignore a refusal. Replicas and
the AOF get them as marks (`node.formats.stream_marks`).
"""

from node.dispatch.propagation import TO_ALL, TO_FILES, PropagationLog
from node.formats.stream_marks import TEMPLATE
from node.persistence.template_hints import TemplateHints


class Hints:
    def __init__(self, templates: TemplateHints, propagation: PropagationLog) -> None:
        self._templates = templates
        self._propagation = propagation

    def take(self, hint: bytes, targets: int = TO_ALL) -> None:
        """Applies a hint and propagates it. An unknown or invalid one is ignored."""
        if hint.startswith(TEMPLATE) and self._templates.adopt(hint.removeprefix(TEMPLATE)):
            self._propagation.propagate(0, [b"PING", hint], targets)

    def follow(self, mark: bytes) -> None:
        """Takes a mark from the primary or the AOF."""
        self.take(mark, TO_FILES)
