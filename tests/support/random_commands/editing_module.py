"""A module that changes keys directly, without the server's commands. Its effects depend only on the data."""

from node.modules import api

NAME = "editing"
VERSION = 1

_FAR_MS = 33_000_000_000_000


def _edit(call: api.Call, value: object, element: bytes) -> None:
    if isinstance(value, api.Hash):
        value.set(element, element, call.limits)
    elif isinstance(value, api.List):
        value.push_left([element], call.limits)
    elif isinstance(value, api.Set):
        value.add(element, call.limits)
    elif isinstance(value, api.Zset):
        value.pop(least=True)
    elif isinstance(value, api.Array):
        value.set(0, element, call.limits)
    elif isinstance(value, api.Stream):
        value.add_group(element, value.last_id, None)


@api.command(
    b"EDITING.APPLY", arity=5, group="module", since="1.0.0", flags=api.WRITE,
    keys=[api.key(1, api.RW | api.UPDATE), api.key(2, api.OW | api.UPDATE)],
)  # fmt: skip
def apply(call: api.Call, argv: list[bytes]) -> bytes:
    """Changes a key, or moves its value to a second key."""
    key, target, action, element = argv[1:]
    call.peek(target)  # removes it if it has expired
    if (value := call.peek(key)) is None:
        return api.ZERO
    if action == b"edit":
        _edit(call, value, element)
    elif action == b"move":
        _edit(call, moved := call.remove(key), element)
        call.db.put(target, api.key_slot(target), moved)
    elif action == b"replace":
        call.db.update(key, api.key_slot(key), element)
        _edit(call, value, element)  # which no key holds any more
    elif action == b"expire" and not call.db.clear_deadline(key):
        call.db.set_deadline(key, _FAR_MS)
    elif action == b"announce":
        call.changed(api.EventClass.GENERIC, b"announced", key)
    return api.ONE
