"""ctl's one loop for sending commands to the nodes that serve their slots.

MOVED names a slot's new owner, which the caller should remember. ASK holds for one command, which must be
sent after ASKING. Callers differ in their connections, and in what they dare to repeat: their `RetryPolicy`.

Source: the Redis cluster specification, "MOVED redirection" and "ASK redirection".
"""

import re
from collections import defaultdict
from collections.abc import Awaitable, Callable, Container, Sequence
from functools import partial
from typing import Any, NamedTuple, NoReturn

from ctl.core.execute.connect.fleet import concurrently
from ctl.core.execute.connect.identity import Arguments
from ctl.snapshot import Address, Expected
from gossip.slots import SLOT_COUNT
from node.resp.client import LinkError, Reply, ReplyError

REDIRECTS = ("MOVED", "ASK")
REDIRECTS_MAX = 8
_LOOP = "nodes redirect slot %d to each other"
_REDIRECT = re.compile(r"(MOVED|ASK) (\d{1,5}) \[?(\S*?)]?:([1-9]\d{0,4})").fullmatch

Exchange = Callable[[Address, list[int], bool], Awaitable[list[Any]]]
"""Sends a node the commands with these numbers, if the flag is set after ASKING. Returns one reply each."""


class Redirect(NamedTuple):
    """A MOVED or ASK reply."""

    target: Address
    is_ask: bool
    slot: int


def parse_redirect(node: Address, reply: Reply) -> Redirect | None:
    """Parses `MOVED 3999 host:port` or ASK; None for other replies. An empty host is that of `node`."""
    if not (isinstance(reply, ReplyError) and (found := _REDIRECT(reply.text))):
        return None
    target = Address(found[3] or node.host, int(found[4])).expecting(Expected("redirected", sender=node))
    return Redirect(target, found[1] == "ASK", int(found[2]) % SLOT_COUNT)


class NotServedError(LinkError):
    """A node has refused a command for now, or nodes redirect it to each other. It has not run."""


async def _give_up(failure: LinkError) -> NoReturn:
    raise failure


class RetryPolicy(NamedTuple):
    """`pause` returns when the commands that failed may be sent again, or raises. Replies with a `transient`
    code count as failures. `follow` reads a redirection, and may remember it.
    """

    pause: Callable[[LinkError], Awaitable[None]] = _give_up
    transient: Container[str] = ()
    follow: Callable[[Address, Reply], Redirect | None] = parse_redirect


async def send(
    pipeline: Callable[[Sequence[Arguments]], Awaitable[list[Any]]],
    commands: Sequence[Arguments],
    *,
    asking: bool,
) -> list[Any]:
    """Sends `commands` through `pipeline`; with `asking`, to a node that is importing their slot."""
    if not asking:
        return await pipeline(commands)
    return (await pipeline([each for command in commands for each in (("ASKING",), command)]))[1::2]


async def route(
    count: int, owner: Callable[[int], Address], exchange: Exchange, policy: RetryPolicy
) -> list[Any]:
    """Returns the replies to `count` commands, which are known by their numbers. Each goes to its `owner`,
    and on to wherever it is redirected. A node gets its share at once and in order. Raises as `policy` does.
    """
    replies: list[Any] = [None] * count
    left: dict[int, Redirect | None] = dict.fromkeys(range(count))
    failures: list[LinkError] = []

    async def ask(node: Address, asking: bool, numbers: list[int]) -> None:
        try:
            answers = await exchange(node, numbers, asking)
        except LinkError as error:
            left.update(dict.fromkeys(numbers))
            failures.append(error)
            return
        for number, reply in zip(numbers, answers, strict=True):
            replies[number] = reply
            if not isinstance(reply, ReplyError):
                continue
            if redirect := policy.follow(node, reply):
                left[number] = redirect
            elif reply.code in policy.transient:
                left[number] = None
                failures.append(NotServedError(str(node), reply.text))

    hops = 0
    while left:
        shares: dict[tuple[Address, bool], list[int]] = defaultdict(list)
        for number in sorted(left):
            way = left.pop(number)
            shares[(way.target, way.is_ask) if way else (owner(number), False)].append(number)
        await concurrently(partial(ask, *where, numbers) for where, numbers in shares.items())
        hops += 1
        if hops > REDIRECTS_MAX:
            failures += [NotServedError(str(way.target), _LOOP % way.slot) for way in left.values() if way]
        if failures:
            await policy.pause(failures[0])
            failures.clear()
            hops = 0
    return replies
