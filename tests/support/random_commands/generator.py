"""Sequences of requests. A seed concentrates on a few families of keys and weights their commands in its own
way, because deep states are reached only when some commands are rare.
"""

from bisect import bisect
from collections.abc import Iterator
from itertools import accumulate

from random_commands import scripts
from random_commands.known_differences import commands_left_out, is_known_difference
from random_commands.preparing import prepared
from random_commands.repairing import REPAIRS
from random_commands.settings import THRESHOLDS
from random_commands.table import (
    FAMILIES,
    GENERIC,
    SERVER,
    SHARED_FAMILIES,
    Command,
    commands,
)
from random_commands.values import BURSTS, KEYS_PER_FAMILY, Values, pool

Request = list[bytes]
Step = list[Request]
"""Requests that one client sends together, and that shrinking keeps together: a transaction, or a request
with its preparation. After a step the client is in no transaction.
"""

_WEIGHTS = {
    "flushall": 0.02, "flushdb": 0.02, "swapdb": 0.1, "select": 0.1, "move": 0.3, "pfdebug": 0.2,
    "xcfgset": 0.3, "xreadgroup": 4, "xgroup|destroy": 0.2, "object|encoding": 5, "arset": 3, "sort": 5,
    "sort_ro": 3, "object|idletime": 0.1, "ft.drop": 0.05, "ft.dropindex": 0.1, "ft.search": 4,
    "ft.aggregate": 4, "ft.sugadd": 3,
}  # fmt: skip
_JUNK = pool("junk", "", b"\x00", "-", "1x")


class Generator:
    """Yields requests without end; each gets one reply, and none blocks for more than a millisecond.

    Every key starts with `prefix`, such as a hash tag. If `deterministic`, no effect depends on a clock or on
    a server's random choice, so two servers stay equal, but for the milliseconds of relative times. With
    `for_redis` there are only requests that Redis 8.8 knows and runs alike; `with_modules` adds those of
    its modules and those that it lacks, for comparing two of our nodes. Requests include SELECT, HELLO,
    FLUSHALL and CONFIG SET of the thresholds.
    """

    def __init__(
        self,
        seed: int,
        *,
        prefix: bytes = b"",
        deterministic: bool = True,
        for_redis: bool = False,
        with_modules: bool = False,
    ) -> None:
        self._values = values = Values(seed, prefix, deterministic)
        self._for_redis = for_redis
        self._commands = commands(for_redis and not with_modules)
        rng = values.rng
        families = list(SHARED_FAMILIES if for_redis and not with_modules else FAMILIES)
        first = families[seed % len(families)]
        self._families = list(dict.fromkeys([first, *rng.sample(families, rng.choice((0, 1, 3)))]))
        if "search" in self._families:  # its documents are keys of other families
            self._families = list(dict.fromkeys([*self._families, "hash", "json"]))
        values.families = [family.encode() for family in self._families]
        groups = {*self._families, GENERIC}
        self._left_out = left_out = commands_left_out(values) if for_redis else set()
        self._chosen = [
            each for each in self._commands.values() if each.group in groups and each.title not in left_out
        ]
        self._server_titles = [title for title, each in self._commands.items() if each.group == SERVER]
        self.blocking_titles = [
            title for title, each in self._commands.items() if each.is_blocking and each.group != SERVER
        ]
        self._thresholds = list(accumulate(map(self._weight, self._chosen)))
        self._share_of_bursts = rng.choice((0, 0.003, 0.02))
        self._share_of_transactions = rng.choice((0, 0, 0.01, 0.1))
        self._share_of_scripts = rng.choice((0, 0.03, 0.2))
        self._share_of_settings = rng.choice((0, 0, 0.005))

    def _weight(self, command: Command) -> float:
        weight = _WEIGHTS.get(command.title, 1) * self._values.pick((0.1, 1, 1, 3))
        if command.group == GENERIC:
            return weight * 0.1 * len(self._families)
        return weight + 4 if command.title in (FAMILIES[command.group], "xgroup|create") else weight

    def __iter__(self) -> Iterator[Request]:
        for step in self.steps():
            yield from step

    def steps(self) -> Iterator[Step]:
        """The same requests, in steps."""
        yield scripts.LOADING
        while True:
            if step := self._any_step():
                yield step

    def _any_step(self) -> Step:
        values = self._values
        kind = values.random()
        if kind < self._share_of_settings:
            name = values.pick(list(THRESHOLDS))
            return self._step("config|set", [b"CONFIG", b"SET", name, b"%d" % values.pick(THRESHOLDS[name])])
        if 0.005 < kind < 0.007:
            return [[b"HELLO", values.pick((b"2", b"3"))]]
        if 0.007 < kind < 0.012 and "restore" not in self._left_out:
            return [scripts.dump_and_restore(values)]
        if 0.012 < kind < 0.012 + self._share_of_bursts:
            return self._burst()
        if 0.035 < kind < 0.04:
            return self._step(
                "command|getkeys", [b"COMMAND", b"GETKEYS", *self.request(self._command().title)]
            )
        if 0.04 < kind < 0.045 and "hash" in self._families:
            return self._similar_hashes()
        if kind < 1 - self._share_of_transactions:
            return self._anywhere(in_transaction=False)
        queued = [request for _ in range(values.below(5)) for request in self._anywhere(in_transaction=True)]
        return [[b"MULTI"], *queued, [b"DISCARD" if values.random() < 0.05 else b"EXEC"]]

    def request(self, title: str, *, may_block: bool = False) -> Request:
        """A well-formed request of one command (`xgroup|create`). With `may_block`, its timeout is long."""
        command, values = self._commands[title], self._values
        values.family = command.group.encode() if command.group in FAMILIES else values.pick(values.families)
        values.may_block = may_block
        request = command.name.copy()
        command.write_arguments(values, request)
        if title in REPAIRS and not values.is_edge():
            REPAIRS[title](values, request)
        return request

    def server_request(self, first_client_id: int) -> Request:
        """A request that is not about data, perhaps malformed. It may get any number of replies, block, or
        close connections. It may name the clients that follow `first_client_id`.
        """
        values = self._values
        values.first_client_id = first_client_id
        request = self.request(values.pick(self._server_titles))
        if values.random() < 0.05:
            self._damage(request)
        return request

    def _command(self) -> Command:
        return self._chosen[bisect(self._thresholds, self._values.random() * self._thresholds[-1])]

    def _anywhere(self, in_transaction: bool) -> Step:
        """A request, perhaps malformed or in a script, after what it needs."""
        values = self._values
        command = self._command()
        would_wait = command.is_blocking and not in_transaction
        in_script = values.random() < (0.8 if would_wait else self._share_of_scripts)
        request = self.request(command.title, may_block=in_script or in_transaction)
        if values.random() < 0.03 and (in_script or not would_wait):
            self._damage(request)
        step = self._step(command.title, request)
        if step and in_script:
            step[-1] = scripts.in_script(values, step[-1])
        return step

    def _step(self, title: str, request: Request) -> Step:
        """Empty if the request is not to be sent."""
        if self._for_redis and is_known_difference(title, request):
            return []
        return prepared(self._values, title, request)

    def _damage(self, request: Request) -> None:
        """No number moves to another position, where it could be a short time or a huge size."""
        values = self._values
        kind = values.below(3)
        if kind == 0 or len(request) == 1:
            request.append(values.pick(_JUNK))
        elif kind == 1:
            del request[1 + values.below(len(request) - 1) :]
        elif len(request) > 2:
            request[2 + values.below(len(request) - 2)] = values.pick(_JUNK)

    def _burst(self) -> Step:
        """Pushes a collection over a threshold."""
        values = self._values
        family, size = values.pick(self._families), values.pick(BURSTS)
        title = FAMILIES[family]
        if title in self._left_out:
            return []
        if family == "search":
            return [self.request("ft.sugadd") for _ in range(size // 4)]
        if family in ("string", "bitmap", "stream", "module"):  # their commands add one element
            return [each for _ in range(size // 4) for each in self._step(title, self.request(title))]
        values.start_burst(size)
        request = self.request(title)
        values.start_burst(0)
        return [request]

    def _similar_hashes(self) -> Step:
        """Gives several hashes the same history, so that they come to share their field names."""
        values = self._values
        names = [values.element() for _ in range(2 + values.below(8))]
        if values.random() < 0.6:  # the more templates a node has, the more often names must recur
            names = b"a 1 b 0 2 c -1 ab 10".split()[: values.pick((2, 4, 9))]
        removed, step = values.pick(names), []
        for number in reversed(range(8)):
            key = b"%bhash:%d" % (values.prefix, number % KEYS_PER_FAMILY)
            pairs = [each for name in names for each in (name, values.element())]
            step += [b"DEL", key], [b"HSET", key, *pairs[2:]], [b"HSET", key, *pairs[:2]]
            step.append([b"HDEL", key, removed])
        return step
