"""What a run does, as plain data that can be pasted into a test, and how a seed chooses it."""

from dataclasses import dataclass, replace
from random import Random
from typing import NamedTuple

HOUR_S = 3600
MONTH_S = 30 * 24 * HOUR_S
STEPS = 7

AMOUNTS = {
    "ctl's clock": (-MONTH_S, -HOUR_S, HOUR_S, MONTH_S),  # seconds ahead
    "source's clock": (600,),  # less than any TTL
    "target's clock": (HOUR_S, MONTH_S),
    "ctl stalls": (1, 3, 7),  # seconds; the last outlasts the lease of ctl's lock
    "source stalls": (1, 3),
    "target stalls": (1, 3, 7),
    "full disk": (0, 300, 3000, 10_000, 30_000),  # free bytes on ctl's machine
    "flush": (1, 2),  # shards of the source
    "empty restart": (1, 2),
    "large value": (1_200_000, 3_000_000),  # bytes; the nodes limit a request to 1 MB
}

_OF_CTL = ("ctl's clock", "ctl stalls", "full disk")
_OF_SOURCE = (*_OF_CTL, "source stalls", "flush", "empty restart", "large value")
_OF_IMPORT = (*_OF_SOURCE, "source's clock", "target's clock", "target stalls")
_OF_CUTOVER = tuple(each for each in _OF_IMPORT if each != "flush")  # it pauses and then refuses writes


class Verb(NamedTuple):
    """`sends` is about how often ctl sends something in one run, or in one round if it follows."""

    weight: int
    faults: tuple[str, ...]
    sends: int


VERBS = {
    "import": Verb(1, _OF_IMPORT, 120),
    "import --scan": Verb(1, _OF_IMPORT, 120),
    "import --cutover": Verb(2, _OF_CUTOVER, 480),
    "import --live": Verb(3, _OF_IMPORT, 10),
    "import --live --scan": Verb(1, _OF_IMPORT, 10),
    "backup": Verb(5, _OF_SOURCE, 85),
    "backup --test-restore": Verb(1, _OF_SOURCE, 170),
    "archive": Verb(3, _OF_SOURCE, 10),
    "archive --every 2s": Verb(2, _OF_SOURCE, 10),
    "restore": Verb(3, (*_OF_CTL, "target stalls"), 50),
    "restore --at": Verb(4, (*_OF_CTL, "target stalls"), 100),
}


@dataclass(frozen=True)
class Step:
    """The `faults`, with their amounts, strike just before ctl's send number `at_send`, or with 0 before it
    starts. A verb that follows its source catches up before the sends are counted. It is stopped while the
    faults last, unless it `outlasts` them.
    """

    verb: str
    faults: dict[str, int]
    at_send: int = 0
    outlasts: bool = False

    @property
    def follows(self) -> bool:
        return "--live" in self.verb or self.verb.startswith("archive")


@dataclass(frozen=True)
class Scenario:
    """`seed` chooses the data."""

    steps: list[Step]
    keep_last: int = 1
    has_store: bool = False
    seed: int = 0

    def __str__(self) -> str:
        steps = "".join(f"    {step},\n" for step in self.steps)
        return (
            f"Scenario([\n{steps}], keep_last={self.keep_last}, has_store={self.has_store}, seed={self.seed})"
        )


def choose(seed: int) -> Scenario:
    rng, steps = Random(seed), list[Step]()
    while len(steps) < STEPS:
        [name] = rng.choices(list(VERBS), [each.weight for each in VERBS.values()])
        has_origin = any(each.verb.startswith("archive" if "--at" in name else "backup") for each in steps)
        if name.startswith("backup") and not has_origin:
            steps.append(Step("backup", {}))  # so that there is one to lose
        if has_origin or not name.startswith("restore"):
            steps.append(_step(rng, name))
    return Scenario(steps, rng.choice((1, 1, 2)), rng.random() < 0.3, seed)


def _step(rng: Random, name: str) -> Step:
    verb = VERBS[name]
    faults = {
        kind: rng.choice(AMOUNTS[kind]) for kind in rng.sample(verb.faults, rng.choice((1, 1, 2, 2, 3)))
    }
    step = Step(name, faults, rng.randint(1, verb.sends) if rng.random() < 0.7 else 0)
    return replace(step, outlasts=step.follows and rng.random() < 0.6)
