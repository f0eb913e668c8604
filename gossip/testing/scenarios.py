"""Scenarios that a person can read: a small language for what happens to a simulated cluster.

One step per line; `#` starts a comment. First the cluster, then what happens to it:

    nodes 6                      its machines, numbered from 1; `nodes 6 fresh`: unconnected, without slots
    replicas 1                   a formed cluster's replicas per primary; the first nodes are the primaries
    witnesses 1                  how many of its last nodes are primaries without slots
    voters 1,2,7                 its named voters
    seed 7                       seeds the network's delays and the cores' choices
    set node_timeout_ms 2000     any field of `gossip.settings.Settings`
    delay 1..3ms                 how long a segment takes

    advance 5s                   let time pass (`200ms`, `2m`)
    crash 1 · power-off 1 · wipe 1 · start 1..6
    move 1..6 · rotate 1..6      machines that are down get new addresses; each gets the next one's
    copy 1,2                     starts copies of their disks on new machines, 7 and 8
    pause 2 [5s] · resume 2      SIGSTOP and SIGCONT
    partition 1,2 | 3..6         the nodes not named form one more side
    heal
    meet 1 2 · forget 1 3        node 1 is told to meet 2, to forget 3
    slots 1 0-5460 · replicate 4 1 · failover 4 [force|takeover]
    set-voters 1 2,3,4           node 1 is told to change the voters; `primaries` is Redis's rule

    expect role 5 primary        or replica
    expect replica 4 1           4 replicates 1
    expect state ok              of all running nodes; `expect state 1 fail` of one
    expect sees 2 1 fail         or pfail, up, nothing
    expect owner 0 4             all running nodes say that node 4 owns slot 0
    expect voters 2,3,4          all running nodes have finished the change to these
    expect settled               see `gossip.testing.checkers`
    within 5s expect …           let time pass until the expectation holds

    watch                        from here on, what happens is compared …
    trace                        … with the lines that follow, to the end of the file

The trace leaves out times and log lines. The invariants of `gossip.testing.checkers` hold in every scenario.
"""

from collections.abc import Callable
from dataclasses import fields, replace
from typing import Any

from gossip.admin import FailoverMode
from gossip.core import Core
from gossip.member import Member
from gossip.settings import Settings
from gossip.slots import SlotSet
from gossip.testing.checkers import unsettled
from gossip.testing.cluster import BUS_PORT, PORT, Cluster
from gossip.testing.network import Weather

WAIT_STEP_MS = 10
NOTED_LINES = 60


class ScenarioError(Exception):
    """The scenario itself is wrong."""


def run(text: str) -> Cluster:
    """Play a scenario. Raises ScenarioError for an invalid line, AssertionError for a failed expectation.

    Both name the line; a failure carries the end of the trace as a note.
    """
    scenario = Scenario()
    lines = text.splitlines()
    for number, line in enumerate(lines, 1):
        step = line.partition("#")[0].strip()
        if step == "trace":
            scenario.compare([one.strip() for one in lines[number:] if one.strip()])
            break
        if step:
            _take(scenario, number, step)
    return scenario.cluster


def _take(scenario: Scenario, number: int, step: str) -> None:
    try:
        scenario.step(step.split())
    except (ScenarioError, ValueError, IndexError) as error:
        raise ScenarioError(f"line {number}: {step!r}: {error}") from error
    except Exception as error:
        error.add_note(f"line {number}: {step}")
        error.add_note("\n".join(list(scenario.cluster.trace)[-NOTED_LINES:]))
        raise


class Scenario:
    """One run; `cluster` is created at the first step that is not a preparation."""

    def __init__(self) -> None:
        self._node_count = 6
        self._replicas = 1
        self._witnesses = 0
        self._first_voters: list[int] = []
        self._fresh = False
        self._seed = 0
        self._settings = Settings(node_timeout_ms=2_000)
        self._weather = Weather()
        self._cluster: Cluster | None = None
        self._watched_from = 0
        self._preparations: dict[str, Callable[[list[str]], None]] = {
            "nodes": self._nodes,
            "replicas": self._set_replicas,
            "witnesses": self._set_witnesses,
            "voters": lambda args: self._first_voters.extend(_voters(args[0])),
            "seed": self._set_seed,
            "set": self._set,
            "delay": self._delay,
        }
        self._actions: dict[str, Callable[[list[str]], None]] = {
            "advance": lambda args: self.cluster.advance(_ms(args[0])),
            "crash": lambda args: _each(self.cluster.crash, args),
            "power-off": lambda args: _each(self.cluster.power_off, args),
            "wipe": lambda args: _each(self.cluster.wipe, args),
            "start": lambda args: _each(self.cluster.start, args),
            "move": self._move,
            "rotate": self._rotate,
            "copy": lambda args: _each(self.cluster.copy, args),
            "pause": lambda args: self.cluster.pause(int(args[0]), _ms(args[1]) if args[1:] else None),
            "resume": lambda args: self.cluster.resume(int(args[0])),
            "partition": self._partition,
            "heal": lambda _: self.cluster.heal(),
            "meet": self._meet,
            "forget": self._forget,
            "slots": self._slots,
            "replicate": self._replicate,
            "failover": self._failover,
            "set-voters": self._set_voters,
            "expect": self._expect,
            "within": self._within,
            "watch": self._watch,
        }
        self._facts: dict[str, Callable[[list[str]], str | None]] = {
            "role": self._role,
            "replica": self._replica,
            "state": self._state,
            "sees": self._sees,
            "owner": self._owner,
            "voters": self._has_voters,
            "settled": lambda _: unsettled(self.cluster.cores()),
        }

    @property
    def cluster(self) -> Cluster:
        if self._cluster is None:
            self._cluster = Cluster(self._seed, self._node_count, self._settings)
            self._cluster.network.weather = self._weather
            if self._fresh:
                for node in self._cluster.nodes:
                    self._cluster.start(node.number)
            else:
                self._cluster.form(self._replicas, witnesses=self._witnesses, voters=self._first_voters)
        return self._cluster

    def step(self, words: list[str]) -> None:
        verb, rest = words[0], words[1:]
        if verb in self._preparations:
            if self._cluster is not None:
                raise ScenarioError("comes too late: the cluster runs")
            self._preparations[verb](rest)
        elif verb in self._actions:
            self._actions[verb](rest)
        else:
            raise ScenarioError("no such step")

    def compare(self, expected: list[str]) -> None:
        """Check the trace since `watch` against `expected`. Raises AssertionError with the actual trace."""
        lines = [line.split(maxsplit=1)[1] for line in list(self.cluster.trace)[self._watched_from :]]
        happened = [line for line in lines if " logs: " not in line]
        if happened != expected:  # pytest may rewrite an assert, and would indent the trace
            raise AssertionError("the trace is\n" + "\n".join(happened))

    # --- preparations --------------------------------------------------------------------------------------

    def _nodes(self, args: list[str]) -> None:
        self._node_count = int(args[0])
        self._fresh = args[1:] == ["fresh"]

    def _set_replicas(self, args: list[str]) -> None:
        self._replicas = int(args[0])

    def _set_witnesses(self, args: list[str]) -> None:
        self._witnesses = int(args[0])

    def _set_seed(self, args: list[str]) -> None:
        self._seed = int(args[0])

    def _set(self, args: list[str]) -> None:
        name, text = args
        if name not in {one.name for one in fields(Settings)}:
            raise ScenarioError(f"no setting {name}")
        old = getattr(self._settings, name)
        change: dict[str, Any] = {
            name: {"yes": True, "no": False}[text] if isinstance(old, bool) else type(old)(text)
        }
        self._settings = replace(self._settings, **change)

    def _delay(self, args: list[str]) -> None:
        low, _, high = args[0].rpartition("..")
        self._weather = Weather((_ms(low + "ms" if low else high), _ms(high)))

    # --- actions -------------------------------------------------------------------------------------------

    def _move(self, args: list[str]) -> None:
        self.cluster.move({number: f"10.9.0.{number}" for number in _numbers(args[0])})

    def _rotate(self, args: list[str]) -> None:
        numbers = _numbers(args[0])
        ips = [self.cluster[number].ip for number in numbers]
        self.cluster.move(dict(zip(numbers, ips[1:] + ips[:1], strict=True)))

    def _partition(self, args: list[str]) -> None:
        groups = "".join(args).split("|")
        self.cluster.partition([_numbers(group) for group in groups])

    def _meet(self, args: list[str]) -> None:
        peer = self.cluster[int(args[1])]
        self.cluster.act(int(args[0]), lambda core, now_ms: core.meet(peer.ip, PORT, BUS_PORT, now_ms))

    def _forget(self, args: list[str]) -> None:
        name = self._name(args[1])
        self.cluster.act(int(args[0]), lambda core, now_ms: core.forget(name, now_ms))

    def _slots(self, args: list[str]) -> None:
        first, _, last = args[1].partition("-")
        slots = SlotSet.from_ranges([(int(first), int(last or first))])
        self.cluster.act(int(args[0]), lambda core, now_ms: core.add_slots(slots, now_ms))

    def _replicate(self, args: list[str]) -> None:
        name = self._name(args[1])
        self.cluster.act(int(args[0]), lambda core, now_ms: core.replicate(name, now_ms))

    def _failover(self, args: list[str]) -> None:
        mode = FailoverMode[args[1].upper()] if args[1:] else FailoverMode.NORMAL
        self.cluster.act(int(args[0]), lambda core, now_ms: core.failover(mode, now_ms))

    def _set_voters(self, args: list[str]) -> None:
        is_accepted = self.cluster.try_set_voters(int(args[0]), _voters(args[1]))
        assert is_accepted, "the node refuses"

    def _watch(self, _: list[str]) -> None:
        self._watched_from = len(self.cluster.trace)

    # --- expectations --------------------------------------------------------------------------------------

    def _expect(self, args: list[str]) -> None:
        difference = self._facts[args[0]](args[1:])
        assert difference is None, f"expected {' '.join(args)}, but {difference}"

    def _within(self, args: list[str]) -> None:
        if args[1] != "expect":
            raise ScenarioError("`within` waits for what is expected")
        fact, rest = self._facts[args[2]], args[3:]
        self.cluster.advance_until(lambda: fact(rest) is None, _ms(args[0]), WAIT_STEP_MS)
        self._expect(args[2:])

    def _role(self, args: list[str]) -> str | None:
        role = "primary" if self._core(args[0]).state.me.is_primary else "replica"
        return None if role == args[1] else f"it is a {role}"

    def _replica(self, args: list[str]) -> str | None:
        primary = self._core(args[0]).state.me.primary
        followed = self.cluster.number_of(primary.node_id) if primary else "nobody"
        return None if followed == args[1] else f"it follows {followed}"

    def _state(self, args: list[str]) -> str | None:
        expected_ok = {"ok": True, "fail": False}[args[-1]]
        cores = self.cluster.cores() if len(args) == 1 else [self._core(args[0])]
        others = [self.cluster.number_of(core.state.me.node_id) for core in cores if core.ok != expected_ok]
        return f"not on {', '.join(others)}" if others else None

    def _sees(self, args: list[str]) -> str | None:
        member = self._core(args[0]).state.members.get(self._name(args[1]))
        health = _health(member)
        return None if health == args[2] else f"it sees {health}"

    def _owner(self, args: list[str]) -> str | None:
        slot = int(args[0])
        for core in self.cluster.cores():
            owner = core.state.owner(slot)
            number = self.cluster.number_of(owner.node_id) if owner else "nobody"
            if number != args[1]:
                return f"{self.cluster.number_of(core.state.me.node_id)} says {number}"
        return None

    def _has_voters(self, args: list[str]) -> str | None:
        wanted = frozenset(map(self.cluster.name_of, _voters(args[0])))
        for core in self.cluster.cores():
            if core.state.voter_set.sets != (wanted,):
                return f"not on {self.cluster.number_of(core.state.me.node_id)}"
        return None

    def _core(self, number: str) -> Core:
        return self.cluster.core(int(number))

    def _name(self, number: str) -> str:
        """The id of a node, which need not run."""
        return self.cluster.name_of(int(number))


def _health(member: Member | None) -> str:
    if member is None:
        return "nothing"
    return "fail" if member.failed else "pfail" if member.pfail else "up"


def _ms(text: str) -> int:
    for unit, factor in (("ms", 1), ("s", 1_000), ("m", 60_000)):
        if text.endswith(unit) and text[: -len(unit)].isdigit():
            return int(text[: -len(unit)]) * factor
    raise ScenarioError(f"{text!r} is not a length of time")


def _each(step: Callable[[int], None], args: list[str]) -> None:
    for number in _numbers(args[0]):
        step(number)


def _voters(text: str) -> list[int]:
    return [] if text == "primaries" else _numbers(text)


def _numbers(text: str) -> list[int]:
    """Parse node numbers: `1,2` or `3..6`, or both."""
    numbers: list[int] = []
    for part in text.split(","):
        first, _, last = part.partition("..")
        numbers += range(int(first), int(last or first) + 1)
    return numbers
