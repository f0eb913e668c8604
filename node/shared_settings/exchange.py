"""How two nodes merge their entries, over a connection from one to the other's client port.

    _SETTINGS                              returns the listener's nonce
    _SETTINGS caller-id nonce proofs       returns the listener's proof (`credentials.py`)
    _SETTINGS message                      merges the caller's entries, and returns a message

Each message has its sender's digest. The listener adds all its entries if the digests differ after the merge.
"""

from __future__ import annotations

import hmac
import json
import secrets
from typing import NamedTuple

from gossip.member import Member
from node.acl.service import Acl
from node.base.errors import CommandError
from node.client.client import Client
from node.client.lines import LINK_NAME
from node.client.locality import is_local
from node.cluster.service import Cluster
from node.config.table import BIND_SOURCE_ADDR
from node.context import NodeContext
from node.resp import client as resp
from node.shared_settings.credentials import MAC_BYTES, Seal, secrets_of
from node.shared_settings.entries import Entries, from_json
from node.shared_settings.local import LocalSettings
from node.tls.contexts import Tls

COMMAND = b"_SETTINGS"
REPLY_TIMEOUT_S = 2.0
STRANGER = "STRANGER"  # the code of an error
_UNPROVEN = "the two nodes have neither masterauth nor an administrator's password in common"


class ExchangeError(Exception):
    """The text says why an exchange has failed."""


class NoAnswerError(ExchangeError):
    """The node cannot be reached, or is too slow."""


class StrangerError(ExchangeError):
    """The node does not count this one as a member."""


class UnsupportedError(ExchangeError):
    """The node is Redis or Valkey."""


class Message(NamedTuple):
    """`edits` and `errors` are as in `LocalSettings`; the error of a failed save has the empty name.

    With `only_if`, the listener merges nothing unless it has that digest.
    """

    digest: str
    entries: Entries
    edits: dict[str, str]
    errors: dict[str, str]
    only_if: str = ""


def _message_of(local: LocalSettings, entries: Entries, only_if: str = "") -> bytes:
    errors = local.errors() | ({"": local.save_error} if local.save_error else {})
    edits = local.edits() if entries is local.entries else {}
    return json.dumps(Message(local.digest, entries, edits, errors, only_if)).encode()


def _parse(text: bytes) -> Message:
    """Raises ValueError. Later releases may add fields."""
    match json.loads(text):
        case [str(digest), entries, dict(edits), dict(errors), str(only_if), *_]:
            return Message(digest, from_json(entries), edits, errors, only_if)
    raise ValueError("the message is malformed")


class Connection:
    """To a node that has proved a secret. Its methods raise ExchangeError."""

    def __init__(self, link: resp.Client, seal: Seal, local: LocalSettings) -> None:
        self._link, self._seal, self._local = link, seal, local

    async def offer(self, entries: Entries, *, only_if: str = "") -> Message:
        """Sends entries, and merges those of the answer."""
        sealed = await _call(self._link, self._seal.wrap(_message_of(self._local, entries, only_if)))
        try:
            answer = _parse(self._seal.unwrap(sealed))
        except ValueError as error:
            raise ExchangeError(str(error)) from None
        if answer.entries and not only_if:
            self._local.merge(answer.entries, answer.edits)
        return answer

    async def equalize(self, entries: Entries | None = None) -> Message:
        """Leaves both nodes with the entries of either. `entries` are those that the other surely lacks."""
        answer = await self.offer(entries or {})
        return answer if answer.digest == self._local.digest else await self.offer(self._local.entries)

    async def aclose(self) -> None:
        await self._link.aclose()


async def _call(link: resp.Client, *args: bytes) -> bytes:
    try:
        reply = await link.call(COMMAND, *args)
    except resp.LinkError as error:
        raise NoAnswerError(error.reason) from None
    except resp.ReplyError as refused:
        if refused.text.startswith("ERR unknown command"):
            raise UnsupportedError("it cannot share users and settings") from None
        kind = StrangerError if refused.code == STRANGER else ExchangeError
        raise kind(refused.text.removeprefix("ERR ")) from None
    if not isinstance(reply, bytes):
        raise ExchangeError("its reply is malformed")
    return reply


class Exchange:
    """Both ends of the protocol. `token` goes to the other members on the bus."""

    def __init__(
        self, context: NodeContext, *, local: LocalSettings, acl: Acl, tls: Tls, cluster: Cluster
    ) -> None:
        self._config = context.config
        self._local = local
        self._acl = acl
        self._tls = tls
        self._cluster = cluster
        self.token = secrets.token_hex(16).encode()
        self._nonce_key = secrets.token_bytes(32)
        self._proven: dict[Client, tuple[str, Seal]] = {}

    def _seals(self, context: bytes, token: bytes, address: bytes) -> list[Seal]:
        own = secrets_of(
            self._config, self._acl, self._local.entries, token=token, is_local=is_local(address)
        )
        return [Seal(secret, context) for secret in own]

    @property
    def _own_id(self) -> bytes:
        return self._cluster.node_id

    async def connect(self, member: Member, token: bytes) -> Connection:
        """`token` is the member's, or empty if that is not known. Raises ExchangeError."""
        if member.node_id in self._cluster.cut or not member.ip:
            raise NoAnswerError("it cannot be reached")
        try:
            link = await resp.Client.connect(
                member.ip,
                member.port_of(second=self._cluster.core.settings.replicates_by_second_port),
                timeout_s=REPLY_TIMEOUT_S,
                local_host=self._config[BIND_SOURCE_ADDR] or None,
                tls=self._tls.to_primary(),
            )
        except resp.LinkError as error:
            raise NoAnswerError(error.reason) from None
        try:
            ours, theirs = secrets.token_hex(16).encode(), await _call(link)
            context = b" ".join((self._own_id, member.node_id.encode(), ours, theirs))
            seals = self._seals(context, token, link.peer.encode())
            proof = await _call(link, self._own_id, ours, b"".join(each.callers_proof for each in seals))
            for seal in seals:
                if hmac.compare_digest(proof, seal.listeners_proof):
                    return Connection(link, seal, self._local)
            raise ExchangeError(_UNPROVEN)
        except BaseException:
            await link.aclose()
            raise

    # The listener

    def serve(self, client: Client, args: list[bytes]) -> bytes:
        """Answers one request. Raises CommandError."""
        nonce = hmac.digest(self._nonce_key, b"%d" % client.id, "sha256").hex().encode()
        match args:
            case []:
                client.name = LINK_NAME  # so that a proxy port does not take it for an application
                return nonce
            case [caller_id, theirs, proofs] if client not in self._proven:
                context = b" ".join((caller_id, self._own_id, theirs, nonce))
                return self._admit(client, caller_id.decode("latin-1"), context, proofs)
            case [sealed] if client in self._proven:
                caller, seal = self._proven[client]
                self._require_member(caller)
                try:
                    return seal.wrap(self._answer(_parse(seal.unwrap(sealed))))
                except ValueError as error:
                    raise CommandError(f"ERR {error}".encode()) from None
        raise CommandError(b"ERR '_settings' is internal to the nodes of a cluster")

    def _require_member(self, node_id: str) -> None:
        if node_id not in self._cluster.core.state.members or node_id in self._cluster.cut:
            raise CommandError(STRANGER.encode() + b" The caller is no member of this cluster")

    def _admit(self, client: Client, caller: str, context: bytes, proofs: bytes) -> bytes:
        self._require_member(caller)
        given = [proofs[at : at + MAC_BYTES] for at in range(0, len(proofs), MAC_BYTES)]
        for seal in self._seals(context, self.token, client.address):
            if any(hmac.compare_digest(each, seal.callers_proof) for each in given):
                self._proven[client] = caller, seal
                client.trust()
                return seal.listeners_proof
        raise CommandError(b"ERR " + _UNPROVEN.encode())

    def _answer(self, message: Message) -> bytes:
        local = self._local
        if message.only_if in ("", local.digest):
            local.merge(message.entries, message.edits)
        return _message_of(local, {} if message.digest == local.digest else local.entries)

    def forget_closed(self) -> None:
        self._proven = {client: each for client, each in self._proven.items() if client.is_connected}
