"""ctl.sentinel.execute.gather: what sentinels and their servers are asked."""

from functools import partial

import pytest
import trio

from ctl.core.execute.connect.fleet import Credentials, Fleet
from ctl.sentinel.execute.gather import info_of
from ctl.snapshot import Address
from node.resp.client import ConnectionLost


@pytest.mark.parametrize("ended", [1, 2])
async def test_a_server_that_ends_its_connections_is_asked_once_more(ended: int) -> None:
    """As one does that a sentinel has given another role."""
    connections = []

    async def serve(stream: trio.SocketStream) -> None:
        connections.append(stream)
        await stream.receive_some()
        if len(connections) > ended:
            await stream.send_all(b"$12\r\nrole:slave\r\n\r\n")
            await stream.receive_some()

    async with trio.open_nursery() as nursery:
        [listener] = await nursery.start(partial(trio.serve_tcp, serve, 0, host="127.0.0.1"))
        async with Fleet(Credentials()) as fleet:
            address = Address("127.0.0.1", listener.socket.getsockname()[1])
            if ended == 1:
                assert (await info_of(fleet, address))["role"] == "slave"
            else:
                with pytest.raises(ConnectionLost):
                    await info_of(fleet, address)
        nursery.cancel_scope.cancel()
