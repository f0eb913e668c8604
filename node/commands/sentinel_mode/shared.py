"""Helpers shared by the sentinel commands."""

from collections.abc import Callable

from gossip.sentinel.model import Master
from node.base.errors import CommandError
from node.registry.spec import ADMIN, FOR_SENTINELS, HandlerT, command
from node.sentinel.service import SentinelService

_NO_SUCH_MASTER = b"ERR No such master with that name"


def subcommand(
    name: bytes,
    *,
    arity: int,
    since: str,
    complexity: str = "O(1)",
    deprecated_since: str = "",
    replaced_by: str = "",
    waits: bool = False,
) -> Callable[[HandlerT], HandlerT]:
    """Declares a subcommand of SENTINEL, whose handler gets the process's `SentinelService` first."""
    return command(
        b"SENTINEL|" + name, arity=arity, group="sentinel", since=since, flags=ADMIN, needs=SentinelService,
        complexity=complexity, deprecated_since=deprecated_since, replaced_by=replaced_by, waits=waits,
        among=FOR_SENTINELS,
    )  # fmt: skip


def find_master(sentinels: SentinelService, name: bytes) -> Master:
    """Returns the monitored primary with this name. Raises CommandError."""
    master = sentinels.core.state.masters.get(text_of(name))
    if master is None:
        raise CommandError(_NO_SUCH_MASTER)
    return master


def text_of(arg: bytes) -> str:
    return arg.decode("utf-8", "surrogateescape")


def bytes_of(value: object) -> bytes:
    return str(value).encode("utf-8", "surrogateescape")
