"""Access control: who clients are, and what they may do.

A client always belongs to a user: `default` until it logs in. Most users may do everything, and nothing is
checked for them. Requests of other users (`client.permissions is not None`) are checked in the engine where
possible (`node.engine.permissions`), else against the user's selectors (`Acl.refusal`). Commands from the
primary and from the AOF belong to no user and are not checked.

A change to a user takes effect at once: for the next command, for commands queued in a transaction (checked
again at EXEC) and for a blocked command that is about to be served. Clients are disconnected if their user is
deleted, or if they lose access to a channel that they have subscribed to.

Source: https://redis.io/docs/management/security/acl/
"""

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from hmac import compare_digest
from typing import NamedTuple, TypeVarTuple

from node.acl.allowed import AllowedCommands
from node.acl.catalog import CommandCatalog
from node.acl.files import AclFileError, read_users, saved_text
from node.acl.links import SENT_FOR, is_left_to_origin
from node.acl.log import AclLog, DenialContext
from node.acl.logins import INTERNAL_USER, Logins, password_hash
from node.acl.rules import RuleError, RuleParser, UnmatchedError, merged, valid_name
from node.acl.selector import DenialReason, allows_channel
from node.acl.user import DEFAULT, User, default_user
from node.acl.uses import Access, AclRequest
from node.base.errors import CommandError
from node.base.quoting import quote
from node.client.client import Client
from node.client.lines import client_line
from node.client.modes import Kind
from node.config.file import COMMAND_LINE, ConfigFileError, ConfigLine
from node.config.rewrite import read_text, write_text
from node.config.table import ACL_PUBSUB_DEFAULT, ACLFILE, ACLLOG_MAX_LEN, REQUIREPASS
from node.context import NodeContext
from node.observe.info import Item, Sources
from node.registry.command import Command
from node.registry.registry import CommandTable

MEMBER_USER = b"(member)"
"""The user of a node that has proved itself. It may do everything, and no rule applies to it."""

_NO_FILE = (
    b"ERR This Shoal instance is not configured to use an ACL file. You may want to specify users via the "
    b"ACL SETUSER command and then issue a CONFIG REWRITE (assuming you have a configuration file set) in "
    b"order to store users in the configuration."
)
_NOT_SAVED = (
    b"ERR There was an error trying to save the ACLs. Please check the server logs for more information"
)
_PLAIN_ARG = re.compile(rb"[!#-&(-~]+")
_BOTH = (
    "The configuration has both users and an ACL file: please define either an ACL file or "
    "declare users directly in the configuration, but not both."
)
_NO_LONGER = (
    b"NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC call. "
    b"This command is no longer allowed for the following reason: "
)
_REASONS = {
    DenialReason.DATABASE: b"no permission to access the database",
    DenialReason.COMMAND: b"no permission to execute the command or subcommand",
    DenialReason.KEY: b"no permission to touch the specified keys",
    DenialReason.CHANNEL: b"no permission to access one of the channels used as arguments",
}


Args = TypeVarTuple("Args")
Close = Callable[[Client], None]


def require_deletable(names: Sequence[bytes]) -> None:
    """Raises CommandError."""
    if DEFAULT in names:
        raise CommandError(b"ERR The 'default' user cannot be removed")


class Denial(NamedTuple):
    """Why a request may not run. `what` is the command's name, the key or the channel."""

    reason: DenialReason
    what: bytes
    user: bytes
    command: bytes

    def text(self) -> bytes:
        """The error text after NOPERM. It names no keys, because others chose those names."""
        if self.reason is DenialReason.COMMAND:
            return b"User %b has no permissions to run the '%b' command" % (self.user, self.command)
        if self.reason is DenialReason.DATABASE:
            return b"No permissions to access database"
        kind = b"key" if self.reason is DenialReason.KEY else b"channel"
        return b"No permissions to access a %b" % kind

    def full_text(self) -> bytes:
        """The text that ACL DRYRUN returns."""
        if self.reason is DenialReason.COMMAND:
            return self.text()
        if self.reason is DenialReason.DATABASE:
            return b"User %b has no permissions to access database %b" % (self.user, self.what)
        kind = b"key" if self.reason is DenialReason.KEY else b"channel"
        return b"User %b has no permissions to access the '%b' %b" % (self.user, self.what, kind)


class Acl(Logins):
    """The users of a node. `bind` must be called first."""

    def __init__(self, context: NodeContext) -> None:
        super().__init__(context.clock, {DEFAULT: default_user()})
        self._config = context.config
        self._log = context.log
        self._clock = context.clock
        self._clients = context.clients
        self.on_change: list[Callable[[], None]] = []  # users, or the meaning of their rules, changed
        self.on_set: list[Callable[[User], None]] = []
        self.on_read: list[Callable[[dict[bytes, User]], None]] = []  # may change the users from the files
        self.on_loaded: list[Callable[[], None]] = []
        self.on_saved: list[Callable[[], None]] = []
        self._node_user = default_user()  # replaced when the first node logs in
        self._member = default_user()
        self._member.name = MEMBER_USER
        self._acting: dict[Client, User] = {}
        self.node_secrets: Callable[[], set[bytes]] | None = (
            None  # the secrets of the cluster's nodes; None: no cluster
        )
        self.log = AclLog(lambda: context.config[ACLLOG_MAX_LEN])
        self._follow_password(context.config[REQUIREPASS])
        context.config.on_change(REQUIREPASS, self._follow_password)
        context.config.contribute("user", self._config_lines)

    def bind(self, table: CommandTable) -> None:
        """Call with the table as declared, before commands are renamed. Call again when commands are added,
        because category rules apply to those too.
        """
        self.catalog = CommandCatalog(table)
        self.rules = RuleParser(self.catalog, lambda: self._config[ACL_PUBSUB_DEFAULT] == "allchannels")
        again: dict[AllowedCommands, AllowedCommands] = {}  # most users share their command set
        for user in self.users.values():
            for selector in user.selectors:
                if selector.commands not in again:
                    again[selector.commands] = self.rules.commands_again(selector.commands)
                selector.commands = again[selector.commands]
            user.forget_permissions()
        self._changed()

    def _changed(self) -> None:
        _call_each(self.on_change)

    def categories(self) -> list[str]:
        """The categories that rules may name, without the @."""
        return [name.decode() for name in self.catalog.categories()]

    # At startup

    def load_at_start(self, lines: Sequence[ConfigLine]) -> None:
        """Loads the users from `user` lines or from aclfile. Raises ConfigFileError, AclFileError."""
        shown = self._config[ACLFILE]
        if shown and lines:
            raise ConfigFileError(_BOTH, lines[0])
        earlier: dict[bytes, str] = {}
        for line in sorted(lines, key=self._weight):
            name = line.args[1]
            if earlier.get(name) == line.source:
                raise ConfigFileError(
                    f"Error in user declaration '{_text(name)}': Duplicate user found. A user can only be "
                    "defined once in config files",
                    line,
                )
            earlier[name] = line.source
            self._take_line(name, line)
        if shown:
            self.users = {DEFAULT: default_user()} | self._read_file()
        _call_each(self.on_read, self.users)
        self._changed()
        _call_each(self.on_loaded)

    def _weight(self, line: ConfigLine) -> int:
        """Ranks a `user` line by its source.

        Of several lines for one user, the one with the highest weight wins. This is needed because CONFIG
        REWRITE copies users from other files and from the command line into the main file.
        """
        return (line.source == self._config.path) + 2 * (line.source == COMMAND_LINE)

    def _take_line(self, name: bytes, line: ConfigLine) -> None:
        if not valid_name(name):
            raise ConfigFileError("Spaces not allowed in ACL usernames", line)
        user = self.rules.new_user(name)
        try:
            for rule in merged(line.args[2:]):
                self.rules.apply(user, rule)
        except UnmatchedError as unmatched:
            raise ConfigFileError(_unmatched(unmatched.arg), line) from None
        except RuleError as refused:
            raise ConfigFileError(f"Error in user declaration '{_text(name)}': {refused}", line) from None
        if not user.enabled:
            self._log.notice(
                f"The user '{_text(name)}' is disabled (there is no 'on' modifier in the user description). "
                "Make sure this is not a configuration error."
            )
        self.users[name] = user

    # Authentication

    @property
    def required(self) -> bool:
        """Whether a client must log in before it may do anything."""
        default = self.users[DEFAULT]
        return not default.no_password or not default.enabled

    def has_user(self, name: bytes) -> bool:
        return name in self.users

    def sorted_users(self) -> list[User]:
        return [self.users[name] for name in sorted(self.users)]

    def begin(self, client: Client) -> None:
        """Assigns a new or RESET connection to `default`, logged in if that user needs no password."""
        self.become(client, self.users[DEFAULT], logged_in=not self.required)

    def login_failed(self, client: Client, name: bytes, command: bytes) -> None:
        self._log_denial(client, DenialReason.AUTH, _context(client), command, name)

    def identify(self, client: Client, names: Sequence[bytes]) -> None:
        """Logs a new connection in as the first enabled user among the `names` in its certificate."""
        for name in names:
            user = self.users.get(name)
            if user is not None and user.enabled:
                self.become(client, user, logged_in=True)
                return
        if names:
            self._log_denial(client, DenialReason.TLS_CERT, DenialContext.TOPLEVEL, b"", names[-1])

    def authenticate_node(self, client: Client, secret: bytes, command: bytes) -> bool:
        """Logs in another node by the cluster's secret; it may then only fetch slots."""
        if self.node_secrets is None:
            raise CommandError(b"ERR Cannot authenticate as an internal connection on non-cluster instances")
        if not sum(compare_digest(secret, known) for known in self.node_secrets()):
            self.login_failed(client, INTERNAL_USER, command)
            raise CommandError(b"WRONGPASS invalid internal password")
        self._node_user = self.rules.new_user(INTERNAL_USER)
        for rule in (b"on", b"+cluster|syncslots"):
            self.rules.apply(self._node_user, rule)
        self.become(client, self._node_user, logged_in=True)
        return True

    def admit_member(self, client: Client) -> None:
        self.become(client, self._member, logged_in=True)

    def rules_of(self, client: Client) -> bytes:
        return self._user_of(client).describe_permissions()

    @contextmanager
    def acting_as(self, client: Client, name: bytes, rules: bytes) -> Iterator[None]:
        """Gives a client without a connection the earlier `rules_of` a user; b"" allows everything."""
        user = self.rules.new_user(name) if rules else self._member
        for rule in merged(rules.split()):
            with suppress(RuleError):  # it names a command that this node lacks
                self.rules.apply(user, rule)
        self._acting[client] = user
        self.become(client, user, logged_in=True)
        try:
            yield
        finally:
            del self._acting[client]

    def _user_of(self, client: Client) -> User:
        if client in self._acting:
            return self._acting[client]
        if client.user == INTERNAL_USER:
            return self._node_user
        return self._member if client.user == MEMBER_USER else self.users[client.user]

    # Authorisation

    def denial(self, client: Client, command: Command, argv: list[bytes]) -> Denial | None:
        """Why `client` may not run a request; None if it may. Logs nothing."""
        if client.permissions is None or client.from_primary:
            return None
        return self.denial_of(self._user_of(client), client, command, argv)

    def denial_of(self, user: User, client: Client, command: Command, argv: list[bytes]) -> Denial | None:
        """Why `user` may not run a request in the database that `client` has selected."""
        request = _request(client, command, argv)
        worst = (DenialReason.DATABASE, 0)
        for selector in user.selectors:
            found = selector.denial(request)
            if found is None:
                return None
            worst = max(worst, found)
        reason, at = worst
        what = argv[at] if at else command.title
        return Denial(reason, what, user.name, command.title)

    def may_read(self, client: Client, name: bytes, key: bytes) -> bool:
        """Whether the client's command `name` may read a key that it has found by itself."""
        return any(each.reads_key(name, client.db.index, key) for each in self._user_of(client).selectors)

    def covers(self, client: Client, name: bytes, prefixes: Iterable[bytes], needed: Access) -> bool:
        """Whether the client's command `name` has this access to all keys that begin with any prefix."""
        if client.permissions is None or client.from_primary:
            return True
        selectors, database = self._user_of(client).selectors, client.db.index
        return all(
            any(each.covers(name, database, prefix, needed) for each in selectors) for prefix in prefixes
        )

    def refusal(self, client: Client, command: Command, argv: list[bytes]) -> bytes | None:
        """The error text for a denied request, or None. Adds the denial to the ACL log."""
        if client.origin_id:
            command = self.catalog.find(SENT_FOR.get(command.name, command.name)) or command
            if is_left_to_origin(self._user_of(client), command):
                return None
        denial = self.check_and_log(client, command, argv, _context(client))
        return None if denial is None else b"NOPERM " + denial.text()

    def refusal_in_exec(self, client: Client, command: Command, argv: list[bytes]) -> bytes | None:
        """Like `refusal`, for a command that was still allowed when it was queued."""
        denial = self.check_and_log(client, command, argv, DenialContext.MULTI)
        return None if denial is None else _NO_LONGER + _REASONS[denial.reason]

    def refusal_of_script(self, client: Client, command: Command, argv: list[bytes]) -> bytes | None:
        """Like `refusal`, for a command called by a script of `client`."""
        denial = self.check_and_log(client, command, argv, DenialContext.LUA)
        return None if denial is None else b"NOPERM ACL failure in script: " + denial.text()

    def check_and_log(
        self, client: Client, command: Command, argv: list[bytes], context: DenialContext
    ) -> Denial | None:
        """Like `denial`, but also adds the denial to the ACL log."""
        denial = self.denial(client, command, argv)
        if denial is not None:
            self._log_denial(client, denial.reason, context, denial.what, denial.user)
        return denial

    def _log_denial(
        self, client: Client, reason: DenialReason, context: DenialContext, what: bytes, user: bytes
    ) -> None:
        self.log.add(reason, context, what, user, self.client_line(client), self._clock.now_ms)

    def client_line(self, client: Client) -> bytes:
        """The client's line of CLIENT LIST."""
        return client_line(client, self._clock.steady_ms)

    # Changes

    def with_rules(self, name: bytes, args: Sequence[bytes]) -> User:
        """Returns a copy of a user, or a new one, with these rules applied. Raises CommandError."""
        if not valid_name(name):
            raise CommandError(b"ERR Usernames can't contain spaces or null characters")
        if name == MEMBER_USER:
            raise CommandError(b"ERR This name is reserved for the nodes of a cluster")
        try:
            changes = merged(args)
        except UnmatchedError as unmatched:
            raise CommandError(b"ERR " + _unmatched(unmatched.arg).encode()) from None
        before = self.users.get(name)
        user = self.rules.new_user(name) if before is None else before.copy()
        for rule in changes:
            try:
                self.rules.apply(user, rule)
            except RuleError as refused:
                raise CommandError(
                    b"ERR Error in ACL SETUSER modifier '%b': %b" % (rule, str(refused).encode())
                ) from None
        return user

    def replace_user(self, name: bytes, user: User | None, close: Close) -> None:
        """Sets or deletes a user. `close` gets the clients that may not stay. Raises CommandError."""
        if user is None:
            require_deletable([name])
            if self.users.pop(name, None) is not None:
                self._changed()
                self._expel(name, close)
            return
        before, self.users[name] = self.users.get(name), user
        _call_each(self.on_set, user)
        self._changed()
        if before is not None:
            self._user_changed(before, user, close)

    def set_user(self, caller: Client, name: bytes, args: Sequence[bytes]) -> None:
        """Creates or changes a user, applying all of the rules or none. Raises CommandError."""
        self.replace_user(name, self.with_rules(name, args), partial(_close, caller))

    def delete_users(self, caller: Client, names: Sequence[bytes]) -> int:
        """Deletes users and disconnects their clients; returns how many existed. Raises CommandError."""
        require_deletable(names)
        count = len(self.users.keys() & names)
        for name in names:
            self.replace_user(name, None, partial(_close, caller))
        return count

    def load(self, caller: Client) -> None:
        """ACL LOAD: replaces the users, or keeps them if the file is invalid. Raises CommandError."""
        users = {DEFAULT: default_user()} | self.users_in_file()
        before, self.users = self.users, users
        self._changed()
        for name, old in before.items():
            if old.logins and name in users:
                users[name].logins = old.logins
        for name in {each.user for each in self._clients if not each.from_primary} & before.keys():
            if name in users:
                self._user_changed(before[name], users[name], partial(_close, caller))
            else:
                self._expel(name, partial(_close, caller))

    def users_in_file(self) -> dict[bytes, User]:
        """Raises CommandError."""
        if not self._config[ACLFILE]:
            raise CommandError(_NO_FILE)
        try:
            return self._read_file()
        except AclFileError as error:
            raise CommandError(b"ERR " + str(error).encode()) from None

    def save(self) -> None:
        """ACL SAVE. Raises CommandError."""
        if not self._config[ACLFILE]:
            raise CommandError(_NO_FILE)
        try:
            path = self._config.resolve(self._config[ACLFILE])
            write_text(path, saved_text(read_text(path), self.sorted_users()))
        except OSError as error:
            self._log.warning(f"Writing ACL file for ACL SAVE: {error.strerror}")
            raise CommandError(_NOT_SAVED) from None
        _call_each(self.on_saved)

    def _read_file(self) -> dict[bytes, User]:
        shown = self._config[ACLFILE]
        return read_users(self._config.resolve(shown), shown, self.rules)

    def _follow_password(self, password: bytes) -> None:
        """Makes requirepass the only password of `default`."""
        default = self.users[DEFAULT]
        default.no_password = not password
        default.passwords = [password_hash(password)] if password else []
        self._changed()

    def _config_lines(self) -> Iterable[bytes]:
        """The lines for CONFIG REWRITE; empty if the users are in an ACL file."""
        return [] if self._config[ACLFILE] else [_config_line(user) for user in self.sorted_users()]

    # Clients

    def clients_by_password(self, user: User) -> dict[bytes, list[Client]]:
        """The user's clients, by the hash of the password that they logged in with, even a removed one.

        Replicas are left out: nodes log in with masterauth.
        """
        found: dict[bytes, list[Client]] = {known: [] for known in user.passwords}
        for client in self._clients_of(user.name):
            if client.password_hash and not client.is_replica:
                found.setdefault(client.password_hash, []).append(client)
        return found

    def _clients_of(self, name: bytes) -> list[Client]:
        return [each for each in self._clients if each.user == name and not each.from_primary]

    def _user_changed(self, before: User, user: User, close: Close) -> None:
        lost = _lost_channels(before, user)
        for client in self._clients_of(user.name):
            client.restrict(user)
            if lost is not None and _listens_beyond(client, lost):
                close(client)

    def _expel(self, name: bytes, close: Close) -> None:
        for client in self._clients_of(name):
            self.become(client, self.users[DEFAULT], logged_in=False)
            close(client)

    def info(self) -> Sources:
        """Fields of INFO stats."""
        denials = self.log.denials
        return {
            "acl_access_denied_auth": Item(denials, DenialReason.AUTH),
            "acl_access_denied_cmd": Item(denials, DenialReason.COMMAND),
            "acl_access_denied_key": Item(denials, DenialReason.KEY),
            "acl_access_denied_channel": Item(denials, DenialReason.CHANNEL),
            "acl_access_denied_tls_cert": Item(denials, DenialReason.TLS_CERT),
            "acl_access_denied_db": Item(denials, DenialReason.DATABASE),
        }


def _call_each[*Args](callbacks: Iterable[Callable[[*Args], None]], *args: *Args) -> None:
    for callback in callbacks:
        callback(*args)


def _request(client: Client, command: Command, argv: list[bytes]) -> AclRequest:
    return AclRequest(command, argv, client.database.index, len(client.databases))


def _context(client: Client) -> DenialContext:
    return DenialContext.MULTI if client.in_transaction else DenialContext.TOPLEVEL


def _unmatched(arg: bytes) -> str:
    return f"Unmatched parenthesis in acl selector starting at '{_text(arg)}'."


def _text(arg: bytes) -> str:
    return arg.decode("utf-8", "backslashreplace")


def _lost_channels(before: User, user: User) -> set[bytes] | None:
    """The channel patterns allowed now, if the user may have lost access to some channel; else None."""
    if any(selector.all_channels for selector in user.selectors):
        return None
    allowed = {pattern for selector in user.selectors for pattern in selector.channels}
    kept = all(
        not selector.all_channels and selector.channels.keys() <= allowed for selector in before.selectors
    )
    return None if kept else allowed


def _listens_beyond(client: Client, allowed: set[bytes]) -> bool:
    """Whether the client has a subscription that is no longer allowed."""
    plain = client.subscribed_to(Kind.CHANNEL) + client.subscribed_to(Kind.SHARD_CHANNEL)
    return any(pattern not in allowed for pattern in client.subscribed_to(Kind.PATTERN)) or any(
        not allows_channel(allowed, channel, is_pattern=False) for channel in plain
    )


def _close(caller: Client, client: Client) -> None:
    """Closes the connection at once, or after the reply if it is the caller's own."""
    if client is caller:
        client.close_after_reply()
    else:
        client.close()


def _config_line(user: User) -> bytes:
    """The user as a redis.conf line, quoted where that syntax requires it."""
    args = user.line().split(b" ")
    return b" ".join([arg if _PLAIN_ARG.fullmatch(arg) else quote(arg) for arg in args])
