"""PUBSUB; its counts and the other commands of its group are in messaging.pyx.

Source: https://redis.io/commands/?group=pubsub
"""

from collections.abc import Iterable

from node.base.errors import CommandError
from node.client.client import Client
from node.client.modes import Kind
from node.dispatch.pubsub import PubSub
from node.engine.core.glob import glob_matches, shortened
from node.registry.help import help_reply
from node.registry.spec import LOADING, PUBSUB, STALE, Route, Trait, command, container
from node.resp.encode import array, bulk

_INTROSPECTION = PUBSUB | LOADING | STALE

container(b"PUBSUB", group="pubsub", since="2.8.0", summary="Commands that inspect subscriptions.")


def _matching(names: Iterable[bytes], argv: list[bytes]) -> bytes:
    if len(argv) > 3:
        raise CommandError(
            b"ERR unknown subcommand or wrong number of arguments for '%b'. Try PUBSUB HELP." % argv[1][:128]
        )
    if len(argv) == 3:
        pattern = shortened(argv[2])
        names = [name for name in names if glob_matches(pattern, name)]
    return array([bulk(name) for name in names])


@command(
    b"PUBSUB|CHANNELS", arity=-2, group="pubsub", since="2.8.0", flags=_INTROSPECTION, needs=PubSub,
    complexity="O(N), N: channels with subscribers", route=Route.SESSION, traits=Trait.QUIET,
)  # fmt: skip
def channels(pubsub: PubSub, _client: Client, argv: list[bytes]) -> bytes:
    """Returns the channels that clients are subscribed to, all or those that match a pattern."""
    return _matching(pubsub.names(Kind.CHANNEL), argv)


@command(
    b"PUBSUB|SHARDCHANNELS", arity=-2, group="pubsub", since="7.0.0", flags=_INTROSPECTION, needs=PubSub,
    complexity="O(N), N: channels with subscribers", route=Route.SESSION, traits=Trait.QUIET,
)  # fmt: skip
def shardchannels(pubsub: PubSub, _client: Client, argv: list[bytes]) -> bytes:
    """Returns the shard channels that clients are subscribed to, all or those that match a pattern."""
    return _matching(pubsub.names(Kind.SHARD_CHANNEL), argv)


@command(
    b"PUBSUB|HELP", arity=2, group="pubsub", since="6.2.0", flags=LOADING | STALE, complexity="O(1)",
    route=Route.ANYWHERE,
)  # fmt: skip
def help_(_client: Client, _argv: list[bytes]) -> bytes:
    """Returns helpful text about the subcommands."""
    return help_reply("PUBSUB", _HELP)


_HELP = (
    "CHANNELS [<pattern>]",
    "    Return the channels that clients are subscribed to.",
    "NUMPAT",
    "    Return the number of patterns that clients are subscribed to.",
    "NUMSUB [<channel> ...]",
    "    Return the number of subscribers of each channel, not counting pattern subscriptions.",
    "SHARDCHANNELS [<pattern>]",
    "    Return the shard channels that clients are subscribed to.",
    "SHARDNUMSUB [<shardchannel> ...]",
    "    Return the number of subscribers of each shard channel.",
)
