"""What must be left out to compare a node's data with Valkey's copy of it."""

from collections.abc import Callable

from random_commands.data_set import DataSet
from random_commands.generator import Step
from random_commands.nodes import Node
from random_commands.scripts import unwrapped
from random_commands.table import commands


def steps_for(valkey: Node) -> Callable[[Step], bool]:
    """Returns a filter that accepts the steps which have the same effect on Valkey."""
    known = {name.upper() for name in valkey.call(b"COMMAND", b"LIST")}
    unknown = {command.name[0] for command in commands(False).values()} - known

    def is_wanted(step: Step) -> bool:
        """A script may fill an array. Unlike Redis, Valkey refuses hexadecimal scores. The order of equal
        weights in SORT ALPHA is undefined.
        """
        arguments = [argument for request in step for argument in request]
        is_refused = any(argument == b"0x10" or b"'ARSET'" in argument for argument in arguments)
        is_undefined = {b"ALPHA", b"BY", b"STORE"} <= {argument.upper() for argument in arguments}
        return not (is_refused or is_undefined) and not any(
            unwrapped(request)[0] in unknown for request in step
        )

    return is_wanted


def without_redis_fields(data_set: DataSet) -> DataSet:
    """Valkey's streams have no idempotent producers and no released entries. It estimates a lag otherwise."""
    for stream in (key.content for key in data_set.values() if key.kind == b"stream"):
        for name in (b"idmp-duration", b"idmp-maxsize", b"pids-tracked", b"iids-tracked"):
            stream.pop(name, None)
        for group in stream[b"groups"]:
            group.pop(b"nacked-count", None)
            del group[b"lag"]
    return data_set
