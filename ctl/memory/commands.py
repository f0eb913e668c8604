"""`ctl cluster memory`"""

import os
from collections.abc import Callable
from pathlib import Path

import click

from ctl.core.commands.common import (
    Addresses,
    ClusterTarget,
    Verb,
    addresses_argument,
    json_option,
    run,
    target,
    target_options,
)
from ctl.core.execute.read.gather import gather, require_joined
from ctl.core.render import json_output
from ctl.core.render.console import say, stdout
from ctl.errors import EXIT_FAILED, EXIT_INTERRUPTED, EXIT_OK, EXIT_UNREACHABLE, UsageError
from ctl.memory.execute import estimate_compression, scan_all
from ctl.memory.plan import MemoryScan, PrefixCounter
from ctl.memory.render import document, print_scan, scan_progress


@click.command("memory", cls=Verb, example="ctl cluster memory --depth 2 --count 20")
@click.option(
    "--count",
    default=10,
    type=click.IntRange(1, 1000),
    show_default=True,
    help="How many keys and prefixes to show.",
)
@click.option("--separator", default=":", show_default=True, help="What separates the parts of a key's name.")
@click.option(
    "--depth",
    default=1,
    type=click.IntRange(1, 16),
    show_default=True,
    help="How many parts make a prefix, not counting leading ones that are empty or numbers.",
)
@click.option(
    "--elements",
    default=1_000_000,
    type=click.IntRange(0, 2**32),
    show_default=True,
    help="Estimate a collection's size if it has more elements than this; 0: never.",
)
@click.option(
    "--compression",
    is_flag=True,
    help="Estimate what Shoal's string-compression saves. Reads up to 1,000 strings of each database.",
)
@addresses_argument
@target_options
@json_option
def command(
    count: int,
    separator: str,
    depth: int,
    elements: int,
    compression: bool,
    addr: Addresses | None,
    directory: Path,
    user: str | None,
    password: str | None,
    as_json: bool,
) -> None:
    """Show where the memory goes.

    Scans every key of every primary, with pauses for other clients. Shows the biggest keys, memory by prefix
    and by type, keys without a TTL, and the overhead. Ctrl-C shows what was found so far.
    """
    if not separator:
        raise UsageError("--separator is empty", "Give the text between the parts of a name, such as : or /.")
    where = target(addr, directory, user, password)
    scan = MemoryScan(count, PrefixCounter(os.fsencode(separator), depth))
    try:
        with scan_progress(scan, quiet=as_json) as on_progress:
            run(lambda: _scan(where, scan, elements, compression, on_progress))
        unreachable = any(node.unreachable for node in scan.nodes.values())
        status = EXIT_OK if scan.complete else EXIT_UNREACHABLE if unreachable else EXIT_FAILED
    except KeyboardInterrupt:
        if not scan.total.keys:
            raise
        status = EXIT_INTERRUPTED
    if as_json:
        say(json_output.text(document(scan)))
    else:
        print_scan(stdout(), scan)
    click.get_current_context().exit(status)


async def _scan(
    where: ClusterTarget, scan: MemoryScan, elements: int, compression: bool, on_progress: Callable[[], None]
) -> None:
    async with where.fleet() as fleet:
        snapshot = require_joined(await gather(fleet, where.seeds))
        await scan_all(fleet, snapshot, scan, elements, on_progress)
        if compression:
            scan.compression_estimate = await estimate_compression(fleet, scan)
