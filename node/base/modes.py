"""What the directive `cache` stands for. Nodes and ctl share it."""

from collections.abc import Mapping

CACHE_VARIABLE = "SHOAL_CACHE"
"""The environment variable with the value for a new node."""

IMPLIED: Mapping[str, Mapping[str, str]] = {
    "no": {"appendonly": "yes", "appendfsync": "always"},
    "yes": {"appendonly": "no", "appendfsync": "everysec", "min-replicas-to-acknowledge": "0"},
}
"""By its value, the directives that are set with it."""
