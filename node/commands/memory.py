"""MEMORY: the server's memory use. MEMORY USAGE, for a single key, is in node/engine/keys/sizes.pyx.

Source: https://redis.io/commands/?group=server
"""

from __future__ import annotations

from node.client.client import Client
from node.observe import memory
from node.observe.memory_report import Figures, MemoryReport
from node.registry.help import help_reply
from node.registry.spec import LOADING, STALE, command, container
from node.resp import encode
from node.resp.encode import OK, bulk

container(b"MEMORY", group="server", since="4.0.0", summary="Commands about memory.")


@command(
    b"MEMORY|STATS", arity=2, group="server", since="4.0.0", complexity="O(1)", needs=MemoryReport,
    tips=["nondeterministic_output", "request_policy:all_shards", "response_policy:special"],
)  # fmt: skip
def stats(report: MemoryReport, client: Client, _argv: list[bytes]) -> bytes:
    """Returns a breakdown of the server's memory use."""
    return client.reply.map([(bulk(name), value) for name, value in _stats(client, report.figures())])


def _stats(client: Client, figures: Figures) -> list[tuple[bytes, bytes]]:
    number, double = encode.integer, client.reply.double
    net = max(1, figures.used)
    waste = figures.resident - figures.allocated
    tables = [
        (
            b"db.%d" % each.database,
            client.reply.map(
                [
                    (bulk(b"overhead.hashtable.main"), number(each.keys_bytes)),
                    (bulk(b"overhead.hashtable.expires"), number(each.expiries_bytes)),
                ]
            ),
        )
        for each in figures.tables
    ]
    return [
        (b"peak.allocated", number(figures.peak)),
        (b"total.allocated", number(figures.used)),
        (b"startup.allocated", number(0)),
        (b"replication.backlog", number(figures.backlog)),
        (b"clients.slaves", number(figures.replicas)),
        (b"clients.normal", number(figures.clients)),
        (b"aof.buffer", number(figures.aof)),
        *tables,
        (b"overhead.total", number(figures.overhead)),
        (b"keys.count", number(figures.keys)),
        (b"keys.bytes-per-key", number(net // figures.keys if figures.keys else 0)),
        (b"dataset.bytes", number(figures.dataset)),
        (b"dataset.percentage", double(min(100.0, 100 * figures.dataset / net))),
        (b"peak.percentage", double(100 * figures.used / max(1, figures.peak))),
        (b"allocator.allocated", number(figures.allocated)),
        (b"allocator.resident", number(figures.private)),
        (b"fragmentation", double(figures.resident / max(1, figures.allocated))),
        (b"fragmentation.bytes", number(waste)),
    ]


@command(
    b"MEMORY|DOCTOR", arity=2, group="server", since="4.0.0", complexity="O(1)", needs=MemoryReport,
    tips=["nondeterministic_output", "request_policy:all_shards", "response_policy:special"],
)  # fmt: skip
def doctor(report: MemoryReport, client: Client, _argv: list[bytes]) -> bytes:
    """Looks for problems with memory."""
    return client.reply.verbatim(report.advice().encode())


@command(
    b"MEMORY|MALLOC-STATS", arity=2, group="server", since="4.0.0",
    complexity="O(N), N: blocks of the allocator",
    tips=["nondeterministic_output", "request_policy:all_shards", "response_policy:special"],
)  # fmt: skip
def malloc_stats(client: Client, _argv: list[bytes]) -> bytes:
    """Returns the allocators' internal statistics."""
    return client.reply.verbatim(memory.statistics().encode())


@command(
    b"MEMORY|PURGE", arity=2, group="server", since="4.0.0",
    complexity="O(N), N: blocks of the allocator",
    tips=["request_policy:all_shards", "response_policy:all_succeeded"],
)  # fmt: skip
def purge(_client: Client, _argv: list[bytes]) -> bytes:
    """Gives memory that is free back to the system."""
    memory.purge()
    return OK


@command(
    b"MEMORY|HELP", arity=2, group="server", since="4.0.0", flags=LOADING | STALE, complexity="O(1)",
)  # fmt: skip
def help_(_client: Client, _argv: list[bytes]) -> bytes:
    """Returns helpful text about the subcommands."""
    return help_reply(
        "MEMORY",
        (
            "DOCTOR",
            "    Look for problems with memory.",
            "MALLOC-STATS",
            "    Return the allocators' internal statistics.",
            "PURGE",
            "    Release free memory to the operating system.",
            "STATS",
            "    Return a breakdown of the server's memory use.",
            "USAGE <key> [SAMPLES <count>]",
            "    Estimate the memory used by a key and its value. For a collection, sample <count> elements",
            "    (5 by default, all with 0).",
        ),
    )
