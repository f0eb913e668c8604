"""The frames of a trunk, as the accepting node sees them."""

import struct

import pytest

from node.net.streams import CloseCode
from node.proxy.peers.login import Login
from peers import Peer

OPEN, DATA, CREDIT, END, CLOSE, SIGNAL = range(6)


def frame(kind, content, index=0, serial=1):
    value, data = (len(content), content) if isinstance(content, bytes) else (content, b"")
    return struct.pack("!III", index, serial, kind << 24 | value) + data


@pytest.fixture
def peer(node):
    peer = Peer(node)
    peer.client = node.acceptor.make_trunk(peer.client, b"challenge")
    peer.client.on_open = node.acceptor.accept
    yield peer
    peer.close()


def opening(peer, serial=1, user=b"default", database=0):
    login = Login(user, None, 2, database)
    return frame(OPEN, peer.node.acceptor.introduction(None, peer.client, login), serial=serial)


def test_frames_may_arrive_in_any_pieces(peer):
    for byte in opening(peer) + frame(DATA, b"PI") + frame(DATA, b"NG\r\n") + frame(END, 0):
        peer.send(bytes([byte]))
    assert peer.received() == frame(DATA, b"+PONG\r\n") + frame(CLOSE, CloseCode.NORMAL)


def test_frames_for_a_closed_stream_do_not_reach_its_successor(peer):
    peer.send(opening(peer) + frame(CLOSE, 0) + opening(peer, serial=2))
    peer.send(frame(DATA, b"QUIT\r\n") + frame(CLOSE, 0) + frame(DATA, b"PING\r\n", serial=2))
    assert peer.received() == frame(DATA, b"+PONG\r\n", serial=2)


def test_a_wait_is_signalled(peer, client):
    client.call("CLIENT", "PAUSE", 600_000, "WRITE")
    peer.send(opening(peer) + frame(DATA, b"SET key 1\r\n"))
    assert peer.received() == frame(SIGNAL, 0)


def test_a_refused_stream_runs_nothing(peer, client):
    client.call("ACL", "SETUSER", "open", "on", "nopass")
    client.call("CONFIG", "SET", "requirepass", "secret")
    for first, code in (
        (frame(OPEN, b"\1"), CloseCode.UNKNOWN_USER),
        (opening(peer, user=b"nobody"), CloseCode.UNKNOWN_USER),
        (opening(peer), CloseCode.UNPROVEN_LOGIN),
        (opening(peer, user=b"open", database=99), CloseCode.UNKNOWN_DATABASE),
    ):
        peer.send(first + frame(DATA, b"SET key 1\r\n"))
        assert peer.received() == frame(CLOSE, code)
    assert client.call("DBSIZE") == 0


@pytest.mark.parametrize(
    "invalid",
    [frame(9, 0), frame(DATA, 1 << 23), frame(OPEN, b""), frame(OPEN, b"", index=2)],
    ids=["unknown kind", "beyond the window", "index in use", "index out of range"],
)
def test_an_invalid_frame_closes_the_trunk_and_its_streams(peer, invalid):
    peer.send(opening(peer))
    assert peer.node.clients.link_count == 1
    peer.send(invalid)
    assert peer.received() == b"closed"
    assert peer.node.clients.link_count == 0
