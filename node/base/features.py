"""Features whose code a running node imports on first use.

An import can fail long after the start: the node may be out of file descriptors, or another version may have
been installed (`installation.py`). So code calls a feature's `load` before it changes anything. That imports
all of the feature, after which its import statements need no file. What the configuration selects, such as
cluster mode, is imported during the start and needs no entry here.
"""

from __future__ import annotations

from node.base.errors import CommandError
from node.base.installation import MEND, ChangedFileError, load_packages

NOT_LOADED = b"ERR Cannot load the code for "


class FeatureError(CommandError):
    """A feature cannot be loaded. The next use tries again."""


class Feature:
    """Packages that are imported together."""

    def __init__(self, title: str, *packages: str) -> None:
        self._title = title
        self._packages = packages
        self._is_loaded = False

    def load(self) -> None:
        """Imports the feature, unless that has been done. Raises FeatureError."""
        if self._is_loaded:
            return
        try:
            load_packages(*self._packages)
        except (ImportError, OSError) as failed:
            text = f"{self._title}: {_reason(failed)}"
            raise FeatureError(NOT_LOADED + text.encode(errors="backslashreplace")) from failed
        self._is_loaded = True


def _reason(failed: ImportError | OSError) -> str:
    if isinstance(failed, ChangedFileError):
        return "Shoal was upgraded or reinstalled after this node started. Restart the node"
    if isinstance(failed, ModuleNotFoundError):
        return f"{failed}. {MEND}"
    return str(failed.strerror if isinstance(failed, OSError) else failed)


SEARCH = Feature("search", "node.search")
CLUSTER_QUERIES = Feature("queries across shards", "node.fanout", "node.proxy")
PROXY_STATE = Feature("other nodes' proxy ports", "node.proxy.shared_state")
FEATURES = (SEARCH, CLUSTER_QUERIES, PROXY_STATE)
