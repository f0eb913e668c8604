"""The error message for a module that cannot be loaded, or a dependency that lacks a part we use."""

from __future__ import annotations

import os

MEND = "Install Shoal again (in a clone: make clean up)"


def explain(failed: ImportError) -> str:
    """A one-line message for the user who started the program."""
    what = str(failed) or "a module cannot be loaded"
    return f"Shoal cannot run: {what.replace(os.linesep, ' ')}. {MEND}"
