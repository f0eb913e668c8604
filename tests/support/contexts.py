"""A context for testing one service without a node. A test that has a node uses `node.context`."""

from dataclasses import replace
from types import SimpleNamespace
from typing import Any

from node.base.clock import Clock
from node.config.config import Config
from node.context import NodeContext, create_context
from node.observe.log import Log


def make_context(**fields: Any) -> NodeContext:
    """Returns a context with the default configuration and a loop that does nothing.

    `fields` replace what the service sees; the context's other objects keep the originals.
    """
    loop: Any = SimpleNamespace(end_turn=lambda: None)
    return replace(create_context(Config(), Log(), Clock(), loop), **fields)
