"""What a node in this process propagates."""

from collections.abc import Callable

from node.app.node import Node
from node.dataset.changes import SinkFunction
from node.resp.request import RequestParser


def on_propagated(node: Node, callback: Callable[[int, list[bytes]], object]) -> SinkFunction:
    """Calls back with the database and the arguments of each command, as a replica would get it."""

    def sink(db: int, commands: bytes) -> None:
        for argv in RequestParser().feed(commands):
            callback(db, argv)

    node.propagation.sinks.append(sink)
    return sink
