"""`ctl cluster hot-keys`"""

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
from ctl.core.commands.durations import Duration
from ctl.core.execute.read.gather import gather, require_own_addresses
from ctl.core.render import json_output
from ctl.core.render.console import say, stdout
from ctl.errors import EXIT_FAILED, EXIT_UNREACHABLE, CtlError
from ctl.hot_keys.execute import track
from ctl.hot_keys.plan import CostlyKey, costliest
from ctl.hot_keys.render import key_document, print_costly_keys
from ctl.snapshot import ClusterSnapshot
from ctl.text import listed

KEYS_MAX = 64  # the most keys that a node reports


@click.command("hot-keys", cls=Verb, example="ctl cluster hot-keys --seconds 30 --by traffic")
@click.option(
    "--seconds",
    default="5s",
    type=Duration(1, 3600, whole=True),
    show_default=True,
    help="How long to track.",
)
@click.option(
    "--count", default=10, type=click.IntRange(1, KEYS_MAX), show_default=True, help="How many keys to show."
)
@click.option(
    "--by",
    type=click.Choice(["cpu", "traffic"]),
    default="cpu",
    show_default=True,
    help="Which cost to sort by.",
)
@click.option(
    "--sample",
    default=1,
    type=click.IntRange(1, 1_000_000),
    show_default=True,
    help="Sample one in this many commands, to spare busy nodes.",
)
@addresses_argument
@target_options
@json_option
def command(
    seconds: int,
    count: int,
    by: str,
    sample: int,
    addr: Addresses | None,
    directory: Path,
    user: str | None,
    password: str | None,
    as_json: bool,
) -> None:
    """Track which keys cost most.

    For some seconds the primaries measure each key's CPU time, and the bytes of its requests and replies.
    Shoal and Redis since 8.6 can do that; they serve a little slower meanwhile.
    """
    where = target(addr, directory, user, password)
    snapshot, tracked = run(lambda: _track(where, seconds, count, sample))
    found = costliest(tracked, count, by_traffic=by == "traffic")
    if as_json:
        say(json_output.text([key_document(snapshot, key) for key in found]))
    else:
        print_costly_keys(stdout(), snapshot, found)
    if missing := [member for member in snapshot.slot_owners if member.node_id not in tracked]:
        say(f"ctl: incomplete: the keys of {listed(m.name for m in missing)} could not be tracked", err=True)
        click.get_current_context().exit(
            EXIT_FAILED if all(m.reachable for m in missing) else EXIT_UNREACHABLE
        )


async def _track(
    where: ClusterTarget, seconds: int, count: int, sample: int
) -> tuple[ClusterSnapshot, dict[str, tuple[CostlyKey, ...]]]:
    async with where.fleet() as fleet:
        snapshot = await gather(fleet, where.seeds)
        require_own_addresses(snapshot.primaries)
        primaries = [member for member in snapshot.primaries if member.view and member.line.slots]
        tracked = await track(fleet, primaries, duration_s=seconds, most=count, sample_ratio=sample)
    if not tracked:
        raise CtlError(
            "no primary can track keys",
            "HOTKEYS needs Shoal or Redis 8.6, and no other session that is limited to some slots. "
            "Under an LFU policy `ctl cluster doctor` finds hot keys.",
        )
    return snapshot, tracked
