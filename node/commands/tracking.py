"""CLIENT TRACKING and related subcommands, for client-side caching: see node.dispatch.tracking.

CLIENT CACHING is in basics.pyx.

Source: https://redis.io/commands/client-tracking/ and its neighbours.
"""

from __future__ import annotations

from node.base.errors import CommandError
from node.client.client import Client
from node.client.modes import Tracked
from node.client.registry import Clients
from node.dispatch.tracking import Tracking
from node.registry.args import SYNTAX, integer
from node.registry.spec import LOADING, NOSCRIPT, STALE, Route, Trait, command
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
    wanted = _options(clients, argv[3:])
    mode = argv[2].upper()
    if mode == b"ON":
        tracking.enable(client, wanted)
    elif mode == b"OFF":
        tracking.disable(client)
    else:
        raise CommandError(SYNTAX)
    return OK


def _options(clients: Clients, args: list[bytes]) -> Tracked:
    wanted = Tracked()
    rest = iter(args)
    for arg in rest:
        option = arg.upper()
        if option == b"BCAST":
            wanted.broadcasts = True
        elif option == b"OPTIN":
            wanted.opts_in = True
        elif option == b"OPTOUT":
            wanted.opts_out = True
        elif option == b"NOLOOP":
            wanted.no_loop = True
        elif option not in (b"REDIRECT", b"PREFIX") or (value := next(rest, None)) is None:
            raise CommandError(SYNTAX)
        elif option == b"PREFIX":
            wanted.prefixes.append(value)
        elif wanted.redirect_id:
            raise CommandError(b"ERR A client can only redirect to a single other client")
        else:
            wanted.redirect_id = integer(value)
            if wanted.redirect_id not in clients.by_id:
                raise CommandError(b"ERR The client ID you want redirect to does not exist")
    return wanted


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
