"""Rotates a user's password without interrupting clients. An ACL user can have several, so both work a while.

    add     every node accepts the new password as well as the old; then the nodes log in with the new one
    await   wait until nobody has logged in with any other password for a while
    drop    the new password becomes the only one

Steps identify a password by its SHA-256, as nodes do, so plans and journals contain none in plain text. When
the plain text is needed (masterauth, requirepass, ctl's own login), ctl reads it from the nodes. `former`
holds the one password that the nodes would no longer have after the change.

Only Shoal reports which password a client logged in with. For other servers, ctl knows only which clients
connected before the new password was added, and afterwards which clients were refused.

The same steps apply to a primary that sentinels watch. Sentinels have their own users, possibly with the same
password, and they log in to the servers.
"""

import hashlib
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import ClassVar, NamedTuple

from ctl.core.plan.steps import ArgumentError, NoAnswerError, PlanError
from ctl.inspection import Value, parse_map, parse_time_ms, text_of
from ctl.snapshot import SENTINEL, ClusterSnapshot, Member, parse_info
from ctl.text import count, listed

DEFAULT = "default"
SHOWN_CLIENTS = 8
NODES, SENTINELS = "nodes", "sentinels"
QUOTES = "'\""


@dataclass(frozen=True, slots=True)
class _Rotation:
    """Gives `user` the password with the hash `password`. `before` has the previous hashes, by node id.

    No other password may have been used for `quiet_s`. `wait_s` limits the wait for that; None waits for
    ever. `since_s` is the Unix time of planning. `among` says where the user is changed: NODES, SENTINELS,
    or both.
    """

    user: str
    password: str
    before: Mapping[str, Sequence[str]]
    former: str
    quiet_s: float
    wait_s: float | None
    since_s: float
    among: Sequence[str] = (NODES,)


@dataclass(frozen=True, slots=True)
class AddPassword(_Rotation):
    kind: ClassVar[str] = "add-password"


@dataclass(frozen=True, slots=True)
class AwaitLogins(_Rotation):
    kind: ClassVar[str] = "await-logins"


@dataclass(frozen=True, slots=True)
class DropPasswords(_Rotation):
    kind: ClassVar[str] = "drop-passwords"


PasswordStep = AddPassword | AwaitLogins | DropPasswords


@dataclass(frozen=True, slots=True)
class PasswordUse:
    """The use of one of a user's passwords: client ids, and the CLIENT LIST line of the last login."""

    password: str
    clients: tuple[int, ...]
    last_s: float | None
    last_client: str

    def was_within(self, seconds: float) -> bool:
        """Whether a client has logged in with this password in the last `seconds`."""
        return self.last_s is not None and self.last_s < seconds


@dataclass(frozen=True, slots=True)
class UserState:
    """What a node knows about a user. `passwords` are hashes; None if there is no such user. `open` means
    that the user needs no password.

    `own_user` and `own` are the user and password with which the node logs in to its peers; `set_own` is the
    command that changes that password. `logins` is None if the server does not report them.
    """

    passwords: tuple[str, ...] | None
    open: bool
    own_user: str
    own: str
    requirepass: str
    logins: tuple[PasswordUse, ...] | None
    set_own: tuple[str, ...] = ("CONFIG", "SET", "masterauth")


OF_NODES = (*(("CONFIG", "GET", name) for name in ("masteruser", "masterauth", "requirepass")), ("TIME",))
"""The commands to send after ACL GETUSER, for `parse_user_state`."""
OF_SENTINELS = (
    *(("SENTINEL", "CONFIG", "GET", name) for name in ("sentinel-user", "sentinel-pass")),
    ("INFO", "server"),
)
"""The commands to send to a sentinel after ACL GETUSER, for `parse_sentinel`."""


def hash_of(password: str) -> str:
    return hashlib.sha256(password.encode()).hexdigest()


def parse_user_state(user: Value, own_user: Value, own: Value, requirepass: Value, time: Value) -> UserState:
    """Parses the replies of ACL GETUSER, CONFIG GET masteruser, masterauth and requirepass, and TIME."""
    fields = parse_map(user)
    found = fields.get("passwords")
    logins = fields.get("logins")
    now_ms = parse_time_ms(time) or 0

    def value(reply: Value) -> str:
        return next(map(text_of, parse_map(reply).values()), "")

    return UserState(
        passwords=tuple(map(text_of, found)) if isinstance(found, list) else None,
        open="nopass" in text_of(fields.get("flags")).split(),
        own_user=value(own_user) or DEFAULT,
        own=value(own),
        requirepass=value(requirepass),
        logins=tuple(_logins(parse_map(each), now_ms) for each in logins)
        if isinstance(logins, list)
        else None,
    )


def parse_sentinel(user: Value, own_user: Value, own: Value, info: Value) -> UserState:
    """Parses the replies of ACL GETUSER, SENTINEL CONFIG GET sentinel-user and sentinel-pass, and INFO. A
    sentinel never reveals its requirepass.
    """
    time_us = parse_info(text_of(info)).get("server_time_usec", "0")
    found = parse_user_state(user, own_user, own, None, [*divmod(int(time_us), 1_000_000)])
    return replace(found, set_own=("SENTINEL", "CONFIG", "SET", "sentinel-pass"))


def _logins(fields: Mapping[str, Value], now_ms: int) -> PasswordUse:
    clients, last_ms = fields.get("clients"), fields.get("last-login")
    return PasswordUse(
        password=text_of(fields.get("password")),
        clients=tuple(each for each in clients if isinstance(each, int)) if isinstance(clients, list) else (),
        last_s=(now_ms - last_ms) / 1000 if isinstance(last_ms, int) and last_ms else None,
        last_client=text_of(fields.get("last-client")),
    )


def is_among(member: Member, among: Collection[str]) -> bool:
    """Whether `member` is of a kind (NODES, SENTINELS) listed in `among`."""
    return (SENTINELS if SENTINEL in member.line.flags else NODES) in among


def silent(snapshot: ClusterSnapshot, holdings: Mapping[str, UserState], among: Collection[str]) -> list[str]:
    """The names of required members that do not answer. Required are all members in `among`, and also the
    sentinels if the nodes' user changes, since sentinels log in to the nodes.
    """

    def is_missed(member: Member) -> bool:
        if is_among(member, among):
            return member.node_id not in holdings
        return NODES in among and not member.reachable

    return [member.name for member in snapshot.members if is_missed(member)]


def check_user(snapshot: ClusterSnapshot, user: str, holdings: Mapping[str, UserState]) -> None:
    """Raises PlanError if the user's password cannot be changed. `holdings` are by node id."""
    names = {member.node_id: member.name for member in snapshot.members}
    lacking = [names[node] for node, holding in holdings.items() if holding.passwords is None]
    phrases = _WATCHED if snapshot.has_sentinels else _CLUSTER
    if not holdings:
        raise NoAnswerError("no node answers")
    if len(lacking) == len(holdings):
        # The name is not printed: the operator may have typed the password instead.
        raise ArgumentError(
            f"{phrases.subject} no user of that name",
            f"The argument is a user name; ctl prompts for the password. {phrases.list_users}",
        )
    if lacking:
        raise PlanError(f"{listed(lacking, 'has')} no user {user}", phrases.compare_users)
    if open_at := [names[node] for node, holding in holdings.items() if holding.open]:
        first = phrases.set_first if user == DEFAULT else "ACL SETUSER gives it the first one."
        raise PlanError(f"{user} needs no password at {listed(open_at)}", first)


class _Phrases(NamedTuple):
    """Message fragments that differ between a cluster and servers with sentinels."""

    subject: str
    list_users: str
    compare_users: str
    set_first: str


_CLUSTER = _Phrases(
    "the cluster has",
    "`ctl cluster call ACL USERS` lists the users.",
    "`ctl cluster check` compares users.",
    "`ctl cluster set-config --stdin requirepass` sets the first one. "
    "Clients are refused until they give it.",
)
_WATCHED = _Phrases(
    "there is",
    "`redis-cli ACL USERS` lists the users of a server.",
    "Create it there with ACL SETUSER.",
    "Set the first one in their configuration files: requirepass, masterauth, sentinel auth-pass.",
)


def kinds_to_rotate(
    snapshot: ClusterSnapshot, holdings: Mapping[str, UserState], only: str | None
) -> tuple[str, ...]:
    """Where a user's password is changed: on the nodes, and on the sentinels too if they share it. `only`
    restricts the change to one of the two.
    """
    if only is not None:
        return (only,)
    of_nodes: set[str] = set()
    of_sentinels: list[UserState] = []
    for member in snapshot.members:
        if (holding := holdings.get(member.node_id)) is None:
            continue
        if is_among(member, (SENTINELS,)):
            of_sentinels.append(holding)
        else:
            of_nodes |= {*(holding.passwords or ())}
    shared = [not each.open and bool(of_nodes & {*(each.passwords or ())}) for each in of_sentinels]
    return (NODES, SENTINELS) if shared and all(shared) else (NODES,)


def check_sentinel_password(snapshot: ClusterSnapshot, password: str) -> None:
    """Raises PlanError for a password that Redis and Valkey sentinels would quote incorrectly in their
    configuration files, after which they would fail to restart.
    """
    if not any(char in QUOTES or char.isspace() or not char.isprintable() for char in password):
        return
    at = [m.name for m in snapshot.members if is_among(m, (SENTINELS,)) and not m.server.startswith("shoal")]
    if at:
        raise PlanError(
            f"{listed(at)} could not read this password after a restart",
            "Choose one without spaces or quotes: Redis and Valkey write them wrongly to sentinel.conf.",
        )


def plan_rotation(
    snapshot: ClusterSnapshot,
    user: str,
    password: str,
    holdings: Mapping[str, UserState],
    *,
    quiet_s: float,
    wait_s: float | None,
    since_s: float,
    among: Sequence[str] = (NODES,),
) -> tuple[PasswordStep, ...]:
    """Plans a password rotation.

    `password` is a hash. No steps if it is already the only one everywhere. Raises as `check_user`.
    """
    check_user(snapshot, user, holdings)
    before = {node: holding.passwords or () for node, holding in holdings.items()}
    all_of_them = sum(is_among(member, among) for member in snapshot.members)
    if len(holdings) == all_of_them and {*before.values()} == {(password,)}:
        return ()
    opts = (user, password, before, _former(user, password, holdings), quiet_s, wait_s, since_s, among)
    return (AddPassword(*opts), AwaitLogins(*opts), DropPasswords(*opts))


def _former(user: str, password: str, holdings: Mapping[str, UserState]) -> str:
    """The old password that the nodes log in with; empty if requirepass holds the same one."""
    own = {h.own for h in holdings.values() if h.own_user == user and h.own and hash_of(h.own) != password}
    kept = {h.requirepass for h in holdings.values()}
    return min(own - kept, default="")


def risks_of_rotation(
    snapshot: ClusterSnapshot,
    holdings: Mapping[str, UserState],
    quiet_s: float,
    among: Sequence[str] = (NODES,),
    *,
    has_key: bool = False,
) -> list[str]:
    """The risks of the rotation, as sentences."""
    risks = []
    if missed := silent(snapshot, holdings, among):
        then = (
            ", and will get the change later"
            if has_key
            else ". The old password stays until all have the new one"
        )
        risks.append(f"{listed(missed, 'does')} not answer{then}.")
    if any(holding.logins is None for holding in holdings.values()):
        risks.append(
            "Redis and Valkey do not report which password a client used. Give all clients the new one "
            "before the old one is removed. If a node then refuses a login within "
            f"{quiet_s:g} s, ctl brings the old password back and names the client."
        )
    return risks


class ClientIdentity(NamedTuple):
    """A client as operators know it, from a line of CLIENT LIST. `name` is the name that the client set."""

    name: str
    host: str

    @classmethod
    def of(cls, line: str) -> ClientIdentity:
        fields = _fields(line)
        name = fields.get("name") or fields.get("lib-name") or "a client"
        if name.startswith("shoal-ctl:"):  # its topic is followed by an encoded status
            name = ":".join(name.split(":")[:2])
        return cls(name, fields.get("addr", "").rpartition(":")[0])


def _fields(line: str) -> dict[str, str]:
    return dict(pair.partition("=")[::2] for pair in line.split())


def is_before(line: str, own: int, seconds: float, user: str) -> bool:
    """Whether `line` is an ordinary client of `user` that connected before connection `own` and at least
    `seconds` ago. Ages are whole seconds, so the client id orders connections within the same second.
    """
    fields = _fields(line)
    ordinary = not {"S", "M"} & set(fields.get("flags", ""))
    earlier = int(fields.get("id") or 0) < own and int(fields.get("age") or 0) >= int(seconds)
    return ordinary and fields.get("user") == user and earlier


def named_clients(lines: Iterable[str]) -> str:
    """Names the first few clients: `billing at 10.0.0.5:40112, a client at 10.0.0.6 (3 connections)`."""
    found: dict[ClientIdentity, set[str]] = {}
    for line in lines:
        found.setdefault(ClientIdentity.of(line), set()).add(_fields(line).get("addr", ""))
    names = [
        f"{who.name} at {min(addrs) if len(addrs) == 1 else f'{who.host} ({len(addrs)} connections)'}"
        for who, addrs in sorted(found.items())
    ]
    more = len(names) - SHOWN_CLIENTS
    return ", ".join(names[:SHOWN_CLIENTS]) + (f" and {count(more, 'other')}" if more > 0 else "")
