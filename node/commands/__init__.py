"""The commands, one file per group. Importing a file declares its commands."""

from functools import cache

from node.base.installation import load_packages
from node.registry.spec import DECLARED


@cache
def load_all() -> None:
    """Imports every file of this package, but not the packages in it, and all of the engine.

    Raises LookupError if a command without keys declares no route.
    """
    load_packages(__name__, recursive=False)
    load_packages("node.engine")
    if missing := [spec.name.decode() for spec in DECLARED if spec.lacks_route]:
        raise LookupError(f"Commands without keys must declare a route: {', '.join(missing)}")


@cache
def load_for_sentinels() -> None:
    """Imports the commands that only a sentinel has."""
    load_packages(f"{__name__}.sentinel_mode")
