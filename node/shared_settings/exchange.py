"""How two nodes merge their entries, over a connection from one to the other's client port.

After the handshake of `node.cluster.proofs`, the dialler sends `_ENTRIES message`, and gets a message back.
Each has its sender's digest. The listener adds all its entries if the two still differ after the merge.

A node that joins imposes nothing. The node with the higher `Standing` *welcomes* it: it ignores the other's
entries, and makes entries for the users in which the two differ. The joiner then replaces its own.
"""

import json
import secrets
from enum import IntEnum
from typing import NamedTuple

import trio

from gossip.member import Member
from node.base.errors import CommandError
from node.client.client import Client
from node.client.lines import LINK_NAME
from node.cluster.proofs import CannotProveError, NoCommonSecretError, Proven, UnprovenError, calling
from node.cluster.service import Cluster
from node.config.table import BIND_SOURCE_ADDR
from node.context import NodeContext
from node.resp import client as resp
from node.shared_settings.entries import Entries, from_json
from node.shared_settings.local import LocalSettings
from node.tls.contexts import Tls

COMMAND = b"_ENTRIES"
REPLY_TIMEOUT_S = 2.0
STRANGER = "STRANGER"  # the code of an error
_NONCE_BYTES = 12


class ExchangeError(Exception):
    """The text says why an exchange has failed."""


class NoAnswerError(ExchangeError):
    """The node cannot be reached, or is too slow."""


class StrangerError(ExchangeError):
    """The node does not count this one as a member."""


class UnsupportedError(ExchangeError):
    """The node is Redis or Valkey."""


class RefusedError(ExchangeError):
    """The node has the cluster's key, and no secret in common with this one."""


class Standing(IntEnum):
    """A node is SETTLED once it has welcomed another or has been welcomed."""

    NEW = 0
    HAS_SLOTS = 1
    SETTLED = 2


class Message(NamedTuple):
    """`edits`, `errors` and `users` are as in `LocalSettings`. The error of a failed save has the empty name.

    With `only_if`, the listener merges nothing unless it has that digest.
    """

    digest: str
    standing: int
    entries: Entries
    is_whole: bool
    edits: dict[str, str]
    errors: dict[str, str]
    users: dict[str, str]
    only_if: str


def _crypt(key: bytes, nonce: bytes, text: bytes, head: bytes, *, decrypts: bool) -> bytes:
    """Raises ValueError. The library takes 8 MB, so it is imported only once there is a secret to send."""
    from cryptography.exceptions import InvalidTag
    from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305

    cipher = ChaCha20Poly1305(key)
    try:
        return (cipher.decrypt if decrypts else cipher.encrypt)(nonce, text, head)
    except InvalidTag:
        raise ValueError("the message is not authentic") from None


def _encode(message: Message, key: bytes) -> bytes:
    """A line of JSON that anybody may see, and then the rest, if there is any."""
    head = json.dumps([message.digest, message.standing, message.is_whole, message.only_if]).encode()
    secret = message.entries, message.edits, message.errors, message.users
    rest = json.dumps(secret).encode() if any(secret) else b""
    if rest and key:
        nonce = secrets.token_bytes(_NONCE_BYTES)
        rest = nonce + _crypt(key, nonce, rest, head, decrypts=False)
    return head + b"\n" + rest


def _decode(text: bytes, key: bytes) -> Message:
    """Raises ValueError. Later releases may add fields."""
    head, _, rest = text.partition(b"\n")
    if rest and key:
        rest = _crypt(key, rest[:_NONCE_BYTES], rest[_NONCE_BYTES:], head, decrypts=True)
    match json.loads(head), json.loads(rest or b"[{}, {}, {}, {}]"):
        case (
            [str(digest), int(standing), bool(is_whole), str(only_if), *_],
            [entries, dict(edits), dict(errors), dict(users), *_],
        ):
            return Message(
                digest,
                standing,
                from_json(entries),
                is_whole=is_whole,
                edits=edits,
                errors=errors,
                users=users,
                only_if=only_if,
            )
    raise ValueError("the message is malformed")


class Connection:
    """To a member that has proved itself. Its methods raise ExchangeError."""

    def __init__(self, link: resp.Client, peer: Proven, exchange: Exchange) -> None:
        self._link, self._peer, self._exchange = link, peer, exchange

    async def offer(self, entries: Entries, *, only_if: str = "") -> Message:
        """Sends entries, and merges those of the answer."""
        exchange, key = self._exchange, self._peer.key
        try:
            reply = await self._link.call(COMMAND, _encode(exchange.message_of(entries, only_if), key))
            answer = _decode(reply if isinstance(reply, bytes) else b"", key)
        except resp.LinkError as error:
            raise NoAnswerError(error.reason) from None
        except resp.ReplyError as refused:
            kind = StrangerError if refused.code == STRANGER else ExchangeError
            raise kind(refused.text.removeprefix("ERR ")) from None
        except ValueError as error:
            raise ExchangeError(str(error)) from None
        if not only_if:
            exchange.take(answer, self._peer.node_id)
        return answer

    async def equalize(self, entries: Entries | None = None) -> Message:
        """Leaves both nodes with the same entries. `entries` are those that the other surely lacks."""
        answer = await self.offer(entries or {})
        return answer if self._exchange.is_like(answer) else await self.offer(self._exchange.local.entries)

    async def aclose(self) -> None:
        await self._link.aclose()


class Exchange:
    """Both ends of the protocol."""

    def __init__(self, context: NodeContext, *, local: LocalSettings, tls: Tls, cluster: Cluster) -> None:
        self._config = context.config
        self.local = local
        self._tls = tls
        self._cluster = cluster
        self._state = cluster.core.state
        self.is_settled = False
        self.insist()

    def insist(self) -> None:
        """A member that restarts or makes a change keeps its entries, even if nobody has welcomed it."""
        self.is_settled = self.is_settled or bool(self._state.others() and self._state.slot_owners())

    @property
    def standing(self) -> Standing:
        return Standing.SETTLED if self.is_settled else Standing(bool(self._state.me.slots))

    def is_like(self, message: Message) -> bool:
        return (message.digest, message.standing) == (self.local.digest, self.standing)

    def message_of(self, entries: Entries, only_if: str = "") -> Message:
        local, is_whole = self.local, entries is self.local.entries
        errors = local.errors() | ({"": local.save_error} if local.save_error else {})
        edits, users = local.edits() if is_whole else {}, {} if self.is_settled else local.users()
        return Message(
            local.digest,
            self.standing,
            entries,
            is_whole=is_whole,
            edits=edits,
            errors=errors,
            users=users,
            only_if=only_if,
        )

    def take(self, message: Message, sender: str) -> None:
        local, ours, theirs = self.local, self.standing, message.standing
        if ours == theirs != Standing.HAS_SLOTS:
            local.merge(message.entries, message.edits)
        elif (ours, sender) > (theirs, self._state.me.node_id):
            self.is_settled = True
            local.merge(local.entries_for(local.users_unlike(message.users), author=f"the join of {sender}"))
        elif theirs == Standing.SETTLED and message.is_whole:
            self.is_settled = True
            local.replace(message.entries, message.edits)

    async def connect(self, member: Member) -> Connection:
        """Raises ExchangeError."""
        if member.node_id in self._cluster.cut or not member.ip:
            raise NoAnswerError("it cannot be reached")
        port = member.port_of(second=self._cluster.core.settings.replicates_by_second_port)
        local_host, tls = self._config[BIND_SOURCE_ADDR] or None, self._tls.to_primary()
        try:
            link = await resp.Client.connect(
                member.ip, port, timeout_s=REPLY_TIMEOUT_S, local_host=local_host, tls=tls
            )
            try:
                with trio.fail_after(REPLY_TIMEOUT_S):
                    peer = await self._cluster.proofs.prove(
                        calling(link.stream), member.ip, port, member.node_id
                    )
                return Connection(link, peer, self)
            except BaseException:
                await link.aclose()
                raise
        except resp.LinkError as error:
            raise NoAnswerError(error.reason) from None
        except trio.TooSlowError:
            raise NoAnswerError(f"no answer within {REPLY_TIMEOUT_S:g} s") from None
        except CannotProveError as error:
            raise UnsupportedError(error) from None
        except NoCommonSecretError as error:
            raise RefusedError(error) from None
        except UnprovenError as error:
            raise ExchangeError(error) from None

    def serve(self, client: Client, text: bytes) -> bytes:
        """Answers one request. Raises CommandError."""
        peer, local = self._cluster.proofs.of(client), self.local
        client.name = LINK_NAME  # so that a proxy port does not take it for an application
        if peer.node_id not in self._state.members or peer.node_id in self._cluster.cut:
            raise CommandError(STRANGER.encode() + b" The caller is no member of this cluster")
        try:
            message = _decode(text, peer.key)
        except ValueError as error:
            raise CommandError(f"ERR {error}".encode()) from None
        if message.only_if in ("", local.digest):
            self.take(message, peer.node_id)
        is_done = self.is_like(message) or (
            message.only_if and message.entries.items() <= local.entries.items()
        )
        keys = local.keys_since(message.digest) if message.standing == self.standing else None
        return _encode(self.message_of({} if is_done else keys or local.entries), peer.key)
