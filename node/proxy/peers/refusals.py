"""The errors by which a node says that it has not run a request, so that it may be sent again.

A script may reply with any error after it has written. So only the exact texts count.

Source: the Redis cluster specification, "MOVED redirection" and "ASK redirection".
"""

import re
from typing import NamedTuple

from node.resp.encode import OK

UNPROVEN_LOGIN = (
    b"-CLUSTERDOWN Another node cannot verify this user's login: "
    b"give the user the same password on all nodes, or give them the same masterauth\r\n"
)
_REDIRECT = re.compile(rb"-(MOVED|ASK) (\d+) (\S*):(\d+)\r\n")
_NOT_NOW = re.compile(
    rb"-(EXECABORT Transaction discarded because of: )?("
    rb"TRYAGAIN Multiple keys request during rehashing of slot"
    rb"|TRYAGAIN The node cannot confirm that its data is current"
    rb"|CLUSTERDOWN (Hash slot not served|The cluster is down( and only accepts read commands)?)"
    rb"|LOADING \w+ is loading the dataset in memory"
    rb"|READONLY You can't write against a read only replica\."
    rb"|ERR WAIT(AOF)? cannot be used with replica instances\..* propagated\."
    rb"|UNBLOCKED force unblock from blocking operation.*"
    rb")\r\n"
)
_APART = b"-TRYAGAIN Multiple keys request during rehashing of slot\r\n"
_TRANSACTION_REPLIES_MIN = 3  # to MULTI, a request and EXEC
_ABORTED = b"-EXECABORT Transaction discarded because of previous errors"


class Refusal(NamedTuple):
    """A node's reply that it has not run a request.

    `node` is the host and port that a redirect names for `slot`; `asks` if it holds for one request.
    """

    reply: bytes
    node: tuple[str, int] | None = None
    asks: bool = False
    slot: int = 0


def outcome(replies: list[bytes]) -> bytes:
    """The reply for the client. The node it is connected to has said QUEUED, so an abort names the cause."""
    if replies[-1].startswith(_ABORTED):
        cause = next((reply for reply in replies[:-1] if reply.startswith(b"-")), None)
        if cause is not None:
            if cause.startswith(b"-ASK ") and not set(replies[:-1]) <= {OK, cause}:
                cause = _APART  # the owner serves its other keys, even if the importer has copies
            is_redirect = cause.startswith((b"-MOVED ", b"-ASK "))
            return cause if is_redirect else aborted_by(cause)
    return replies[-1]


def aborted_by(error: bytes) -> bytes:
    return b"-EXECABORT Transaction discarded because of: " + error[1:]


def refusal_among(replies: list[bytes], slot: int) -> Refusal | None:
    """Parses the outcome of a request for `slot`. A transaction is redirected by any slot that it has."""
    return refusal_in(outcome(replies), None if len(replies) >= _TRANSACTION_REPLIES_MIN else slot)


def refusal_in(reply: bytes, slot: int | None = None) -> Refusal | None:
    """Parses a reply as a refusal, if it is one.

    `slot` is the request's. It may be left out if no script can have run.
    """
    if not reply.startswith(b"-"):
        return None
    if (found := _REDIRECT.fullmatch(reply)) and slot in (None, int(found[2])):
        node = found[3].decode(errors="replace"), int(found[4])
        return Refusal(reply, node, found[1] == b"ASK", int(found[2]))
    return Refusal(reply) if reply is UNPROVEN_LOGIN or _NOT_NOW.fullmatch(reply) else None
