"""Vector sets beside Redis 8: what they cost in CPU and memory, how well they find, and who waits meanwhile.

    SHOAL_BENCH_PEER=build/peers/redis-8/bin/redis-server python tests/bench/vectors.py
        [--vectors 20000] [--forms q8,noquant,bin,reduce] [--only costs|waits] [--rdb FILE]

Both servers get the same vectors (embeddings.py, which needs numpy). Recall is how many of the ten nearest
members VSIM finds; which they are is computed from the vectors as they were before a server rounded them.
A search a second is one of 16 clients that do not wait for each other. Starting and synchronising are told
less what they cost without data.

`waits` is the longest time in ms that another client, which asks for one string after the other, waits for
an answer. On a machine that has other work to do it says little by itself: see what "nothing else" has.
"""

import argparse
import csv
import io
import os
import shutil
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterable
from pathlib import Path

import embeddings
import numpy as np
import redis
from bench import Server, wait_for
from pauses import Probe
from peer import COMMANDS, demand, peer_version

QUERIES = 1000
PIPELINE = 100
CLIENTS = 16
ROUNDS = 3
CHANGED_SHARE = 0.1  # of the members are overwritten, and removed
LAST = 1000  # with --rdb
YEARS = 10  # the filter lets one in so many through
FILTER = ".year == 3"
FORMS = {"q8": ["Q8"], "noquant": ["NOQUANT"], "bin": ["BIN"], "reduce": ["Q8"]}
REDUCED = ["REDUCE", "128"]
Figures = dict[str, float]


def name_of(number: int) -> str:
    """As redis-benchmark makes them."""
    return f"{number:012d}"


class Subject:
    """A server with a vector set of one form, and what was measured of it."""

    def __init__(self, name: str, form: str, directory: str, options: argparse.Namespace) -> None:
        self.name, self.form, self.directory, self.options = name, form, directory, options
        self.start()
        self.figures: Figures = {}
        self.rounds: dict[str, list[float]] = {}

    def start(self, directory: str | None = None) -> float:
        """CPU seconds that it took."""
        self.server = Server(self.name, COMMANDS[self.name], directory or self.directory, self.options.cpu)
        self.client = redis.Redis(port=self.server.port, socket_timeout=600)
        return self.server.cpu_s()

    def ask(self, commands: Iterable[list[object]], count: int) -> tuple[float, list[object]]:
        """Microseconds of CPU a command, and the replies."""
        pipe, replies, before_s = self.client.pipeline(transaction=False), list[object](), self.server.cpu_s()
        for number, words in enumerate(commands, 1):
            pipe.execute_command(*words)
            if number % PIPELINE == 0:
                replies += pipe.execute()
        replies += pipe.execute()
        return (self.server.cpu_s() - before_s) / count * 1e6, replies

    def add(self, data: np.ndarray, first: int = 0) -> float:
        head = ["VADD", "v", *(REDUCED if self.form == "reduce" else []), "FP32"]
        return self.ask(
            (
                [*head, row.tobytes(), name_of(number), *FORMS[self.form]]
                for number, row in enumerate(data, first)
            ),
            len(data),
        )[0]

    def load(self) -> None:
        """Starts anew, with the set that there is already."""
        self.server.stop()
        shutil.copy(self.options.rdb, f"{self.directory}/dump.rdb")
        self.start()

    def fill(self, data: np.ndarray) -> float:
        """Makes the set; returns what VADD takes."""
        if not self.options.rdb:
            return self.add(data)
        self.load()
        first = len(data) - LAST
        self.ask((["VREM", "v", name_of(number)] for number in range(first, len(data))), LAST)
        return self.add(data[first:], first)

    def search(self, what: str, queries: np.ndarray, exact: list[set[int]], *more: str) -> None:
        """Adds a round to the figures of what is told so."""
        cpu_us, replies = self.ask(
            (["VSIM", "v", "FP32", row.tobytes(), *more] for row in queries), len(queries)
        )
        found = sum(
            len({int(name) for name in reply} & near) for reply, near in zip(replies, exact, strict=True)
        )
        self.rounds.setdefault(f"{what}, µs", []).append(cpu_us)
        self.figures[f"{what}: recall"] = found / len(queries) / embeddings.NEAREST

    def rate(self) -> None:
        """Adds a round: searches a second, of several clients."""
        done = subprocess.run(
            ["redis-benchmark", "-p", str(self.server.port), "-c", str(CLIENTS), "-n", str(QUERIES * 2),
             "-r", str(self.options.vectors // 2), "--csv", "VSIM", "v", "ELE", "__rand_int__"],
            capture_output=True, text=True, check=True,
        )  # fmt: skip
        row = next(csv.DictReader(io.StringIO(done.stdout)))
        self.rounds.setdefault("VSIM a second", []).append(float(row["rps"]))

    def keep(self) -> None:
        """Saving, starting, and a new replica."""
        before_s = self.server.cpu_s()
        self.client.save()
        self.figures["SAVE, ms"] = (self.server.cpu_s() - before_s) * 1e3
        self.figures["file, bytes each"] = (
            os.path.getsize(f"{self.directory}/dump.rdb") / self.options.vectors
        )
        self.synchronise()
        self.server.stop()
        with tempfile.TemporaryDirectory(prefix="shoal-bench-") as empty:
            empty_s = self.start(empty)
            self.server.stop()
        self.figures["start, ms"] = (self.start() - empty_s) * 1e3

    def synchronise(self) -> None:
        self.client.config_set("repl-diskless-sync-delay", 0)
        with tempfile.TemporaryDirectory(prefix="shoal-bench-") as directory:
            replica = Server(self.name, COMMANDS[self.name], directory, self.options.cpu)
            before_s = replica.cpu_s(), self.cpu_with_children_s()
            replica.ask("REPLICAOF", "127.0.0.1", str(self.server.port))
            wait_for(lambda: "link_status:up" in replica.ask("INFO", "replication"), "a replica follows", 600)
            self.figures["full synchronisation: replica, ms"] = (replica.cpu_s() - before_s[0]) * 1e3
            self.figures["full synchronisation: primary, ms"] = (
                self.cpu_with_children_s() - before_s[1]
            ) * 1e3
            replica.stop()

    def cpu_with_children_s(self) -> float:
        fields = Path(f"/proc/{self.server.process.pid}/stat").read_text().rsplit(")", 1)[1].split()
        return self.server.cpu_s() + (int(fields[13]) + int(fields[14])) / os.sysconf("SC_CLK_TCK")

    def told(self) -> Figures:
        return self.figures | {what: statistics.median(each) for what, each in self.rounds.items()}


def costs(form: str, data: embeddings.Embeddings, options: argparse.Namespace) -> list[Figures]:
    """Of Shoal and its peer."""
    exact = data.nearest()
    with tempfile.TemporaryDirectory(prefix="shoal-bench-") as directory:
        subjects = list[Subject]()
        try:
            for name in COMMANDS:
                os.mkdir(f"{directory}/{name}")
                subjects.append(Subject(name, form, f"{directory}/{name}", options))
            for each in subjects:
                before_bytes = each.server.rss_bytes()
                each.figures["VADD, µs"] = each.fill(data.vectors)
                each.figures["bytes each"] = (each.server.rss_bytes() - before_bytes) / len(data.vectors)
                each.figures["MEMORY USAGE, bytes each"] = each.client.memory_usage("v") / len(data.vectors)
            for _ in range(ROUNDS):
                for each in subjects:
                    each.search("VSIM", data.queries, exact, "NOTHREAD")
                    each.rate()
            filtered(subjects, data)
            for each in subjects:
                each.keep()
            changed(subjects, data)
            return [each.told() for each in subjects]
        finally:
            for each in subjects:
                each.server.stop()


def filtered(subjects: list[Subject], data: embeddings.Embeddings) -> None:
    count = len(data.vectors)
    exact = data.nearest(np.arange(count) % YEARS == 3)
    for each in subjects:
        each.figures["VSETATTR, µs"], _ = each.ask(
            (["VSETATTR", "v", name_of(number), f'{{"year": {number % YEARS}}}'] for number in range(count)),
            count,
        )
    for _ in range(ROUNDS):
        for each in subjects:
            each.search("VSIM FILTER", data.queries, exact, "NOTHREAD", "FILTER", FILTER)


def changed(subjects: list[Subject], data: embeddings.Embeddings) -> None:
    """Some members get the vectors of others, and as many leave."""
    count = len(data.vectors)
    some = int(count * CHANGED_SHARE)
    data.vectors[:some] = data.vectors[some : 2 * some] * 0.9 + data.vectors[:some] * 0.1
    is_left = np.arange(count) >= some * 2
    is_left[:some] = True
    exact = data.nearest(is_left)
    for each in subjects:
        each.figures["overwriting, µs"] = each.add(data.vectors[:some])
        each.figures["VREM, µs"], _ = each.ask(
            (["VREM", "v", name_of(number)] for number in range(some, 2 * some)), some
        )
        each.search("VSIM after both", data.queries, exact, "NOTHREAD")


class Waiting:
    """What another client waits for while one thing after the other happens."""

    def __init__(self, subject: Subject, data: embeddings.Embeddings) -> None:
        self._subject, self._data = subject, data
        self._windows = dict[str, tuple[int, int]]()

    def _during(self, what: str, act: Callable[[], object]) -> None:
        start_ns = time.monotonic_ns()
        act()
        self._windows[what] = start_ns, time.monotonic_ns()
        time.sleep(0.2)  # so no answer belongs to what comes next, too

    def _call(self, *words: object) -> None:
        """What is freed later counts, too."""
        self._subject.client.execute_command(*words)
        time.sleep(0.5)

    def _save(self) -> None:
        client = self._subject.client
        client.bgsave()
        wait_for(lambda: not client.info("persistence")["rdb_bgsave_in_progress"], "it is saved", 600)

    def _add(self) -> None:
        """All; or others to the last ones, where all are there."""
        vectors, is_there = self._data.vectors, self._subject.options.rdb is not None
        self._subject.add(vectors[:LAST] if is_there else vectors, len(vectors) - LAST if is_there else 0)

    def measure(self) -> Figures:
        if self._subject.options.rdb:
            self._subject.load()
        client = self._subject.client
        keys = client.dbsize()
        probe = Probe(self._subject.server.port, 1000)
        wait_for(lambda: client.dbsize() > keys, "the other client writes", 60)
        search = ["VSIM", "v", "FP32", self._data.queries[0].tobytes()]
        all_of_them = str(len(self._data.vectors))
        self._during("nothing else", lambda: time.sleep(3))
        self._during("VADD, 100 in a pipeline", self._add)
        self._during("BGSAVE", self._save)
        self._during("full synchronisation", self._subject.synchronise)
        self._during("VSIM … COUNT 10000", lambda: self._call(*search, "COUNT", 10000))
        self._during(
            "VSIM … FILTER that nobody meets",
            lambda: self._call(*search, "FILTER", FILTER, "FILTER-EF", all_of_them),
        )
        if self._subject.name == "shoal":  # Redis copies no vector sets
            self._during("COPY", lambda: self._call("COPY", "v", "w"))
        self._during("DEL", lambda: self._call("DEL", "v"))
        probe.end()
        return {f"{what}, ms": max(probe.between(window)) for what, window in self._windows.items()}


def waits(data: embeddings.Embeddings, options: argparse.Namespace) -> list[Figures]:
    """Of Shoal and its peer."""
    found = []
    for name in COMMANDS:
        with tempfile.TemporaryDirectory(prefix="shoal-bench-") as directory:
            subject = Subject(name, "q8", directory, options)
            try:
                found.append(Waiting(subject, data).measure())
            finally:
                subject.server.stop()
    return found


def show(title: str, figures: list[Figures]) -> None:
    ours, theirs = figures
    print(f"\n| {title} | Shoal | {peer_version()} | ratio |\n|---|---|---|---|")
    for what, each in ours.items():
        digits = 3 if "recall" in what else 1 if each < 100 else 0
        cells = ["", ""]
        if other := theirs.get(what):
            cells = [f"{other:,.{digits}f}", f"{each / other:.2f}"]
        print(f"| {what} | {each:,.{digits}f} | {cells[0]} | {cells[1]} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--vectors", type=int, default=20_000)
    parser.add_argument("--dimensions", type=int, default=384)
    parser.add_argument("--forms", default=",".join(FORMS))
    parser.add_argument("--only", choices=("costs", "waits"))
    parser.add_argument("--cpu", help="pin the servers to this core")
    parser.add_argument(
        "--rdb",
        help="a file with all these vectors in one form: both load it, and add the last thousand anew",
    )
    options = parser.parse_args()
    demand("redis-cli", "redis-benchmark")
    told = f"{options.vectors:,} vectors of {options.dimensions} dimensions"
    if options.only in (None, "costs"):
        for form in options.forms.split(","):
            data = embeddings.make(options.vectors, options.dimensions, QUERIES)
            show(f"{told}, {form.upper()}", costs(form, data, options))
    if options.only in (None, "waits"):
        show(f"{told}, longest wait", waits(embeddings.make(options.vectors, options.dimensions, 1), options))


if __name__ == "__main__":
    main()
