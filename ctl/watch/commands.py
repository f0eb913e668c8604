"""`ctl cluster watch`"""

import os
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import click
import trio

from ctl.changes.commands.unfinished import unfinished_findings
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
from ctl.core.render.cluster import print_status
from ctl.core.render.console import stdout
from ctl.errors import CtlError
from ctl.health.plan.findings.finding import Finding
from ctl.text import json_text
from ctl.watch.execute import Sampler, every
from ctl.watch.plan.events import ClusterEvent, Sample, events
from ctl.watch.render import Screen, document, print_event, print_start

type Show = Callable[[Sample | None, Sample, Sequence[ClusterEvent]], None]


@click.command("watch", cls=Verb, example="ctl cluster watch --interval 0.5")
@click.option("--interval", default="1s", type=Duration(0.1), show_default=True, help="Time between updates.")
@click.option("--count", type=click.IntRange(1), help="Stop after this many updates.")
@addresses_argument
@target_options
@json_option
def command(
    interval: float,
    count: int | None,
    addr: Addresses | None,
    directory: Path,
    user: str | None,
    password: str | None,
    as_json: bool,
) -> None:
    """Watch nodes, slots, load and events, live.

    On a terminal the screen is updated; in a pipe each change is a line; with --json each update is a
    document in one line. Ctrl-C ends it with status 0.
    """
    where = target(addr, directory, user, password)
    console = stdout()
    with suppress(KeyboardInterrupt):
        if as_json:
            _until_the_reader_leaves(lambda: _follow(where, _print_document, interval, count))
        elif not console.is_terminal or console.is_dumb_terminal:
            _until_the_reader_leaves(lambda: _follow(where, _print_changes, interval, count))
        else:
            last: list[Sample] = []
            with suppress(KeyboardInterrupt), Screen(console, interval_s=interval) as screen:

                def show(before: Sample | None, now: Sample, happened: Sequence[ClusterEvent]) -> None:
                    last[:] = [now]
                    screen.show(before, now, happened)

                _follow(where, show, interval, count)
            if last:
                print_status(console, last[0].snapshot, last[0].known)


def _until_the_reader_leaves(watch: Callable[[], None]) -> None:
    """Treats a closed pipe (`| head`) as a normal exit."""
    try:
        watch()
    except BrokenPipeError:
        # Otherwise the interpreter would try to flush stdout at exit, and complain.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())


def _follow(where: ClusterTarget, show: Show, interval_s: float, count: int | None) -> None:
    async def follow() -> None:
        sampler = Sampler(where.credentials, where.seeds, interval_s=interval_s)
        try:
            before: Sample | None = None
            started, number = trio.current_time(), 0
            while count is None or number < count:
                await every(interval_s, started, number)
                now = await sampler.sample()
                now = replace(now, known=_begun(where, now))
                show(before, now, events(before, now) if before else [])
                before, number = now, number + 1
        finally:
            await sampler.aclose()

    run(follow)


def _begun(where: ClusterTarget, now: Sample) -> tuple[Finding, ...]:
    """Findings for unfinished changes. Unreadable journals are ignored here; `status` reports them."""
    try:
        return tuple(unfinished_findings(where.local, now.snapshot))
    except CtlError:
        return ()


def _print_document(before: Sample | None, now: Sample, happened: Sequence[ClusterEvent]) -> None:
    print(json_text(document(before, now, happened)), flush=True)


def _print_changes(before: Sample | None, now: Sample, happened: Sequence[ClusterEvent]) -> None:
    console = stdout()
    if before is None:
        print_start(console, now)
    for each in happened:
        print_event(console, now.at_s, each)
    sys.stdout.flush()
