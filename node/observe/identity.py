"""How a node identifies itself in HELLO, INFO and log lines."""

import secrets
import time
from collections.abc import Callable

from node.config.config import Config
from node.config.table import CLUSTER_ENABLED


class Identity:
    """How the node identifies itself.

    `run_id` is new on every start. `is_replica` returns the node's role.
    """

    def __init__(self, config: Config, is_replica: Callable[[], bool], *, as_sentinel: bool = False) -> None:
        self.mode = "sentinel" if as_sentinel else "cluster" if config[CLUSTER_ENABLED] else "standalone"
        self.run_id = secrets.token_hex(20)
        self.started_s = time.monotonic()
        self.is_replica = is_replica
