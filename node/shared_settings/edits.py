"""What ACL SETUSER, ACL DELUSER, ACL LOAD and CONFIG SET mean for the cluster's entries."""

from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from node.acl.service import Acl, require_deletable
from node.acl.user import DEFAULT, User
from node.base.errors import CommandError
from node.config.config import Config
from node.config.mode import with_implied
from node.config.table import BY_NAME, REQUIREPASS
from node.registry.args import SYNTAX
from node.resp.encode import OK, integer
from node.shared_settings.directives import is_of_one_node, whole_text
from node.shared_settings.entries import DELETED, DIRECTIVE, USER, name_of
from node.shared_settings.local import DEFAULT_USER


class Outcome(NamedTuple):
    values: Mapping[str, str | None]
    reply: bytes = OK


class Edit(NamedTuple):
    """`make` runs once the node has caught up, and raises CommandError if the change is invalid.

    `users` returns those that it would set, or delete (None), and may raise the same errors.
    If the outcome `depends_on_entries`, `make` changes nothing, and may run again.
    """

    make: Callable[[], Outcome]
    users: Callable[[], Mapping[bytes, User | None]]
    depends_on_entries: bool = False


def set_user(acl: Acl, name: bytes, rules: Sequence[bytes]) -> Edit:
    """The rules apply to the user as this node has it."""

    def make() -> Outcome:
        text = acl.with_rules(name, rules).describe()
        if acl.with_rules(name, [b"reset", *text.split(b" ")]).describe() != text:
            raise CommandError(b"ERR These rules cannot be written to a file, so they cannot be shared")
        return Outcome({name_of(USER, name): text.decode("latin-1")})

    return Edit(make, lambda: {name: acl.with_rules(name, rules)}, depends_on_entries=True)


def delete_users(acl: Acl, names: Sequence[bytes]) -> Edit:
    """Users that this node lacks are deleted too, since others may have them. Raises CommandError."""
    require_deletable(names)
    values = {name_of(USER, name): DELETED for name in names}
    return Edit(lambda: Outcome(values, integer(len(acl.users.keys() & names))), lambda: dict.fromkeys(names))


def load_users(acl: Acl) -> Edit:
    """Makes the ACL file's users the cluster's. Raises CommandError.

    `default` stays as it is if the file leaves it out, or the whole cluster would lose its password.
    """
    in_file = acl.users_in_file()

    def users() -> dict[bytes, User | None]:
        wanted = {name: in_file.get(name) for name in (acl.users.keys() - {DEFAULT}) | in_file.keys()}
        return {name: user for name, user in wanted.items() if _rules(user) != _rules(acl.users.get(name))}

    return Edit(lambda: Outcome({name_of(USER, name): _rules(user) for name, user in users().items()}), users)


def _rules(user: User | None) -> str:
    return DELETED if user is None else user.describe().decode("latin-1")


def set_directives(config: Config, acl: Acl, args: Sequence[bytes], is_loading: Callable[[], bool]) -> Edit:
    """Only applying values shows whether they are valid. Raises CommandError."""
    if len(args) % 2:
        raise CommandError(SYNTAX)
    pairs = with_implied(list(zip(args[::2], args[1::2], strict=True)))
    for name, _ in pairs:
        if (known := BY_NAME.get(name.lower())) and known.mutable and is_of_one_node(known):
            raise CommandError(
                b"ERR '%b' concerns a single node, so the cluster cannot share it. "
                b"Use 'ctl cluster set-config', or the node's own port." % known.name.encode()
            )

    def make() -> Outcome:
        config.set_many(pairs, is_loading=is_loading())
        given = {BY_NAME[name.lower()]: text for name, text in pairs}
        texts = {name_of(DIRECTIVE, d.name.encode()): whole_text(config, d, given[d]) for d in given}
        if REQUIREPASS in given:
            texts[DEFAULT_USER] = acl.users[DEFAULT].describe()
        return Outcome({name: text.decode("latin-1") for name, text in texts.items()})

    def users() -> dict[bytes, User]:
        has_password = any(BY_NAME.get(name.lower()) is REQUIREPASS and text for name, text in pairs)
        return {DEFAULT: acl.with_rules(DEFAULT, [b"resetpass"])} if has_password else {}

    return Edit(make, users)
