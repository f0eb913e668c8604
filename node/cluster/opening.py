"""The first bytes of a bus link, which carry the handshake of `node.cluster.proofs`. Frames wait for its end.

A dialler that has a secret begins with a *hello*: a PING from a reserved ID. Shoal answers with the first
line of the handshake. Other servers answer with a frame, as they do to any stranger, and so show at once that
they can prove nothing. A dialler without secrets sends no hello.
"""

import secrets
import socket
import time
from collections.abc import Generator

from gossip import wire
from gossip.messages import Header, MessageType, Ping
from gossip.slots import SlotSet
from node.cluster.proofs import Proofs, UnprovenError
from node.tls.socket import RECEIVE_BYTES, TlsSocket

HELLO_ID = b"Shoal: please prove!".hex()
WAITING_BYTES_MAX = 1 << 18
_LENGTH, _SENDER = slice(4, 8), slice(40, 80)  # in a frame

Steps = Generator[None]

# A listener compares its beginning and skips its length, so these bytes must never change.
HELLO = wire.encode(Ping(Header(HELLO_ID, 0, 0, 0, 0, SlotSet(), voters_tag=1), MessageType.PING))


class Opening:
    """One link's handshake. After it, `received` has the beginning of the peer's frames."""

    def __init__(self, proofs: Proofs, peer: socket.socket | TlsSocket, peer_ip: str) -> None:
        self._proofs, self._socket, self._ip = proofs, peer, peer_ip
        self._steps: Steps
        self.began_s = time.monotonic()
        self.received = b""

    def dial(self, address: bytes) -> bool:
        """Like `advance`."""
        self._steps = self._dial(address)
        return next(self._steps, True) or False

    def listen(self, local: tuple[str, int]) -> None:
        self._steps = self._listen(local)

    def advance(self) -> bool:
        """Reads the socket; True once frames may pass. Raises UnprovenError, OSError."""
        try:
            data = self._socket.recv(RECEIVE_BYTES)
        except BlockingIOError:
            return False
        if not data or len(self.received) > WAITING_BYTES_MAX:
            raise ConnectionResetError
        self.received += data
        return next(self._steps, True) or False

    def _dial(self, address: bytes) -> Steps:
        keyring = self._proofs.keyring
        if not (keyring.keys or keyring.passwords):
            return self._admit_unproven(b"", "this node has no password")
        self._socket.send(HELLO)
        yield from self._wait_for(1)
        if self.received.startswith(wire.SIGNATURE[:1]):
            yield from self._wait_for(_SENDER.stop)
            self._admit_unproven(self.received[_SENDER], "it is Redis or Valkey")
            return (yield from self._skip(int.from_bytes(self.received[_LENGTH])))
        challenge = yield from self._line()
        answer, confirm = self._proofs.answer(challenge, self._ip, address)
        self._send(answer)
        try:
            confirm((yield from self._line()))
        except UnprovenError as refused:
            self._admit_unproven(challenge[1:].partition(b" ")[0], str(refused))

    def _listen(self, local: tuple[str, int]) -> Steps:
        while len(self.received) < _SENDER.stop and HELLO.startswith(self.received):
            yield
        if not self.received.startswith(HELLO[: _SENDER.stop]):
            return self._admit_unproven(self.received[_SENDER], "it has no password, or is not Shoal")
        yield from self._skip(len(HELLO))
        nonce = secrets.token_hex(16).encode()
        self._send(self._proofs.challenge(nonce))
        answer = yield from self._line()
        try:
            self._send(self._proofs.verify(nonce, answer, self._ip, local)[1])
        except UnprovenError as refused:
            self._send(f"-{refused}".encode())
            self._admit_unproven(answer.partition(b" ")[0], str(refused))

    def _admit_unproven(self, node_id: bytes, reason: str) -> None:
        keyring = self._proofs.keyring
        if not keyring.admits_unproven(self._ip, node_id.decode("latin-1")):
            raise UnprovenError(f"{reason}. {keyring.remedy()}")

    def _send(self, line: bytes) -> None:
        """A new socket has room for it."""
        self._socket.send(line + b"\n")

    def _wait_for(self, count: int) -> Steps:
        while len(self.received) < count:
            yield

    def _skip(self, count: int) -> Steps:
        yield from self._wait_for(count)
        self.received = self.received[count:]

    def _line(self) -> Generator[None, None, bytes]:
        while b"\n" not in self.received:
            yield
        line, _, self.received = self.received.partition(b"\n")
        return line
