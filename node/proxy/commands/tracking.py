"""CLIENT TRACKING. With REDIRECT, it first finds the node that the target is connected to."""

from functools import partial

from gossip.member import Member
from node.base.eager import in_trio
from node.base.errors import CommandError
from node.dispatch.tracking import NO_TARGET, parse_options
from node.proxy.commands.survey import Survey, call, name_of, replies_of, work_of
from node.proxy.peers.exchanges import Exchange
from node.proxy.peers.pool import PoolLink
from node.proxy.sessions.handlers import serves
from node.proxy.sessions.redirection import Redirection
from node.proxy.sessions.session import Plan, Session
from node.registry.command import Command
from node.resp.encode import OK, ONE

_UNKNOWN_COMMAND = b"-ERR unknown command"
_NO_PUSHES = b"ERR On a proxy port, REDIRECT in RESP2 needs Shoal on every primary. Replace %b, or use RESP3."


@serves(b"CLIENT|TRACKING")
def _tracking(session: Session, cmd: Command, argv: list[bytes]) -> Plan:
    if target_id := parse_options(session.client, session.deps.clients, argv[3:]).redirect_id:
        session.requests.require(b"_INVALIDATE")
        return work_of(partial(_redirect, session, target_id), session, cmd, argv), False
    return session.apply_tracking, True


async def _redirect(session: Session, target_id: int, survey: Survey, argv: list[bytes]) -> bytes:
    await in_trio()
    client = session.client
    redirection = Redirection(client, session.deps.links, survey.deps.invalidation, session.drain)
    survey.cluster = survey.cluster._replace(pool=redirection.pool)
    try:
        redirection.begin(await _find(survey, target_id))
        if client.is_connected:
            survey.command.run(client, argv)
            session.redirect(redirection)
    finally:
        if session.redirection is not redirection:
            redirection.close()
    await session.apply_tracking()
    return OK


async def _find(survey: Survey, target_id: int) -> PoolLink:
    """Returns a link to the target's node. Raises CommandError and PartFailedError."""
    found: list[PoolLink] = []

    def ask(_member: Member, link: PoolLink) -> Exchange[bytes]:
        reply = yield from call([link.pool.requests.name(b"_INVALIDATE"), b"TARGET", b"%d" % target_id])
        if reply == ONE:
            found.append(link)
        return reply

    answers = await survey.ask(survey.members, ask, is_brief=True)
    if not found:  # only now is a silent node worth waiting for
        silent, survey.silent = survey.silent, []
        answers += await survey.ask(silent, ask)
    foreign = [each for each in answers if each.reply.startswith(_UNKNOWN_COMMAND)]
    if survey.client.protocol == 2 and (primaries := [each.member for each in foreign if each.member.slots]):
        raise CommandError(_NO_PUSHES % name_of(primaries[0]))
    if found and not found[0].closing:
        return found[0]
    replies_of([each for each in answers if each not in foreign])
    if survey.silent or found:
        raise CommandError(b"TRYAGAIN The client to redirect to may be on a node that has not answered")
    raise CommandError(NO_TARGET)
