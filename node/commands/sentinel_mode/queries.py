"""SENTINEL, and the commands that mean something else to a sentinel than to a node: PUBLISH, ROLE, INFO.

These belong to the group "sentinel", and are in the command table only in sentinel mode.
"""

from collections.abc import Iterable

from gossip.sentinel.messages import HELLO_CHANNEL, IsDownRequest
from gossip.sentinel.model import Address, Instance
from node.base.errors import CommandError
from node.client.client import Client
from node.commands.sentinel_mode.shared import bytes_of, find_master, subcommand, text_of
from node.observe.info import Info
from node.registry.args import NOT_INTEGER, integer
from node.registry.spec import ADMIN, FAST, FOR_SENTINELS, LOADING, PUBSUB, STALE, Trait, command, container
from node.resp.encode import ONE, array, bulk, bulks, simple
from node.resp.encode import integer as number
from node.sentinel.service import SentinelService
from node.sentinel.views import SentinelViews

container(
    b"SENTINEL",
    group="sentinel",
    among=FOR_SENTINELS,
    since="2.8.4",
    summary="A container for the commands of a sentinel.",
    flags=ADMIN,
)


def _listed(sentinels: SentinelService, client: Client, instances: Iterable[Instance]) -> bytes:
    views = SentinelViews(sentinels.core, sentinels.now_ms())
    return array([_described(views, client, each) for each in instances])


def _described(views: SentinelViews, client: Client, instance: Instance) -> bytes:
    return client.reply.map(
        [(bulk(bytes_of(name)), bulk(bytes_of(value))) for name, value in views.fields(instance)]
    )


@subcommand(b"MASTERS", arity=2, since="2.8.4", complexity="O(N) where N is the number of masters")
def masters(sentinels: SentinelService, client: Client, _argv: list[bytes]) -> bytes:
    """Returns a list of monitored masters and their state."""
    return _listed(sentinels, client, sentinels.core.state.masters.values())


@subcommand(b"MASTER", arity=3, since="2.8.4")
def master(sentinels: SentinelService, client: Client, argv: list[bytes]) -> bytes:
    """Returns the state of a master."""
    return _described(
        SentinelViews(sentinels.core, sentinels.now_ms()), client, find_master(sentinels, argv[2])
    )


@subcommand(b"REPLICAS", arity=3, since="5.0.0", complexity="O(N) where N is the number of replicas")
def replicas(sentinels: SentinelService, client: Client, argv: list[bytes]) -> bytes:
    """Returns a list of the monitored replicas of a master."""
    found = find_master(sentinels, argv[2]).replicas.values()
    return _listed(sentinels, client, [each for each in found if each.announced])


@subcommand(
    b"SLAVES",
    arity=3,
    since="2.8.0",
    complexity="O(N) where N is the number of replicas",
    deprecated_since="5.0.0",
    replaced_by="`SENTINEL REPLICAS`",
)
def slaves(sentinels: SentinelService, client: Client, argv: list[bytes]) -> bytes:
    """Returns a list of the monitored replicas of a master."""
    return replicas(sentinels, client, argv)


@subcommand(b"SENTINELS", arity=3, since="2.8.4", complexity="O(N) where N is the number of Sentinels")
def others(sentinels: SentinelService, client: Client, argv: list[bytes]) -> bytes:
    """Returns a list of the other sentinels that watch a master."""
    return _listed(sentinels, client, find_master(sentinels, argv[2]).peers.values())


@subcommand(b"GET-MASTER-ADDR-BY-NAME", arity=3, since="2.8.4")
def get_master_addr_by_name(sentinels: SentinelService, client: Client, argv: list[bytes]) -> bytes:
    """Returns the address of the master with this name."""
    found = sentinels.core.state.masters.get(text_of(argv[2]))
    if found is None:
        return client.reply.null_array
    return bulks([bytes_of(sentinels.core.shown(found.address)), b"%d" % found.address.port])


@subcommand(b"IS-MASTER-DOWN-BY-ADDR", arity=6, since="2.8.4")
def is_master_down_by_addr(sentinels: SentinelService, _client: Client, argv: list[bytes]) -> bytes:
    """Reports whether this sentinel sees a master as down, and votes for a leader if asked."""
    port, epoch = integer(argv[3], NOT_INTEGER), integer(argv[4], NOT_INTEGER)
    candidate = "" if argv[5] == b"*" else text_of(argv[5])
    answer = sentinels.asked(IsDownRequest(Address(text_of(argv[2]), port), epoch, candidate))
    leader = bulk(bytes_of(answer.leader or "*"))
    return array([number(int(answer.is_down)), leader, number(answer.leader_epoch)])


@subcommand(b"MYID", arity=2, since="6.2.0")
def myid(sentinels: SentinelService, _client: Client, _argv: list[bytes]) -> bytes:
    """Returns the id of this sentinel."""
    return bulk(sentinels.run_id.encode())


@command(
    b"PUBLISH", arity=3, group="sentinel", since="2.0.0", among=FOR_SENTINELS, needs=SentinelService,
    flags=PUBSUB | LOADING | STALE | FAST, complexity="O(1)", traits=Trait.ONE_CHANNEL,
)  # fmt: skip
def publish(sentinels: SentinelService, _client: Client, argv: list[bytes]) -> bytes:
    """Takes the hello message of another sentinel."""
    if argv[1] != HELLO_CHANNEL.encode():
        raise CommandError(b"ERR Only HELLO messages are accepted by Sentinel instances.")
    sentinels.heard_hello(argv[2])
    return ONE


@command(
    b"ROLE", arity=1, group="sentinel", since="2.8.12", flags=LOADING | STALE | FAST,
    among=FOR_SENTINELS, needs=SentinelService,
    categories=["admin", "dangerous"], complexity="O(1)", traits=Trait.QUIET,
)  # fmt: skip
def role(sentinels: SentinelService, _client: Client, _argv: list[bytes]) -> bytes:
    """Returns the word sentinel, and the names of all masters that it watches."""
    names = [bytes_of(name) for name in sentinels.core.state.masters]
    return array([bulk(b"sentinel"), bulks(names)])


@command(
    b"INFO", arity=-1, group="sentinel", since="1.0.0", among=FOR_SENTINELS, flags=LOADING | STALE,
    categories=("dangerous",), complexity="O(1)", needs=Info, traits=Trait.QUIET,
)  # fmt: skip
def info(info: Info, client: Client, argv: list[bytes]) -> bytes:
    """Returns the sentinel's state and statistics, in sections."""
    return info.reply(argv[1:], client.reply)


@subcommand(b"CKQUORUM", arity=3, since="2.8.4")
def ckquorum(sentinels: SentinelService, _client: Client, argv: list[bytes]) -> bytes:
    """Checks whether enough sentinels are up to declare a master down and to replace it."""
    with sentinels.order():
        usable, for_quorum, for_majority = sentinels.core.check_quorum(text_of(argv[2]))
    if for_quorum and for_majority:
        return simple(b"OK %d usable Sentinels. Quorum and failover authorization can be reached" % usable)
    lacks = [
        (for_quorum, b"Not enough available Sentinels to reach the specified quorum for this master"),
        (for_majority, b"Not enough available Sentinels to reach the majority and authorize a failover"),
    ]
    reasons = b". ".join(text for is_reached, text in lacks if not is_reached)
    raise CommandError(b"NOQUORUM %d usable Sentinels. %b" % (usable, reasons))


@subcommand(b"INFO-CACHE", arity=-3, since="3.2.0", complexity="O(N) where N is the number of instances")
def info_cache(sentinels: SentinelService, client: Client, argv: list[bytes]) -> bytes:
    """Returns the last INFO of masters and of their replicas, and how old it is."""
    masters = [sentinels.core.state.masters.get(text_of(name)) for name in argv[2:]]
    now_ms = sentinels.now_ms()
    replies = []
    for each in [master for master in masters if master is not None]:
        cached = []
        for server in (each, *each.replicas.values()):
            text = sentinels.info_texts.get(server.link.id)
            age_ms = now_ms - server.info_ms if server.info_ms else 0
            cached.append(
                array([number(age_ms), client.reply.optional(None if text is None else bytes_of(text))])
            )
        replies.append((bulk(bytes_of(each.name)), array(cached)))
    return client.reply.map(replies)
