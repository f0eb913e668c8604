"""The commands of the group transactions: see node.dispatch.transactions.

Source: https://redis.io/commands/?group=transactions
"""

from __future__ import annotations

from node.base.errors import CommandError
from node.dispatch.transactions import Transactions
from node.registry.keyspec import keys
from node.registry.spec import ALLOW_BUSY, FAST, LOADING, NOSCRIPT, RO, SKIP_SLOWLOG, STALE, command
from node.resp.encode import OK, array
from node.client.call import Call

_FLAGS = NOSCRIPT | LOADING | STALE | FAST | ALLOW_BUSY
_CATEGORIES = ("transaction",)


@command(
    b"MULTI", arity=1, group="transactions", since="1.2.0", flags=_FLAGS, categories=_CATEGORIES,
    complexity="O(1)", needs=Transactions,
)  # fmt: skip
def multi(transactions: Transactions, call: Call, _argv: list[bytes]) -> bytes:
    """Starts a transaction: requests are queued until EXEC."""
    transactions.begin(call.session)
    return OK


@command(
    b"EXEC", arity=1, group="transactions", since="1.2.0", flags=NOSCRIPT | LOADING | STALE | SKIP_SLOWLOG,
    categories=_CATEGORIES, complexity="Depends on the queued commands", needs=Transactions,
)  # fmt: skip
def exec_(transactions: Transactions, call: Call, _argv: list[bytes]) -> bytes:
    """Executes all commands of a transaction."""
    replies = transactions.execute(call.session)
    if call.session.from_primary and replies and replies[-1][:1] == b"-":
        return replies[-1]
    return call.reply.null_array if replies is None else array(replies)


@command(
    b"DISCARD", arity=1, group="transactions", since="2.0.0", flags=_FLAGS, categories=_CATEGORIES,
    complexity="O(N), N: requests queued", needs=Transactions,
)  # fmt: skip
def discard(transactions: Transactions, call: Call, _argv: list[bytes]) -> bytes:
    """Discards the queued commands of a transaction and unwatches all keys."""
    if call.session.queue is None:
        raise CommandError(b"ERR DISCARD without MULTI")
    transactions.discard(call.session)
    return OK


@command(
    b"WATCH", arity=-2, group="transactions", since="2.2.0", flags=_FLAGS, categories=_CATEGORIES,
    keys=[keys(1, RO)], complexity="O(N), N: keys", needs=Transactions,
)  # fmt: skip
def watch(transactions: Transactions, call: Call, argv: list[bytes]) -> bytes:
    """Makes the next transaction abort if any of these keys changes before EXEC."""
    transactions.watch(call.session, argv[1:])
    return OK


@command(
    b"UNWATCH", arity=1, group="transactions", since="2.2.0", flags=_FLAGS, categories=_CATEGORIES,
    complexity="O(1)", needs=Transactions,
)  # fmt: skip
def unwatch(transactions: Transactions, call: Call, _argv: list[bytes]) -> bytes:
    """Forgets which keys are watched."""
    transactions.unwatch(call.session)
    return OK
