"""MEMORY: the server's memory use. MEMORY USAGE, for a single key, is in node/engine/keys/memory_usage.pyx.

Source: https://redis.io/commands/?group=server
"""

from node.client.client import Client
from node.engine.core import templates
from node.memory.defrag import Defrag
from node.observe import memory
from node.observe.memory_report import MemoryReport
from node.registry.help import help_reply
from node.registry.spec import LOADING, STALE, Route, Trait, command, container
from node.resp.encode import OK

container(b"MEMORY", group="server", since="4.0.0", summary="Commands about memory.")


@command(
    b"MEMORY|STATS", arity=2, group="server", since="4.0.0", complexity="O(1)", needs=MemoryReport,
    tips=["nondeterministic_output", "request_policy:all_shards", "response_policy:special"],
    route=Route.SESSION, traits=Trait.QUIET,
)  # fmt: skip
def stats(report: MemoryReport, client: Client, _argv: list[bytes]) -> bytes:
    """Returns a breakdown of the server's memory use."""
    return report.figures().reply(client.reply.version)


@command(
    b"MEMORY|DOCTOR", arity=2, group="server", since="4.0.0", complexity="O(1)", needs=MemoryReport,
    tips=["nondeterministic_output", "request_policy:all_shards", "response_policy:special"],
    route=Route.SESSION,
)  # fmt: skip
def doctor(report: MemoryReport, client: Client, _argv: list[bytes]) -> bytes:
    """Looks for problems with memory."""
    return client.reply.verbatim(report.advice().encode())


@command(
    b"MEMORY|MALLOC-STATS", arity=2, group="server", since="4.0.0",
    complexity="O(N), N: blocks of the allocator",
    tips=["nondeterministic_output", "request_policy:all_shards", "response_policy:special"],
    route=Route.SESSION,
)  # fmt: skip
def malloc_stats(client: Client, _argv: list[bytes]) -> bytes:
    """Returns the allocators' internal statistics."""
    return client.reply.verbatim(memory.statistics().encode())


@command(
    b"MEMORY|PURGE", arity=2, group="server", since="4.0.0",
    complexity="O(N), N: blocks of the allocator", needs=Defrag,
    tips=["request_policy:all_shards", "response_policy:all_succeeded"], route=Route.SESSION,
)  # fmt: skip
def purge(defrag: Defrag, _client: Client, _argv: list[bytes]) -> bytes:
    """Gives memory that is free back to the system."""
    templates.purge()
    memory.purge()
    defrag.purge()
    return OK


@command(
    b"MEMORY|HELP", arity=2, group="server", since="4.0.0", flags=LOADING | STALE, complexity="O(1)",
    route=Route.ANYWHERE,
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
            "    Release free memory to the operating system, and defragment the rest in the background.",
            "STATS",
            "    Return a breakdown of the server's memory use.",
            "USAGE <key> [SAMPLES <count>]",
            "    Estimate the memory used by a key and its value. For a collection, sample <count> elements",
            "    (5 by default, all with 0).",
        ),
    )
