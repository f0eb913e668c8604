"""Commands that answer for the whole cluster. Importing a file registers its handlers."""

from functools import cache

from node.base.installation import load_packages
from node.proxy.sessions.session import HANDLERS
from node.registry.spec import DECLARED, Route


@cache
def load_handlers() -> None:
    """Imports every file of this package. Raises LookupError if the handlers do not match the routes."""
    load_packages(__name__)
    if unmatched := HANDLERS.keys() ^ {spec.name for spec in DECLARED if spec.route == Route.SESSION}:
        names = b", ".join(sorted(unmatched)).decode()
        raise LookupError(f"These commands need both Route.SESSION and a handler in node.proxy: {names}")
