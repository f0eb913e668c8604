"""The index of patterns finds what testing each would find."""

import random
import timeit
from functools import partial
from typing import Any

import hiredis

from node.engine.core.glob import glob_matches
from node.resp.encode import command

PIECES = [b"a", b"b", b"ab", b"*", b"?", b"[ab]", b"[^a]", b"\\*", b"\\", b"[", b"]", b"a-", b""]


def matching(subscriber: Any, publisher: Any, channel: bytes) -> list[bytes]:
    """The patterns through which a message to the channel arrives, sorted."""
    subscriber.transport.sent, reader = b"", hiredis.Reader()
    count = publisher.call("PUBLISH", channel, "text")
    reader.feed(subscriber.transport.sent)
    return sorted(reader.gets()[1] for _ in range(count))


def test_random_patterns_and_channels(new_client: Any, advance: Any) -> None:
    publisher = new_client()
    for seed in range(30):
        advance(1)  # a publisher of very many messages waits for that
        rng = random.Random(seed)
        subscriber, there = new_client(), {}
        for _ in range(200):
            pattern = b"".join(rng.choices(PIECES, k=rng.randint(0, 5)))
            if pattern in there:
                subscriber.call("PUNSUBSCRIBE", pattern)
                del there[pattern]
            else:
                subscriber.call("PSUBSCRIBE", pattern)
                there[pattern] = partial(glob_matches, pattern)
            channel = b"".join(rng.choices([b"a", b"b", b"*", b"-", b"]"], k=rng.randint(0, 4)))
            expected = sorted(each for each, matches in there.items() if matches(channel))
            assert matching(subscriber, publisher, channel) == expected, (seed, channel)
        subscriber.server_side.close()
        assert publisher.call("PUBSUB", "NUMPAT") == 0


def test_a_channel_looks_only_at_what_shares_its_text(new_client: Any) -> None:
    """A match among fifty thousand patterns with different texts costs about as much as among two hundred."""
    publisher, channel = new_client(), b"user:77:x:9:logout"

    def seconds(count: int) -> float:
        subscriber = new_client()
        for form in (b"user:%d:*", b"*:%d:logout"):
            subscriber.feed(command([b"PSUBSCRIBE", *(form % number for number in range(count))]))
        assert matching(subscriber, publisher, channel) == [b"*:9:logout", b"user:77:*"]
        took_s = min(timeit.repeat(lambda: publisher.call("PUBLISH", channel, "text"), number=5, repeat=20))
        subscriber.server_side.close()
        return took_s

    assert seconds(25_000) < 10 * seconds(100)
