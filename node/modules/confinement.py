"""The `call` of a module's command for a client of a proxy port, to which the cluster is one server.

The node has all of the selected database if that is unsharded, or with `cluster-one-shard`, but else only
some slots. So a command gets an error when it reaches for more. `node.modules.native` checks its calls.
"""

from collections.abc import Callable
from functools import partial
from typing import Any, NoReturn, cast

from node.base.errors import CommandError
from node.base.remedies import UNSHARDED
from node.client.client import Client
from node.dataset.database import Database
from node.dispatch.checks import SlotMark
from node.dispatch.own_keyspace import has_whole_database
from node.modules.access import ModuleCall, ModuleDatabase
from node.modules.slot_guard import SLOT_MOVES, SlotGuard
from node.modules.writes import WRITES
from node.registry.command import Command

_NO_SLOT = -1

UNKNOWN_COUNT = (
    b"ERR The message was published, but a module's command cannot count its subscribers on a proxy port. "
    b"Ignore the result of PUBLISH in the module."
)


class ConfinedCall(ModuleCall):
    """The call for one request."""

    def __init__(self, call: Client, command: Command, guard: SlotGuard) -> None:
        super().__init__(call)
        self.reach = reach = Reach(call, command, guard)
        is_whole = (call.db.is_unsharded and reach.slot != _NO_SLOT) or has_whole_database(call)
        self._whole = call.db if is_whole else None

    @property
    def has_whole_database(self) -> bool:
        return self.client.db is self._whole

    def _wrap(self, db: Database) -> ModuleDatabase:
        if db is self._whole:
            if not (db.is_unsharded or self.reach.has_keys):
                db.policy.count_one_shard_request()
            return ModuleDatabase(db)
        return cast(ModuleDatabase, _ShardedDatabase(ModuleDatabase(db), partial(self.reach.demand, db)))


class Reach:
    """What a request may use of a sharded database. A command with keys may use the slots that this node has.

    One without keys may use none, because it runs at any node. A request that names no key has no `slot`
    of its own: the client's is then that of an earlier request.
    """

    def __init__(self, call: Client, command: Command, guard: SlotGuard) -> None:
        self._command, self._served, self._guard = command, call.served, guard
        self.has_keys = command.has_keys
        self._keys = guard.keys
        self.slot = call.slot if self._keys else _NO_SLOT

    @property
    def refusal(self) -> bytes:
        return (
            b"ERR On a proxy port, '%b' would see only one shard. Declare all its keys or its route in the "
            b"module, or %b." % (self._command.spec.name.lower(), UNSHARDED)
        )

    def demand(self, db: Database, key: object) -> None:
        """Raises CommandError unless this is a key within reach."""
        if not (self.has_keys and isinstance(key, bytes)):
            raise CommandError(self.refusal)
        slot = db.key_slot(key)
        if self._served[slot] == SlotMark.SERVED:
            if self._guard.spans_export(slot):
                raise CommandError(WRITES.worded(SLOT_MOVES))
        elif slot != self.slot:
            raise CommandError(self.refusal)
        elif key not in self._keys and key not in (db.slots[slot] or ()):
            raise CommandError(WRITES.worded(SLOT_MOVES))  # the move's other end may have it


class _ShardedDatabase:
    """Stands in for a database of which the node has a part. Each use of its data must begin with a key."""

    def __init__(self, target: ModuleDatabase, check: Callable[[object], None]) -> None:
        self._target, self._check = target, check
        self.index, self.key_slot = target.index, target.key_slot

    def __getattr__(self, name: str) -> Any:
        found = getattr(self._target, name)
        return partial(self._call, found) if callable(found) else self._check(None)

    def _call(self, method: Callable[..., Any], /, *args: object, **named: object) -> Any:
        self._check(args[0] if args else named.get("key"))
        return method(*args, **named)


class UnknownCount:
    """The result of PUBLISH. Other nodes report their subscribers later, so any use of it is an error."""

    def _refuse(self, *_: object) -> NoReturn:
        raise CommandError(UNKNOWN_COUNT)

    __bool__ = __index__ = __repr__ = __add__ = __radd__ = __sub__ = __rsub__ = _refuse
    __eq__ = __lt__ = __le__ = __gt__ = __ge__ = __hash__ = _refuse
