"""The filters of CLIENT LIST and CLIENT KILL: a client must match every option.

Most options have an opposite that starts with NOT-. If an option is given twice the last one wins, but ids
accumulate. Redis 8.8 knows the first seven options of KILL, and only TYPE and ID for LIST.

Source: https://valkey.io/commands/client-list/, https://valkey.io/commands/client-kill/
"""

from collections.abc import Callable
from typing import NamedTuple

from node.acl.service import Acl
from node.base.errors import CommandError
from node.base.integers import parse_integer
from node.client.client import Client
from node.client.lines import FLAGS, capabilities, client_flags, is_application
from node.client.registry import Clients
from node.config.kinds import INT_MAX
from node.registry.args import SYNTAX, integer

Wanted = Callable[[Client], bool]
Reader = Callable[["FilterContext", bytes, bytes], Wanted]
"""Builds a filter from an option's name and value. Raises CommandError."""

_NOT = b"NOT-"
_TYPES = {
    b"normal": b"normal",
    b"slave": b"replica",
    b"replica": b"replica",
    b"master": b"master",
    b"primary": b"master",
    b"pubsub": b"pubsub",
}
NOT_POSITIVE_ID = b"ERR client-id should be greater than 0"


class FilterContext(NamedTuple):
    """The context of the request: the caller and the time."""

    caller: Client
    acl: Acl
    now_ms: int


def client_type(client: Client) -> bytes:
    """normal, replica, pubsub or master, as in CLIENT LIST TYPE."""
    if client.from_primary:
        return b"master"
    if client.is_replica:
        return b"replica"
    return b"pubsub" if client.is_subscribed else b"normal"


class ClientSelection(NamedTuple):
    """The clients that a request concerns are the `candidates` for which `fits` is true."""

    candidates: list[Client]
    fits: Wanted


def chosen(
    clients: Clients, asked: FilterContext, args: list[bytes], *, skip_me: bool, not_an_id: bytes
) -> ClientSelection:
    """Parses the filters in `args`; without any, all clients fit. `skip_me` is the default of SKIPME, and
    `not_an_id` the error for an invalid id. Raises CommandError.
    """
    wanted: dict[bytes, Wanted] = {}
    ids: dict[bytes, dict[int, None]] = {}
    position = 0
    while position < len(args):
        option = args[position].upper()
        if position + 1 == len(args):
            raise CommandError(SYNTAX)
        if option in (b"ID", b"NOT-ID"):
            position = _read_ids(args, position + 1, ids.setdefault(option, {}), not_an_id)
            continue
        value = args[position + 1]
        if option == b"SKIPME":
            if value.lower() not in (b"yes", b"no"):
                raise CommandError(SYNTAX)
            skip_me = value.lower() == b"yes"
        else:
            wanted[option] = _filter(asked, option, value)
        position += 2
    if b"ID" in ids:
        candidates = [clients.by_id[number] for number in ids[b"ID"] if number in clients.by_id]
    else:
        candidates = list(clients.by_id.values())
    if asked.caller.origin_id:  # for a proxy port: see node.proxy.commands.client
        candidates = list(filter(is_application, candidates))
    own_id = asked.caller.origin_id or asked.caller.id
    left_out = ids.get(b"NOT-ID", {})

    def fits(client: Client) -> bool:
        if client.id in left_out or (skip_me and client.id == own_id):
            return False
        return all(passes(client) for passes in wanted.values())

    return ClientSelection(candidates, fits)


def _read_ids(args: list[bytes], position: int, ids: dict[int, None], not_an_id: bytes) -> int:
    """Adds the ids from index `position` on to `ids`; returns the index of the next option."""
    ids[_id(integer(args[position], not_an_id))] = None
    position += 1
    while position < len(args):
        number = parse_integer(args[position])
        if number is None:
            if args[position].upper() not in _OPTIONS:
                raise CommandError(not_an_id)
            break
        ids[_id(number)] = None
        position += 1
    return position


def _id(number: int) -> int:
    if number < 1:
        raise CommandError(NOT_POSITIVE_ID)
    return number


def _filter(asked: FilterContext, option: bytes, value: bytes) -> Wanted:
    read = _READERS.get(option)
    if read is not None:
        return read(asked, option, value)
    name = option.removeprefix(_NOT)
    if name == option or name in _WITHOUT_OPPOSITE or name not in _READERS:
        raise CommandError(SYNTAX)
    fits = _READERS[name](asked, option, value)
    return lambda client: not fits(client)


def _type(_asked: FilterContext, _option: bytes, value: bytes) -> Wanted:
    wanted = _TYPES.get(value.lower())
    if wanted is None:
        raise CommandError(b"ERR Unknown client type '%b'" % value)
    return lambda client: client_type(client) == wanted


def _user(asked: FilterContext, _option: bytes, value: bytes) -> Wanted:
    if not asked.acl.has_user(value):
        raise CommandError(b"ERR No such user '%b'" % value)
    return lambda client: client.authenticated and client.user == value


def _at_least_s(
    asked: FilterContext, option: bytes, value: bytes, since_ms: Callable[[Client], int]
) -> Wanted:
    name = option.lower()
    least_s = integer(value, b"ERR %b is not an integer or out of range" % name)
    if least_s < 1:
        raise CommandError(b"ERR %b should be greater than 0" % name)
    return lambda client: (asked.now_ms - since_ms(client)) // 1000 >= least_s


def _letters(option: bytes, value: bytes, known: bytes, what: bytes) -> frozenset[int]:
    """The letters of `value`, each of which must be `known`."""
    if set(value) - set(known):
        where = b"the %b filter" % option if option.startswith(_NOT) else b"the provided filter"
        raise CommandError(b"ERR Unknown %b found in %b: %b" % (what, where, value))
    return frozenset(value)


def _flags(_asked: FilterContext, option: bytes, value: bytes) -> Wanted:
    letters = _letters(option, value, FLAGS, b"flags")
    return lambda client: letters <= set(client_flags(client))


def _capa(_asked: FilterContext, option: bytes, value: bytes) -> Wanted:
    letters = _letters(option, value, b"r", b"capa")
    return lambda client: letters <= set(capabilities(client))


def _db(asked: FilterContext, option: bytes, value: bytes) -> Wanted:
    last = len(asked.caller.databases) - 1
    index = integer(value, b"ERR %b is not an integer or out of range" % option)
    if abs(index) > INT_MAX:
        raise CommandError(b"ERR %b is not an integer or out of range" % option)
    if not 0 <= index <= last:
        raise CommandError(b"ERR %b number should be between 0 and %d" % (option, last))
    return lambda client: client.db.index == index


def _ip(_asked: FilterContext, _option: bytes, value: bytes) -> Wanted:
    return lambda client: client.address.rpartition(b":")[0].strip(b"[]") == value.strip(b"[]")


def _attribute(of: Callable[[Client], bytes]) -> Reader:
    """A filter on a client attribute; a client that has not set it matches no value."""
    return lambda _asked, _option, value: lambda client: bool(value) and of(client) == value


_READERS: dict[bytes, Reader] = {
    b"TYPE": _type,
    b"ADDR": _attribute(lambda client: client.address),
    b"LADDR": _attribute(lambda client: client.local_address),
    b"USER": _user,
    b"MAXAGE": lambda asked, option, value: _at_least_s(asked, option, value, lambda s: s.created_ms),
    b"NAME": _attribute(lambda client: client.name),
    b"IDLE": lambda asked, option, value: _at_least_s(asked, option, value, lambda s: s.last_seen_ms),
    b"FLAGS": _flags,
    b"LIB-NAME": _attribute(lambda client: client.lib_name),
    b"LIB-VER": _attribute(lambda client: client.lib_version),
    b"DB": _db,
    b"CAPA": _capa,
    b"IP": _ip,
}
_WITHOUT_OPPOSITE = frozenset((b"MAXAGE", b"IDLE"))
_OPTIONS = frozenset(
    {b"ID", b"NOT-ID", b"SKIPME", *_READERS, *(_NOT + name for name in _READERS.keys() - _WITHOUT_OPPOSITE)}
)
