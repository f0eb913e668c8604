"""MIGRATE: atomically moves keys to another server. The implementation is in node.key_migration.

Source: https://redis.io/commands/migrate/; the texts of errors are those of Redis 7.2.
"""

from node.acl.service import Acl
from node.acl.uses import Access
from node.base.errors import NO_MEMORY_FOR_COMMAND, CommandError
from node.base.free_memory import can_allocate
from node.client.blocks import Block
from node.client.client import Client
from node.engine.core import templates
from node.key_migration.hints import Hints
from node.key_migration.service import KeyMigrator, MigrateRequest
from node.registry.args import integer, syntax_error
from node.registry.keyspec import Index, KeyFlag, KeySpec, Keyword, Range
from node.registry.spec import ACCESS, ADMIN, DELETE, DENYOOM, NO_MULTI, NOSCRIPT, RW, WRITE, Route, command
from node.resp.encode import OK, array, bulk

DEFAULT_TIMEOUT_MS = 1000
_LISTING_COPIES = 3
_FLAGS = RW | ACCESS | DELETE
_SKIPPED = {b"AUTH": 1, b"AUTH2": 2}
_KEY_AND_KEYS = b"ERR When using MIGRATE KEYS option, the key argument must be set to the empty string"


def _find_keys(argv: list[bytes]) -> list[tuple[int, KeyFlag]]:
    """The keys of either form; empty if the two forms are mixed, which the handler reports."""
    at = 6
    while at < len(argv):
        arg = argv[at].upper()
        if arg == b"KEYS":
            first = at + 1 if not argv[3] else len(argv)
            return [(position, _FLAGS) for position in range(first, len(argv))]
        at += 1 + _SKIPPED.get(arg, 0)
    return [(3, _FLAGS)]


@command(
    b"MIGRATE", arity=-6, group="generic", since="2.6.0", flags=WRITE,
    keys=[
        KeySpec(_FLAGS, Index(3), Range()),
        KeySpec(_FLAGS | KeyFlag.INCOMPLETE, Keyword(b"KEYS", -2), Range(-1)),
    ],
    find_keys=_find_keys, categories=["keyspace", "dangerous"], tips=["nondeterministic_output"],
    needs=KeyMigrator,
    complexity="O(N), N: bytes of the values", route=Route.ONE_NODE,
)  # fmt: skip
def migrate(moving: KeyMigrator, client: Client, argv: list[bytes]) -> bytes | Block:
    """Moves keys to another server, or copies them there."""
    return moving.begin(client, _order(argv), client.may_block)


@command(
    b"_HINT", arity=-2, group="server", since="8.8.0", flags=WRITE | DENYOOM | ADMIN | NOSCRIPT | NO_MULTI,
    complexity="O(N), N: bytes of the hints", needs=(Hints, Acl), route=Route.ONE_NODE,
)  # fmt: skip
def hint(hints: Hints, acl: Acl, client: Client, argv: list[bytes]) -> bytes:
    """Internal: says how the originals of restored keys were stored."""
    if not acl.covers(client, b"RESTORE", [b""], Access.WRITE):
        raise CommandError(b"NOPERM Hints need the permission to RESTORE any key")
    for each in argv[1:]:
        hints.take(each)
    return OK


@command(
    b"_TEMPLATES", arity=1, group="server", since="8.8.0", flags=ADMIN | NOSCRIPT,
    complexity="O(N), N: bytes of the templates", route=Route.ONE_NODE, tips=["nondeterministic_output"],
)  # fmt: skip
def list_templates(_client: Client, _argv: list[bytes]) -> bytes:
    """Internal: returns the lists of field names that hashes share."""
    if not can_allocate(_LISTING_COPIES * templates.usage()[1]):
        raise CommandError(NO_MEMORY_FOR_COMMAND)
    return array([bulk(names) for names in templates.in_use()])


def _order(argv: list[bytes]) -> MigrateRequest:
    """Parses the arguments of MIGRATE. Raises CommandError."""
    copy = replace = False
    auth: tuple[bytes, ...] = ()
    keys = [argv[3]]
    at = 6
    while at < len(argv):
        arg = argv[at].upper()
        if arg == b"COPY":
            copy = True
        elif arg == b"REPLACE":
            replace = True
        elif arg in _SKIPPED:
            count = _SKIPPED[arg]
            auth = tuple(argv[at + 1 : at + 1 + count])
            if len(auth) < count:
                raise syntax_error()
            at += count
        elif arg == b"KEYS":
            if argv[3]:
                raise CommandError(_KEY_AND_KEYS)
            keys = argv[at + 1 :]
            break
        else:
            raise syntax_error()
        at += 1
    timeout_ms = integer(argv[5])
    database = integer(argv[4])
    return MigrateRequest(
        host=argv[1].decode("utf-8", "surrogateescape"),
        port=_port(argv[2]),
        database=database,
        timeout_ms=timeout_ms if timeout_ms > 0 else DEFAULT_TIMEOUT_MS,
        copy=copy,
        replace=replace,
        auth=auth,
        keys=keys,
    )


def _port(text: bytes) -> int:
    """Parses a port; 0 if it is invalid. Nothing listens there, so MIGRATE reports that it cannot connect."""
    return int(text) if text.isdigit() and len(text) <= 5 and int(text) < 65536 else 0
