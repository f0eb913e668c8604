"""ACL: users and what they may do. See node.acl.

Source: https://redis.io/commands/?name=acl
"""

import secrets

from node.acl.log import AclLogEntry
from node.acl.selector import Selector
from node.acl.service import Acl
from node.acl.user import User
from node.base.errors import CommandError
from node.client.blocks import Block
from node.client.client import Client
from node.client.long_replies import LongReplies
from node.commands.cluster_access import ClusterAccess
from node.registry.args import integer
from node.registry.command import Command
from node.registry.help import help_reply
from node.registry.registry import CommandTable
from node.registry.spec import ADMIN, LOADING, NOSCRIPT, STALE, Route, Trait, command, container
from node.resp.encode import OK, Encoder, array, bulk, bulks
from node.resp.encode import integer as number

_FLAGS = NOSCRIPT | LOADING | STALE
_ADMIN = ADMIN | _FLAGS
_EVERYWHERE = ("request_policy:all_nodes", "response_policy:all_succeeded")
_OVER_USERS = "O(N), N: users"
_ENTRIES = 10
_PASSWORD_BITS = 256
_PASSWORD_BITS_MAX = 4096
_REASONS = ("database", "command", "key", "auth", "channel", "tls-cert")

container(b"ACL", group="server", since="6.0.0", summary="Commands that manage users and their permissions.")


def _check_at_most(argv: list[bytes], args: int) -> None:
    if len(argv) > args:
        raise CommandError(
            b"ERR unknown subcommand or wrong number of arguments for '%b'. Try ACL HELP." % argv[1][:128]
        )


# Users


@command(
    b"ACL|SETUSER", arity=-3, group="server", since="6.0.0", flags=_ADMIN, tips=_EVERYWHERE,
    needs=(Acl, ClusterAccess), complexity="O(N), N: rules given", route=Route.SESSION,
)  # fmt: skip
def setuser(acl: Acl, access: ClusterAccess, client: Client, argv: list[bytes]) -> bytes | Block:
    """Creates or changes a user, applying all of the rules or none."""
    if (settings := access.installed_settings) is not None:
        return settings.change_users(client, b"ACL|SETUSER", argv[2:])
    acl.set_user(client, argv[2], argv[3:])
    return OK


@command(
    b"ACL|DELUSER", arity=-3, group="server", since="6.0.0", flags=_ADMIN, tips=_EVERYWHERE,
    needs=(Acl, ClusterAccess), complexity="O(N), N: clients", route=Route.SESSION,
)  # fmt: skip
def deluser(acl: Acl, access: ClusterAccess, client: Client, argv: list[bytes]) -> bytes | Block:
    """Removes users, and disconnects their clients."""
    if (settings := access.installed_settings) is not None:
        return settings.change_users(client, b"ACL|DELUSER", argv[2:])
    return number(acl.delete_users(client, argv[2:]))


@command(
    b"ACL|GETUSER", arity=3, group="server", since="6.0.0", flags=_ADMIN, needs=Acl,
    complexity="O(N), N: rules of the user", route=Route.HERE,
)  # fmt: skip
def getuser(acl: Acl, client: Client, argv: list[bytes]) -> bytes:
    """Describes a user, and which clients have logged in with each of its passwords."""
    user = acl.users.get(argv[2])
    return client.reply.null if user is None else _described(user, client.reply, _logins(acl, user, client))


def _logins(acl: Acl, user: User, client: Client) -> bytes:
    """Reports the clients that are logged in with each password, and its last login."""
    replies = []
    for password, clients in acl.clients_by_password(user).items():
        at_ms, last = user.logins.get(password, (0, None))
        fields = [
            (bulk(b"password"), bulk(password)),
            (bulk(b"clients"), array([number(client.id) for client in clients])),
            (bulk(b"last-login"), number(at_ms)),
            (bulk(b"last-client"), bulk(acl.client_line(last) if last else b"")),
        ]
        replies.append(client.reply.map(fields))
    return array(replies)


def _described(user: User, encoder: Encoder, logins: bytes) -> bytes:
    own, *others = user.selectors
    return encoder.map(
        [
            (bulk(b"flags"), encoder.set_of_bulks(user.flags())),
            (bulk(b"passwords"), bulks(user.passwords)),
            *_fields_of(own),
            _databases_of(own),
            (bulk(b"selectors"), array([encoder.map(_limits_of(selector)) for selector in others])),
            (bulk(b"logins"), logins),
        ]
    )


def _fields_of(selector: Selector) -> list[tuple[bytes, bytes]]:
    return [
        (bulk(b"commands"), bulk(selector.commands.describe())),
        (bulk(b"keys"), bulk(b" ".join(selector.describe_keys()))),
        (bulk(b"channels"), bulk(b" ".join(selector.describe_channels()))),
    ]


def _databases_of(selector: Selector) -> tuple[bytes, bytes]:
    return bulk(b"databases"), bulk(selector.describe_databases())


def _limits_of(selector: Selector) -> list[tuple[bytes, bytes]]:
    """The fields of an additional selector: as in Redis, plus its databases if they are restricted."""
    fields = _fields_of(selector)
    return fields if selector.databases is None else [*fields, _databases_of(selector)]


@command(
    b"ACL|LIST", arity=2, group="server", since="6.0.0", flags=_ADMIN, needs=(Acl, LongReplies),
    complexity=_OVER_USERS, route=Route.HERE,
)  # fmt: skip
def list_(acl: Acl, replies: LongReplies, client: Client, _argv: list[bytes]) -> bytes | Block:
    """Describes all users, in the format of the ACL file."""
    return replies.array(client, acl.sorted_users(), lambda user: bulk(user.line()))


@command(
    b"ACL|USERS", arity=2, group="server", since="6.0.0", flags=_ADMIN, needs=(Acl, LongReplies),
    complexity=_OVER_USERS, route=Route.HERE,
)  # fmt: skip
def users(acl: Acl, replies: LongReplies, client: Client, _argv: list[bytes]) -> bytes | Block:
    """Lists the names of all users."""
    return replies.array(client, acl.sorted_users(), lambda user: bulk(user.name))


@command(
    b"ACL|WHOAMI", arity=2, group="server", since="6.0.0", flags=_FLAGS, complexity="O(1)",
    route=Route.ANYWHERE, traits=Trait.QUIET,
)  # fmt: skip
def whoami(client: Client, _argv: list[bytes]) -> bytes:
    """Returns the user name of this connection."""
    return bulk(client.user)


@command(
    b"ACL|LOAD", arity=2, group="server", since="6.0.0", flags=_ADMIN, needs=(Acl, ClusterAccess),
    complexity=_OVER_USERS, route=Route.ONE_NODE,
)  # fmt: skip
def load(acl: Acl, access: ClusterAccess, client: Client, _argv: list[bytes]) -> bytes | Block:
    """Replaces all users with those in the ACL file."""
    if (settings := access.installed_settings) is not None:
        return settings.change_users(client, b"ACL|LOAD", [])
    acl.load(client)
    return OK


@command(
    b"ACL|SAVE", arity=2, group="server", since="6.0.0", flags=_ADMIN, needs=Acl, complexity=_OVER_USERS,
    tips=_EVERYWHERE, route=Route.SESSION,
)  # fmt: skip
def save(acl: Acl, _client: Client, _argv: list[bytes]) -> bytes:
    """Writes the users to the ACL file."""
    acl.save()
    return OK


# Permissions


@command(
    b"ACL|CAT", arity=-2, group="server", since="6.0.0", flags=_FLAGS, needs=Acl,
    complexity="O(N), N: commands", route=Route.ANYWHERE,
)  # fmt: skip
def cat(acl: Acl, _client: Client, argv: list[bytes]) -> bytes:
    """Lists the command categories, or the commands in one category."""
    _check_at_most(argv, 3)
    if len(argv) == 2:
        return bulks(acl.catalog.categories())
    members = acl.catalog.members(argv[2])
    if members is None:
        raise CommandError(b"ERR Unknown category '%b'" % argv[2][:128])
    return bulks(member.title for member in members)


@command(
    b"ACL|DRYRUN", arity=-4, group="server", since="7.0.0", flags=_ADMIN, needs=(Acl, CommandTable),
    complexity="O(1).", route=Route.HERE,
)  # fmt: skip
def dryrun(acl: Acl, table: CommandTable, client: Client, argv: list[bytes]) -> bytes:
    """Checks whether a user may run a command, without running it."""
    user, request = acl.users.get(argv[2]), argv[3:]
    if user is None:
        raise CommandError(b"ERR User '%b' not found" % argv[2])
    found = _meant(table, request)
    if found is None:
        raise CommandError(b"ERR Command '%b' not found" % argv[3])
    if not found.arity_fits(len(request)):
        raise CommandError(b"ERR wrong number of arguments for '%b' command" % found.title)
    denial = acl.denial_of(user, client, found, request)
    return OK if denial is None else bulk(denial.full_text())


def _meant(table: CommandTable, request: list[bytes]) -> Command | None:
    found = table.lookup(request[0])
    if found is not None and found.subcommands and len(request) > 1:
        return found.subcommands.get(request[1].upper())
    return found


@command(
    b"ACL|LOG", arity=-2, group="server", since="6.0.0", flags=_ADMIN, needs=(Acl, LongReplies),
    complexity="O(N), N: entries returned", route=Route.SESSION,
)  # fmt: skip
def log(acl: Acl, replies: LongReplies, client: Client, argv: list[bytes]) -> bytes | Block:
    """Returns recent denials, or clears the log."""
    _check_at_most(argv, 3)
    if len(argv) == 3 and argv[2].upper() == b"RESET":
        acl.log.entries.clear()
        return OK
    count = max(integer(argv[2]), 0) if len(argv) == 3 else _ENTRIES
    return replies.array(client, acl.log.entries[:count], lambda entry: _entry_reply(entry, client))


def _entry_reply(entry: AclLogEntry, client: Client) -> bytes:
    fields = (
        (b"count", number(entry.count)),
        (b"reason", bulk(_REASONS[entry.reason].encode())),
        (b"context", bulk(entry.context.value)),
        (b"object", bulk(entry.object)),
        (b"username", bulk(entry.user)),
        (b"age-seconds", client.reply.double((client.now_ms - entry.updated_ms) / 1000)),
        (b"client-info", bulk(entry.client)),
        (b"entry-id", number(entry.id)),
        (b"timestamp-created", number(entry.created_ms)),
        (b"timestamp-last-updated", number(entry.updated_ms)),
    )
    return client.reply.map([(bulk(name), value) for name, value in fields])


@command(
    b"ACL|GENPASS", arity=-2, group="server", since="6.0.0", flags=_FLAGS, complexity="O(1)",
    route=Route.ANYWHERE,
)  # fmt: skip
def genpass(_client: Client, argv: list[bytes]) -> bytes:
    """Generates a random hexadecimal password, of 256 bits by default."""
    _check_at_most(argv, 3)
    bits = integer(argv[2]) if len(argv) == 3 else _PASSWORD_BITS
    if not 0 < bits <= _PASSWORD_BITS_MAX:
        raise CommandError(
            b"ERR ACL GENPASS argument must be the number of bits for the output password, a positive number "
            b"up to %d" % _PASSWORD_BITS_MAX
        )
    digits = (bits + 3) // 4
    return bulk(secrets.token_hex((digits + 1) // 2)[:digits].encode())


@command(
    b"ACL|HELP", arity=2, group="server", since="6.0.0", flags=LOADING | STALE, complexity="O(1)",
    route=Route.ANYWHERE,
)  # fmt: skip
def help_(_client: Client, _argv: list[bytes]) -> bytes:
    """Returns helpful text about the subcommands."""
    return help_reply("ACL", _HELP)


_HELP = (
    "CAT [<category>]",
    "    List the command categories, or the commands in one category.",
    "DELUSER <username> [<username> ...]",
    "    Remove users, and disconnect their clients.",
    "DRYRUN <username> <command> [<arg> ...]",
    "    Check whether a user may run a command, without running it.",
    "GENPASS [<bits>]",
    "    Generate a random password of the given number of bits (default: 256).",
    "GETUSER <username>",
    "    Describe a user.",
    "LIST",
    "    Describe all users, in the format of the configuration file.",
    "LOAD",
    "    Replace all users with the users in the ACL file.",
    "LOG [<count>|RESET]",
    "    Show recent denials, or clear the log.",
    "SAVE",
    "    Write the users to the ACL file.",
    "SETUSER <username> [<rule> ...]",
    "    Create or change a user.",
    "USERS",
    "    List the names of all users.",
    "WHOAMI",
    "    Return the user name of this connection.",
)
