"""The commands of the group pubsub: see node.dispatch.pubsub.

The SUBSCRIBE family answers with pushes, one per channel. They are therefore sent even when CLIENT REPLY
suppresses replies.

Source: https://redis.io/commands/?group=pubsub
"""

from __future__ import annotations

from collections.abc import Iterable

from node.base.errors import CommandError
from node.client.client import Client, ReplyMode
from node.dispatch.pubsub import PubSub
from node.registry.help import help_reply
from node.registry.keyspec import KeyFlag, keys
from node.registry.spec import (
    DENYOOM,
    LOADING,
    NOSCRIPT,
    PUBSUB,
    STALE,
    command,
    container,
)
from node.resp.encode import array, bulk, integer
from node.values.glob import compile_glob

_UNSUBSCRIBE = PUBSUB | NOSCRIPT | LOADING | STALE
_SUBSCRIBE = _UNSUBSCRIBE | DENYOOM
_LOOK = PUBSUB | LOADING | STALE

container(b"PUBSUB", group="pubsub", since="2.8.0", summary="Commands that inspect subscriptions.")


def _pushed(client: Client, confirmations: bytes) -> bytes:
    """The reply of a command that answers with pushes."""
    if client.reply_mode is ReplyMode.ON or client.in_unit:
        return confirmations
    client.send(confirmations)
    return b""


# Subscribing


@command(
    b"SUBSCRIBE", arity=-2, group="pubsub", since="2.0.0", flags=_SUBSCRIBE, needs=PubSub,
    complexity="O(N), N: channels",
)  # fmt: skip
def subscribe(pubsub: PubSub, client: Client, argv: list[bytes]) -> bytes:
    """Subscribes to channels."""
    return _pushed(client, b"".join([pubsub.subscribe(client, name) for name in argv[1:]]))


@command(
    b"PSUBSCRIBE", arity=-2, group="pubsub", since="2.0.0", flags=_SUBSCRIBE, needs=PubSub,
    complexity="O(N), N: patterns",
)  # fmt: skip
def psubscribe(pubsub: PubSub, client: Client, argv: list[bytes]) -> bytes:
    """Subscribes to all channels that match some patterns."""
    return _pushed(client, b"".join([pubsub.subscribe_pattern(client, name) for name in argv[1:]]))


@command(
    b"SSUBSCRIBE", arity=-2, group="pubsub", since="7.0.0", flags=_SUBSCRIBE, needs=PubSub,
    keys=[keys(1, KeyFlag.NOT_KEY)],
    complexity="O(N), N: channels",
)  # fmt: skip
def ssubscribe(pubsub: PubSub, client: Client, argv: list[bytes]) -> bytes:
    """Subscribes to channels of this shard."""
    if client.in_unit:
        raise CommandError(b"ERR SSUBSCRIBE isn't allowed for a DENY BLOCKING client")
    return _pushed(client, b"".join([pubsub.subscribe_shard(client, name) for name in argv[1:]]))


@command(
    b"UNSUBSCRIBE", arity=-1, group="pubsub", since="2.0.0", flags=_UNSUBSCRIBE, needs=PubSub,
    complexity="O(N), N: channels",
)  # fmt: skip
def unsubscribe(pubsub: PubSub, client: Client, argv: list[bytes]) -> bytes:
    """Unsubscribes from the given channels, or from all channels."""
    return _pushed(client, pubsub.unsubscribe(client, argv[1:]))


@command(
    b"PUNSUBSCRIBE", arity=-1, group="pubsub", since="2.0.0", flags=_UNSUBSCRIBE, needs=PubSub,
    complexity="O(N), N: patterns",
)  # fmt: skip
def punsubscribe(pubsub: PubSub, client: Client, argv: list[bytes]) -> bytes:
    """Unsubscribes from the given patterns, or from all patterns."""
    return _pushed(client, pubsub.unsubscribe_patterns(client, argv[1:]))


@command(
    b"SUNSUBSCRIBE", arity=-1, group="pubsub", since="7.0.0", flags=_UNSUBSCRIBE, needs=PubSub,
    keys=[keys(1, KeyFlag.NOT_KEY)],
    complexity="O(N), N: channels",
)  # fmt: skip
def sunsubscribe(pubsub: PubSub, client: Client, argv: list[bytes]) -> bytes:
    """Unsubscribes from the given shard channels, or from all shard channels."""
    return _pushed(client, pubsub.unsubscribe_shard(client, argv[1:]))


# Publishing


# PUBSUB


def _matching(names: Iterable[bytes], argv: list[bytes]) -> bytes:
    if len(argv) > 3:
        raise CommandError(
            b"ERR unknown subcommand or wrong number of arguments for '%b'. Try PUBSUB HELP." % argv[1][:128]
        )
    if len(argv) == 3:
        matches = compile_glob(argv[2])
        names = [name for name in names if matches(name)]
    return array([bulk(name) for name in names])


@command(
    b"PUBSUB|CHANNELS", arity=-2, group="pubsub", since="2.8.0", flags=_LOOK, needs=PubSub,
    complexity="O(N), N: channels with subscribers",
)  # fmt: skip
def channels(pubsub: PubSub, _client: Client, argv: list[bytes]) -> bytes:
    """Returns the channels that clients are subscribed to, all or those that match a pattern."""
    return _matching(pubsub.channels(), argv)


@command(
    b"PUBSUB|SHARDCHANNELS", arity=-2, group="pubsub", since="7.0.0", flags=_LOOK, needs=PubSub,
    complexity="O(N), N: channels with subscribers",
)  # fmt: skip
def shardchannels(pubsub: PubSub, _client: Client, argv: list[bytes]) -> bytes:
    """Returns the shard channels that clients are subscribed to, all or those that match a pattern."""
    return _matching(pubsub.shard_channels(), argv)


@command(
    b"PUBSUB|NUMSUB", arity=-2, group="pubsub", since="2.8.0", flags=_LOOK, needs=PubSub,
    complexity="O(N), N: channels",
)  # fmt: skip
def numsub(pubsub: PubSub, _client: Client, argv: list[bytes]) -> bytes:
    """Returns how many clients are subscribed to each of the channels."""
    counts = [(bulk(name), integer(pubsub.subscriber_count(name))) for name in argv[2:]]
    return array([part for pair in counts for part in pair])


@command(
    b"PUBSUB|SHARDNUMSUB", arity=-2, group="pubsub", since="7.0.0", flags=_LOOK, needs=PubSub,
    complexity="O(N), N: channels",
)  # fmt: skip
def shardnumsub(pubsub: PubSub, _client: Client, argv: list[bytes]) -> bytes:
    """Returns how many clients are subscribed to each of the shard channels."""
    counts = [(bulk(name), integer(pubsub.shard_subscriber_count(name))) for name in argv[2:]]
    return array([part for pair in counts for part in pair])


@command(
    b"PUBSUB|NUMPAT", arity=2, group="pubsub", since="2.8.0", flags=_LOOK, needs=PubSub,
    complexity="O(1)",
)  # fmt: skip
def numpat(pubsub: PubSub, _client: Client, _argv: list[bytes]) -> bytes:
    """Returns how many different patterns clients are subscribed to."""
    return integer(pubsub.pattern_count)


@command(
    b"PUBSUB|HELP", arity=2, group="pubsub", since="6.2.0", flags=LOADING | STALE, complexity="O(1)",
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
