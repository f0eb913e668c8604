"""Streams for tests of files: made by commands, as all streams are."""

from node.app.node import Node
from node.base.size_limits import Limits
from node.config.config import Config
from node.engine.streams.object import Stream


class Maker:
    """Runs commands on the stream `s` of a node of its own."""

    def __init__(self, node_entries: int = 100) -> None:
        self._node = Node(Config())
        self._client = self._node.new_client(1)
        self._client.db.limits = Limits(stream_node_max_entries=node_entries)

    def run(self, name: bytes, *args: bytes | int) -> bytes:
        """A command whose key is the stream; XGROUP CREATE has it behind its subcommand."""
        command = self._node.table.find(name)
        assert command is not None
        encoded = [arg if isinstance(arg, bytes) else b"%d" % arg for arg in args]
        argv = [*name.split(b"|"), b"s", *encoded]
        return self._node.dispatcher.run_within(self._client, command, argv)

    def read(self, group: bytes, consumer: bytes, count: int) -> None:
        """Delivers entries to a consumer."""
        command = self._node.table.find(b"XREADGROUP")
        assert command is not None
        args = [b"XREADGROUP", b"GROUP", group, consumer, b"COUNT", b"%d" % count, b"STREAMS", b"s", b">"]
        self._node.dispatcher.run_within(self._client, command, args)

    @property
    def stream(self) -> Stream:
        value = self._client.peek(b"s")
        assert isinstance(value, Stream)
        return value
