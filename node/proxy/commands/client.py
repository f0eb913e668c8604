"""CLIENT LIST, KILL and UNBLOCK for the applications' clients of all nodes, whichever port they use.

Every node runs the request. On a link it takes the link's own client for the caller, and leaves out the
connections between nodes (`node.commands.client`). Other servers cannot, so their lists are filtered here.
"""

import re
from functools import partial

import trio

from gossip.member import Member
from node.base.eager import in_trio
from node.base.errors import CommandError
from node.client.lines import LINK_NAME
from node.proxy.commands.survey import BRIEF_TIMEOUT_S, Survey, call, replies_of, surveys
from node.proxy.forwarding.frames import text
from node.proxy.peers.exchanges import Exchange
from node.proxy.peers.pool import NoLinkError, PoolLink
from node.resp.encode import OK, ONE, ZERO, command, integer

_INTERNAL = re.compile(rb" name=%b | flags=\w*[MS]" % LINK_NAME)
_BLOCKED_ELSEWHERE = integer(-1)
_POLL_S = 0.02


def _applications(reply: bytes) -> list[bytes]:
    return [line for line in text(reply).splitlines(keepends=True) if not _INTERNAL.search(line)]


def _id_of(line: bytes) -> bytes:
    return line[len(b"id=") : line.index(b" ")]


@surveys(b"CLIENT|LIST")
async def _list(survey: Survey, argv: list[bytes]) -> bytes:
    def ask(_member: Member, link: PoolLink) -> Exchange[bytes]:
        reply = yield from call(argv)
        is_final = link.is_native or reply.startswith(b"-")
        return reply if is_final else survey.encoder.verbatim(b"".join(_applications(reply)))

    listed = b"".join(map(text, replies_of(await survey.ask(survey.members, ask))))
    survey.require_all()
    if len(argv) > 3 and argv[2].upper() == b"ID":  # in the order of the request
        places = {arg: at for at, arg in enumerate(argv)}
        lines = sorted(listed.splitlines(True), key=lambda line: places.get(_id_of(line), 0))
        listed = b"".join(lines)
    return survey.encoder.verbatim(listed)


@surveys(b"CLIENT|KILL")
async def _kill(survey: Survey, argv: list[bytes]) -> bytes:
    has_filters = len(argv) > 3
    filters = argv[2:] if has_filters else [b"ADDR", argv[2], b"SKIPME", b"NO"]
    answers = await survey.ask(survey.members, partial(_kill_at, argv[0], filters))
    is_one = not has_filters or (len(filters) == 2 and filters[0].upper() == b"ID")
    if is_one and any(each.reply == ONE for each in answers):
        return ONE if has_filters else OK
    count = sum(int(reply[1:]) for reply in replies_of(answers))
    survey.require_all()
    if not has_filters and not count:
        raise CommandError(b"ERR No such client")
    return integer(count) if has_filters else OK


def _kill_at(name: bytes, filters: list[bytes], _member: Member, link: PoolLink) -> Exchange[bytes]:
    if link.is_native:
        return (yield from call([name, b"KILL", *filters]))
    if (listed := (yield from call([name, b"LIST", *filters]))).startswith(b"-"):
        return listed
    ids = list(map(_id_of, _applications(listed)))
    if ids and b"ID" in map(bytes.upper, filters):
        return b"-ERR That client's node has no IDs that are unique in the cluster. Use CLIENT KILL ADDR.\r\n"
    replies = (yield [command([name, b"KILL", b"ID", each]) for each in ids]) if ids else []
    if replies is None:
        raise NoLinkError
    return integer(replies.count(ONE))


@surveys(b"CLIENT|UNBLOCK")
async def _unblock(survey: Survey, argv: list[bytes]) -> bytes:
    """Asks again while the client's request is on its way to the node where it will wait."""

    def ask(_member: Member, link: PoolLink) -> Exchange[bytes]:
        return (yield from call(argv)) if link.is_native else ZERO

    end_s = trio.current_time() + BRIEF_TIMEOUT_S
    while True:
        answers = await survey.ask(survey.members, ask)
        if any(each.reply == ONE for each in answers):
            return ONE
        is_blocked = _BLOCKED_ELSEWHERE in replies_of(answers)
        survey.require_all()
        if not is_blocked:
            return ZERO
        if trio.current_time() > end_s:
            raise CommandError(
                b"TRYAGAIN The client waits for a node that cannot unblock it. Repeat, or use CLIENT KILL."
            )
        await in_trio()
        await trio.sleep(_POLL_S)
