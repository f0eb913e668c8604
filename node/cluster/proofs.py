"""The handshake with which every link between members begins. Its messages are lines of text.

    listener   +ID NONCE KEY...              names its keys by their hashes
    dialler    ID NONCE ADDRESS PROOF...     proves one common key, or else each of its other secrets
    listener   +PROOF                        or -REASON

A proof is an HMAC of both IDs, both nonces, the direction and the address that was dialled. The listener
checks that address, so that a process at a member's former address cannot relay the proof. The dialler proves
first, so a stranger who connects gets nothing to test guesses against.

On a client port, `_MEMBER` asks for the first line, and takes the second as its argument.
`node.cluster.opening` carries the lines on the bus.
"""

import hmac
import secrets
from collections.abc import Awaitable, Callable
from hashlib import sha256
from itertools import chain
from typing import NamedTuple

from gossip.core import Core
from node.acl.selector import DenialReason
from node.acl.service import MEMBER_USER, Acl
from node.base.errors import CommandError
from node.client.client import Client
from node.cluster.keyring import NOTHING, PASSWORDS_MAX, Keyring
from node.resp.encode import command
from node.resp.stream import BufferedStream

COMMAND = b"_MEMBER"
ANY_ADDRESS = b"*"
"""For CLUSTER MEET, since an operator may give any address that leads to the node."""
_NO_COMMON_SECRET = "the nodes share neither the cluster's key nor an administrator's password"

Call = Callable[[bytes], Awaitable[bytes]]
"""Sends a request, and returns the first line of its reply."""


class UnprovenError(Exception):
    """The text says why the other node is not taken for a member."""


class CannotProveError(UnprovenError):
    """The other node is Redis or Valkey."""


class NoCommonSecretError(UnprovenError):
    """A member that has a key has accepted none of our proofs."""


class Proven(NamedTuple):
    """The other end of a link. Only the two ends know its `key`, which is empty if they have no secret."""

    node_id: str
    key: bytes


def address_of(ip: str, port: int) -> bytes:
    return f"{ip}:{port}".encode()


def _name_of(key: bytes) -> bytes:
    return sha256(key).hexdigest()[:16].encode()


def _mac(secret: bytes, purpose: bytes, context: list[bytes]) -> bytes:
    return hmac.digest(secret, b" ".join((purpose, *context)), "sha256")


def _proof(secret: bytes, direction: bytes, context: list[bytes]) -> bytes:
    return _mac(secret, direction, context).hex().encode()


def _proven(node_id: bytes, secret: bytes, context: list[bytes]) -> Proven:
    return Proven(node_id.decode("latin-1"), b"" if secret == NOTHING else _mac(secret, b"link", context))


def _refusal(line: bytes, *, has_key: bool = False) -> UnprovenError:
    if line.startswith(b"-ERR unknown command"):
        return CannotProveError("it is Redis or Valkey")
    text = ascii(line[1:300].decode("latin-1"))[1:-1]
    return (NoCommonSecretError if has_key and _NO_COMMON_SECRET in text else UnprovenError)(text)


class Proofs:
    """Both ends of the handshake."""

    def __init__(self, keyring: Keyring, acl: Acl, core: Core) -> None:
        self.keyring, self._acl, self._core = keyring, acl, core
        self._nonce_key = secrets.token_bytes(32)
        self._clients: dict[Client, Proven] = {}

    @property
    def _own_id(self) -> bytes:
        return self._core.state.me.node_id.encode()

    # The dialler

    def answer(
        self, challenge: bytes, peer_ip: str, address: bytes
    ) -> tuple[bytes, Callable[[bytes], Proven]]:
        """Returns the second line, and what checks the third line. Both raise UnprovenError."""
        words = challenge[1:].split()
        if not challenge.startswith(b"+") or len(words) < 2:
            raise _refusal(challenge)
        keys = [key for key in self.keyring.keys if _name_of(key) in words[2:]]
        tried = keys[:1] or list(self.keyring.without_key(peer_ip))
        context = [*words[:2], self._own_id, secrets.token_hex(16).encode(), address]

        def confirm(line: bytes) -> Proven:
            for secret in tried:
                if hmac.compare_digest(line, b"+" + _proof(secret, b"listener", context)):
                    return _proven(words[0], secret, context)
            if line.startswith(b"+"):
                raise UnprovenError("its proof is wrong")
            raise _refusal(line, has_key=len(words) > 2)

        return b" ".join([*context[2:], *[_proof(each, b"dialler", context) for each in tried]]), confirm

    async def prove(self, call: Call, ip: str, port: int, node_id: str) -> Proven:
        """Logs in on a member's client port. Raises UnprovenError."""
        challenge = await call(command([COMMAND]))
        line, confirm = self.answer(challenge, ip, address_of(ip, port))
        if (other := challenge[1:].split()[0].decode("latin-1")) != node_id:
            raise UnprovenError(f"it is node {other[:40]!a}, not {node_id}")
        return confirm(await call(command([COMMAND, line])))

    async def log_in(self, call: Call, ip: str, port: int, node_id: str) -> bool:
        """Like `prove`, but False if the member is admitted without a proof. Then log in as for Redis."""
        try:
            await self.prove(call, ip, port, node_id)
        except UnprovenError:
            if self.keyring.admits_unproven(ip, node_id):
                return False
            raise
        return True

    # The listener

    def challenge(self, nonce: bytes) -> bytes:
        return b"+" + b" ".join((self._own_id, nonce, *map(_name_of, self.keyring.keys)))

    def verify(self, nonce: bytes, line: bytes, peer_ip: str, local: tuple[str, int]) -> tuple[Proven, bytes]:
        """Checks the second line, and returns the third. Raises UnprovenError."""
        words = line.split(b" ", 4 + PASSWORDS_MAX)
        context, proofs = [self._own_id, nonce, *words[:3]], words[3 : 4 + PASSWORDS_MAX]
        for secret in chain(self.keyring.keys, self.keyring.without_key(peer_ip)):
            expected = _proof(secret, b"dialler", context)
            if any(hmac.compare_digest(expected, each) for each in proofs):
                if not (self.keyring.is_open or self._is_own(words[2], *local)):
                    raise UnprovenError(
                        "the address that was dialled is not the listener's. "
                        "Behind NAT, set cluster-announce-ip and the announced ports"
                    )
                return _proven(words[0], secret, context), b"+" + _proof(secret, b"listener", context)
        raise UnprovenError(_NO_COMMON_SECRET)

    def _is_own(self, address: bytes, local_ip: str, local_port: int) -> bool:
        own = self._core.settings
        ports = local_port, own.announce_port, own.announce_plain_port, own.announce_bus_port
        known = (address_of(ip, port) for ip in (local_ip, own.announce_ip) for port in ports)
        return address == ANY_ADDRESS or address in known

    def count_refusal(self) -> None:
        """For the bus, which has no client that ACL LOG could describe."""
        self._acl.log.denials[DenialReason.AUTH] += 1

    def serve(self, client: Client, line: bytes | None) -> bytes:
        """Answers `_MEMBER`. Raises CommandError."""
        nonce = _proof(self._nonce_key, b"nonce", [b"%d" % client.id])
        if line is None:
            return self.challenge(nonce) + b"\r\n"
        try:
            peer_ip, local = _split(client.address)[0], _split(client.local_address)
            self._clients[client], line = self.verify(nonce, line, peer_ip, local)
        except UnprovenError as refused:
            self._acl.login_failed(client, MEMBER_USER, COMMAND)
            raise CommandError(f"WRONGPASS {refused}".encode()) from None
        self._acl.admit_member(client)
        return line + b"\r\n"

    def of(self, client: Client) -> Proven:
        """Raises CommandError unless the client has proved itself."""
        if client.user != MEMBER_USER or client not in self._clients:
            raise CommandError(b"ERR This command is internal to the nodes of a cluster")
        return self._clients[client]

    def forget_closed(self) -> None:
        self._clients = {client: each for client, each in self._clients.items() if client.is_connected}


def _split(address: bytes) -> tuple[str, int]:
    ip, _, port = address.decode("latin-1").rpartition(":")
    return ip.strip("[]"), int(port or 0)


def calling(stream: BufferedStream) -> Call:
    async def call(request: bytes) -> bytes:
        await stream.send(request)
        return await stream.read_line()

    return call
