"""A client's connection as a migration's link."""

from typing import Any

import pytest

from node.resp.stream import ConnectionLost
from node.slot_migration.channel import Channel


async def test_a_target_may_close_once_it_has_read_the_last_message(client: Any) -> None:
    channel = Channel(client.server_side, end_turn=lambda: channel.lost())
    await channel.send(b"the end")
    assert client.transport.sent == b"the end"
    with pytest.raises(ConnectionLost):
        await channel.send(b"more")
