"""CLIENT TRACKING and related subcommands, for client-side caching: see node.dispatch.tracking.

CLIENT CACHING is in basics.pyx.

Source: https://redis.io/commands/client-tracking/ and its neighbours.
"""

from node.base.errors import CommandError
from node.client.client import Client
from node.client.modes import Tracked
from node.client.registry import Clients
from node.dispatch.tracking import Tracking, parse_options
from node.registry.args import SYNTAX, integer
from node.registry.spec import (
    ALLOW_BUSY,
    LOADING,
    NO_AUTH,
    NOSCRIPT,
    SKIP_MONITOR,
    SKIP_SLOWLOG,
    STALE,
    Route,
    Trait,
    command,
)
from node.resp.encode import OK, bulk, bulks
from node.resp.encode import integer as number

_FLAGS = NOSCRIPT | LOADING | STALE
_CONNECTION = ("connection",)


@command(
    b"CLIENT|TRACKING", arity=-3, group="connection", since="6.0.0", flags=_FLAGS, categories=_CONNECTION,
    complexity="O(N), N: prefixes", needs=(Tracking, Clients), route=Route.SESSION,
)  # fmt: skip
def tracking(tracking: Tracking, clients: Clients, client: Client, argv: list[bytes]) -> bytes:
    """Turns invalidation messages for client-side caching on or off."""
    wanted = parse_options(client, clients, argv[3:])
    mode = argv[2].upper()
    if mode == b"ON":
        tracking.enable(client, wanted)
    elif mode == b"OFF":
        tracking.disable(client)
    else:
        raise CommandError(SYNTAX)
    return OK


@command(
    b"_INVALIDATE", arity=-2, group="connection", since="8.8.0", needs=Tracking, route=Route.ONE_NODE,
    flags=_FLAGS | NO_AUTH | ALLOW_BUSY | SKIP_MONITOR | SKIP_SLOWLOG, complexity="O(N), N: keys",
)  # fmt: skip
def invalidate(tracking: Tracking, client: Client, argv: list[bytes]) -> bytes:
    """Internal: brings a client the invalidations that a client of a proxy port redirects to it.

    TARGET names the client, and KEYS invalidates these keys, or all. Both return whether the client is here.
    Only links may send it, so it needs no permission of its own.
    """
    if not client.origin_id:
        raise CommandError(b"ERR _INVALIDATE is internal: only another node's proxy may send it")
    if argv[1].upper() == b"KEYS":
        return number(tracking.deliver(client, argv[2:]))
    if argv[1].upper() != b"TARGET" or len(argv) != 3:
        raise CommandError(SYNTAX)
    return number(tracking.set_target(client, integer(argv[2])))


@command(
    b"CLIENT|GETREDIR", arity=2, group="connection", since="6.0.0", flags=_FLAGS, categories=_CONNECTION,
    complexity="O(1)", route=Route.HERE, traits=Trait.QUIET,
)  # fmt: skip
def getredir(client: Client, _argv: list[bytes]) -> bytes:
    """Returns the client ID that invalidations are redirected to: 0 if none, -1 if tracking is off."""
    return number(_redirect_id(client.tracked))


def _redirect_id(tracked: Tracked | None) -> int:
    return -1 if tracked is None else tracked.redirect_id


@command(
    b"CLIENT|TRACKINGINFO", arity=2, group="connection", since="6.2.0", flags=_FLAGS, categories=_CONNECTION,
    complexity="O(1)", route=Route.HERE,
)  # fmt: skip
def trackinginfo(client: Client, _argv: list[bytes]) -> bytes:
    """Describes how this connection's reads are tracked."""
    tracked = client.tracked
    fields = [
        (bulk(b"flags"), client.reply.set_of_bulks(_flags(tracked))),
        (bulk(b"redirect"), number(_redirect_id(tracked))),
        (bulk(b"prefixes"), bulks(tracked.prefixes if tracked is not None else ())),
    ]
    return client.reply.map(fields)


def _flags(tracked: Tracked | None) -> list[bytes]:
    if tracked is None:
        return [b"off"]
    flags = (
        (b"on", True),
        (b"bcast", tracked.broadcasts),
        (b"optin", tracked.opts_in),
        (b"caching-yes", tracked.opts_in and tracked.caching),
        (b"optout", tracked.opts_out),
        (b"caching-no", tracked.opts_out and tracked.caching),
        (b"noloop", tracked.no_loop),
        (b"broken_redirect", tracked.is_broken),
    )
    return [name for name, holds in flags if holds]
