"""The scripts behind docs/performance.md, and what the page shows of their tables. figures.py runs them."""

from collections.abc import Iterable, Iterator
from statistics import median

from tables import Table, markdown

VALKEY = "build/peers/valkey-9/bin/valkey-server"
SAMPLES = "build/samples/earthquakes.json /usr/share/doc/postgresql-doc-15/html"
MEMORY = {  # memory.py's name → the page's
    "string": "a string",
    "deadline": "with a TTL",
    "hash of ten": "a hash of ten short fields",
    "hash with unique names": "with unique field names",
    "list of ten": "a list of ten",
    "set of ten": "a set of ten",
    "sorted set of ten": "a sorted set of ten",
}
WORKERS = {
    "script": "a long script",
    "set": "SET in pipelines of 1,000",
    "hot-set": "the same on one key",
    "set-1": "SET without pipelines",
}
SECTIONS = {
    "safety": [f"safety.py {VALKEY} build/peers/kvrocks/bin/kvrocks"],
    "requests": ["states.py --cpu 0 --rounds 5 --steps 20", "commands.py --cpu 0 --rounds 3 --requests 4000"],
    "proxy": ["one_address.py --cpu 0 --rounds 5"],
    "corners": ["corners.py --cpu 0"],
    "memory": [f"memory.py --only '{','.join(MEMORY)}'"],
    "capacity": ["containers.py capacity"],
    "compression": [f"compressed_strings.py {SAMPLES} --only JSON,pickles,HTML,base64"],
    "save": ["snapshots.py --keys 1000000 --rounds 3"],
    "failover": ["failover.py --report-only"],
    "durable": ["beside_etcd.py build/peers/kubernetes/bin/etcd --seconds 1 --tries 5"],
    "start": ["start.py --tries 5 --nodes 0", "dumps.py --rounds 3 --only 'strings,one list'"],
    "latency": ["steady.py --only production --rounds 3 --seconds 2"],
    "workers": [f"workers.py --loads {','.join(WORKERS)} --setups 1,2 --rounds 9 --seconds 0.2"],
    "search": ["search.py --documents 100000"],
    "import": ["verify.py 1000000"],
}
COMMON_STATES = (
    "standalone",
    "cluster",
    "append-only file",
    "appendfsync always",
    "with a replica",
    "full cache, LRU",
    "TLS",
    "values of 100 KB",
    "transactions",
    "scripts",
    "no pipeline: GET",
)
COMPRESSION = (
    "mean size, bytes",
    "resident memory, ratio to Valkey",
    "CPU of GET",
    "CPU of SET, with the background work",
    "seconds to load; without compression",
)
CORNERS = {
    "SCRIPT EXISTS known": "SCRIPT EXISTS, of a known script",
    "SCRIPT LOAD script": "SCRIPT LOAD, again",
    "CONFIG GET timeout": "CONFIG GET",
    "INFO": "INFO, which is cached",
    "INFO memory": "INFO memory",
    "a whole SCAN with COUNT 100": "SCAN of 200,000 keys",
    "DBSIZE": "DBSIZE",
    "CONFIG SET timeout 0": "CONFIG SET",
}
WORST_COUNT = 5


def rows(table: Table, names: Iterable[str]) -> Table:
    by_name = {cells[0]: cells for cells in table}
    return [table[0], *(by_name[name] for name in names)]


def columns(table: Table, headings: dict[int, str]) -> Table:
    return [list(headings.values()), *([cells[at] for at in headings] for cells in table[1:])]


def ratio(cells: list[str]) -> float:
    """Of a row of states.py or commands.py."""
    return float(cells[3])


def worst_first(states: Table, commands: Table) -> list[list[str]]:
    return sorted(states[1:] + commands[1:], key=ratio, reverse=True)


def charted(states: Table, commands: Table) -> dict[str, float]:
    common = {cells[0]: ratio(cells) for cells in rows(states, COMMON_STATES)[1:]}
    return common | {"the worst state or command": ratio(worst_first(states, commands)[0])}


def requests(states: Table, commands: Table) -> Iterator[tuple[str, Table | str]]:
    cases = worst_first(states, commands)
    standalone = ratio(rows(states, ["standalone"])[1])
    summary = (
        f"On one cache, pipelined GET and SET take {standalone:.2f} times the CPU of Valkey "
        f"or Redis, whichever is faster. Over {len(states) - 1} states and {len(commands) - 1} forms of "
        f"commands, the median ratio is {median(map(ratio, cases)):.2f}, "
        f"{sum(ratio(each) > 1 for each in cases)} are above 1, "
        f"and [the worst](#worst-cases) is {ratio(cases[0]):.2f}."
    )
    yield "summary", summary
    yield "requests", columns(rows(states, COMMON_STATES), {0: "state", 1: "CPU, µs", 3: "ratio"})
    yield "worst", columns([[], *cases[:WORST_COUNT]], {0: "state or command", 1: "CPU, µs", 3: "ratio"})


def headline(safety: Table) -> str:
    def span(command: str, column: int) -> str:
        ratios = [float(cells[column]) for cells in safety if cells[0].startswith(command)]
        return f"{min(ratios):.1f} to {max(ratios):.1f}"

    return (
        f"The default cluster keeps every acknowledged write. Its GET takes {span('GET', 4)} times the CPU "
        f"of a Valkey cluster that can lose writes, and its SET {span('SET', 4)} times. Against a Valkey "
        f"that keeps them on two disks, SET takes {span('SET', 2)} times."
    )


def shown(section: str, tables: list[Table]) -> Iterator[tuple[str, Table | str]]:
    first, last = tables[0], tables[-1]
    head, *body = first
    match section:
        case "requests":
            yield from requests(first, last)
        case "safety":
            yield from (("headline", headline(first)), (section, first), ("safe rates", last))
        case "corners":
            yield section, [head, *([CORNERS[name], *rest] for name, *rest in rows(first, CORNERS)[1:])]
        case "memory":
            yield section, [head, *([MEMORY[name], *sizes] for name, *sizes in body)]
        case "compression":
            yield section, rows(first, COMPRESSION)
        case "save":
            busy = [[name.replace("peer", "Valkey"), *rest] for name, *rest in body if "50" in rest[0]]
            yield section, [head, *busy]
        case "failover":
            yield from zip((section, "lost writes"), tables[1:3], strict=True)
        case "start":
            yield section, [head, *(cells for cells in body if "cluster" in cells[0])]
            yield "loading", columns(last, {0: "a million elements", 1: "loading", 2: "whole start"})
        case "latency":
            yield section, columns(first, {1: "µs", 2: "median", 3: "p99", 4: "p99.9", 5: "CPU"})
        case "workers":
            two = [[WORKERS[name], *rest] for name, *rest in body if rest[0] == "2"]
            yield section, columns([head, *two], {0: "load", 3: "throughput", 5: "CPU per request"})
        case "search":
            queries = rows(
                first, ["one ID", "top ten for a common word, stemmed", "top ten by a SORTABLE tag"]
            )
            longest = max((cells[1] for cells in last[1:]), key=float)
            wait = [f"another client's longest wait, in {len(last) - 1} costly requests", longest]
            yield section, columns([*queries, wait], {0: "", 1: "server CPU, ms"})
        case "import":
            yield section, [head, *(cells for cells in body if "mixed" in cells[0])]
        case _:
            yield section, first


def blocks(results: dict[str, list[Table]]) -> Iterator[tuple[str, str]]:
    """The name and the text of each part of the page that these sections' tables fill."""
    for section, tables in results.items():
        for name, block in shown(section, tables):
            yield name, block if isinstance(block, str) else markdown(block)
