"""The bus of a node with a password, and a dialler that goes on after its proof was refused."""

import socket
from contextlib import suppress

from gossip import wire
from gossip.messages import Header, MessageType, NodeFlag, Ping
from gossip.slots import SlotSet
from node.cluster.opening import HELLO
from waiting import TIMEOUT_S

STRANGER = Header("a" * 40, NodeFlag.PRIMARY, 0, 0, 0, SlotSet(), port=1, bus_port=2)


def test_a_wrong_proof_does_not_open_the_bus(ready_node):
    node = ready_node("--cluster-enabled", "yes", "--requirepass", "secret")
    proof = f"{STRANGER.sender} nonce * {'0' * 64}\n".encode()
    address = node.host, node.port + 10_000
    with socket.create_connection(address, TIMEOUT_S) as link, link.makefile("rb") as replies:
        link.sendall(HELLO)
        assert replies.readline().startswith(b"+")
        link.sendall(proof + wire.encode(Ping(STRANGER, MessageType.MEET)))
        with suppress(ConnectionResetError):
            assert replies.readline().startswith(b"-")
            assert replies.read(1) == b""
    client = node.connect()
    assert client.call("AUTH", "secret") == b"OK"
    assert len(client.call("CLUSTER", "NODES").splitlines()) == 1
