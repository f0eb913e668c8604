"""Commands of the group connection that concern the caller's own client; CLIENT is in client.py."""

from functools import cache

from node.acl.service import Acl
from node.base.errors import CommandError
from node.base.version import REDIS_VERSION
from node.client.client import Client, ReplyMode
from node.client.lines import LINK_NAME
from node.commands.identity import WRONGPASS, checked_name
from node.config.config import Config
from node.config.limits import argument_limit
from node.dispatch.fieldsets import Fieldsets
from node.dispatch.pubsub import PubSub
from node.dispatch.tracking import Tracking
from node.modules.service import Modules
from node.observe.identity import Identity
from node.observe.monitor import Monitors
from node.proxy.peers.acceptor import Acceptor
from node.proxy.peers.unproven_login import LINKS
from node.registry.args import integer
from node.registry.spec import ALLOW_BUSY, FAST, LOADING, NO_AUTH, NOSCRIPT, STALE, Route, Trait, command
from node.resp.encode import OK, RESP2, RESP3, Encoder, bulk, simple
from node.resp.encode import integer as number
from node.scripting.service import Scripting

_CONNECTION_FLAGS = NOSCRIPT | LOADING | STALE | FAST | NO_AUTH | ALLOW_BUSY
_CATEGORIES = ("connection",)

_HELLO_NOAUTH = (
    b"NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH "
    b"<user> <pass> option can be used to authenticate the client and select the RESP protocol version at "
    b"the same time"
)


@command(
    b"QUIT", arity=-1, group="connection", since="1.0.0", flags=_CONNECTION_FLAGS, categories=_CATEGORIES,
    complexity="O(1)", deprecated_since="7.2.0", replaced_by="just closing the connection", route=Route.HERE,
    traits=Trait.NOT_QUEUED | Trait.FOR_SUBSCRIBERS | Trait.QUIET | Trait.RUNS_IN_WORKER,
)  # fmt: skip
def quit_(client: Client, _argv: list[bytes]) -> bytes:
    """Ends the connection after the reply."""
    client.close_after_reply()
    return OK


@command(
    b"RESET", arity=1, group="connection", since="6.2.0", flags=_CONNECTION_FLAGS, categories=_CATEGORIES,
    complexity="O(1)", needs=(Acl, Config, PubSub, Monitors, Tracking, Fieldsets, Scripting),
    route=Route.SESSION, traits=Trait.NOT_QUEUED | Trait.FOR_SUBSCRIBERS,
)  # fmt: skip
def reset(
    acl: Acl,
    config: Config,
    pubsub: PubSub,
    monitors: Monitors,
    tracking: Tracking,
    fieldsets: Fieldsets,
    scripting: Scripting,
    client: Client,
    _argv: list[bytes],
) -> bytes:
    """Resets the connection to its initial state."""
    if client.is_replica or client.from_primary:
        raise CommandError(b"ERR can only reset normal client connections")
    client.discard_transaction()
    pubsub.forget(client)
    monitors.remove(client)
    tracking.disable(client)
    fieldsets.discard_all(client)
    scripting.confined.discard(client)
    client.db = client.databases[0]
    client.speak(RESP2)
    client.name = b""
    client.asking = client.readonly = client.no_touch = client.no_evict = False
    client.reply_mode = ReplyMode.ON
    client.limit_requests(argument_limit(config))
    acl.begin(client)
    return simple(b"RESET")


@command(
    b"HELLO", arity=-1, group="connection", since="6.0.0", flags=_CONNECTION_FLAGS, categories=_CATEGORIES,
    complexity="O(1)", needs=(Acl, Identity, Modules, Acceptor), route=Route.HERE,
    traits=Trait.QUIET | Trait.RUNS_IN_WORKER,
)  # fmt: skip
def hello(
    acl: Acl, identity: Identity, modules: Modules, acceptor: Acceptor, client: Client, argv: list[bytes]
) -> bytes:
    """Chooses the protocol version, optionally logs in and sets a name, and describes the server."""
    if argv[2:] == [LINKS] and (challenge := acceptor.unproven.challenge(client)) is not None:
        client.name = LINK_NAME  # so that a proxy port does not take it for an application
        return simple(challenge)
    version = 0
    if len(argv) > 1:
        version = integer(argv[1], b"ERR Protocol version is not an integer or out of range")
        if version not in (2, 3):
            raise CommandError(b"NOPROTO unsupported protocol version")
    login, name = _hello_options(argv)
    if login is not None and not acl.authenticate(client, *login, argv[0]):
        raise CommandError(WRONGPASS)
    if acl.required and not client.authenticated:
        raise CommandError(_HELLO_NOAUTH)
    if name is not None:
        client.name = name
    if version:
        client.speak(RESP3 if version == 3 else RESP2)
    return _greeting(identity, modules, client)


def _hello_options(argv: list[bytes]) -> tuple[tuple[bytes, bytes] | None, bytes | None]:
    """The user and password from AUTH, and the name from SETNAME; each is None if not given."""
    login, name = None, None
    at = 2
    while at < len(argv):
        option, left = argv[at].upper(), len(argv) - at - 1
        if option == b"AUTH" and left >= 2:
            login = (argv[at + 1], argv[at + 2])
            at += 3
        elif option == b"SETNAME" and left >= 1:
            name = checked_name(argv[at + 1])
            at += 2
        else:
            raise CommandError(b"ERR Syntax error in HELLO option '%b'" % argv[at])
    return login, name


def _greeting(identity: Identity, modules: Modules, client: Client) -> bytes:
    encoder = client.reply
    mode = identity.mode if client.proxy is None else "standalone"
    is_replica = client.proxy is None and mode != "sentinel" and identity.is_replica()
    before, behind = _around_id(encoder, mode, is_replica)
    return b"%b%d%b%b" % (before, client.id, behind, modules.listing(encoder))


@cache
def _around_id(encoder: Encoder, mode: str, is_replica: bool) -> list[bytes]:
    """The HELLO reply in two parts: up to the client id, and from there to the list of modules."""
    fields = [
        (bulk(b"server"), bulk(b"redis")),
        (bulk(b"version"), bulk(REDIS_VERSION.encode())),
        (bulk(b"proto"), number(encoder.version)),
        (bulk(b"id"), b":?\r\n"),
        (bulk(b"mode"), bulk(mode.encode())),
    ]
    if mode != "sentinel":
        fields.append((bulk(b"role"), bulk(b"replica" if is_replica else b"master")))
    fields.append((bulk(b"modules"), b""))
    return encoder.map(fields).split(b"?")
