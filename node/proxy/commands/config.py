"""CONFIG GET and CONFIG RESETSTAT for the whole cluster."""

from node.config import table as directives
from node.proxy.commands.info_fields import NEVER_RESET, total_limit
from node.proxy.commands.survey import Survey, replies_of, sending, surveys
from node.proxy.forwarding.frames import elements, text
from node.resp.encode import OK, bulk


@surveys(b"CONFIG|GET")
async def _get(survey: Survey, argv: list[bytes]) -> bytes:
    """Returns this node's values, except those that would contradict INFO."""
    config = survey.deps.config
    pairs = config.get(argv[2:])
    values = {name.lower(): value for name, value in pairs} | {
        b"port": b"%d" % config[directives.CLUSTER_PROXY_PORT],
        b"tls-port": b"%d" % config[directives.CLUSTER_PROXY_TLS_PORT],
        b"databases": b"%d" % len(survey.client.databases),
        b"cluster-enabled": b"no",
        b"replicaof": b"",
        b"slaveof": b"",
    }
    state = survey.deps.state
    for name, members in ((b"maxmemory", state.slot_owners()), (b"maxclients", survey.members)):
        if name in values and not (values[name] == b"0" and state.me in members):  # else there is no limit
            # A node that does not answer is taken to have this node's limit.
            answers = await survey.ask(members, sending([*argv[:2], name]), is_brief=True)
            limits = [int(text(elements(each.reply)[1])) for each in answers if each.reply[:1] != b"-"]
            values[name] = b"%d" % total_limit(limits + [int(values[name])] * (len(members) - len(limits)))
    return survey.encoder.map([(bulk(name), bulk(values[name.lower()])) for name, _ in pairs])


@surveys(b"CONFIG|RESETSTAT")
async def _reset_counters(survey: Survey, argv: list[bytes]) -> bytes:
    answers, shared = await survey.ask(survey.members, sending(argv)), survey.deps.shared
    replies_of(answers)
    survey.require_all()
    shared.replace_ledger(
        {
            source: {name: count for name, count in counts.items() if name.startswith(NEVER_RESET)}
            for source, counts in shared.ledger.sources.items()
        }
    )
    await survey.catch_up(answers)
    return OK
