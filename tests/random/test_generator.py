"""The generator of random commands and the shrinker themselves."""

from collections.abc import Iterator, Sequence
from itertools import islice

from node.registry.spec import DECLARED
from node.registry.syntax import Argument
from random_commands import Generator, shrink
from random_commands.server_commands import NOT_SENT
from random_commands.table import commands, outline_of


def tokens(arguments: Sequence[Argument]) -> Iterator[bytes]:
    for argument in arguments:
        if argument.token is not None:
            yield argument.token.encode()
        yield from tokens(argument.parts)


def test_every_command_is_generated_or_excluded_with_a_reason() -> None:
    generated = commands(False).keys()
    declared = {spec.name.decode().lower() for spec in DECLARED if spec.handler and not spec.module}
    assert declared - generated == NOT_SENT.keys()


def test_every_option_is_generated() -> None:
    generator = Generator(0)
    for title in commands(False):
        missing = set(tokens(outline_of(title)))
        for _ in range(5000):
            if not missing:
                break
            missing.difference_update(generator.request(title))
        assert not missing, title


def test_a_seed_decides_the_requests() -> None:
    first, again, other = (list(islice(Generator(seed), 500)) for seed in (1, 1, 12))
    assert first == again
    assert first != other


def test_shrinking_keeps_only_what_the_failure_needs() -> None:
    assert shrink(range(1000), lambda kept: {3, 500, 501, 999} <= set(kept)) == [3, 500, 501, 999]
