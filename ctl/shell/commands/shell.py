"""`ctl shell`"""

import os
import re
import sys
from collections.abc import Callable
from contextlib import aclosing
from typing import Any

import click

from ctl.core.commands.addresses import URLS_SELECT_DATABASE, database_in_urls, node_name
from ctl.core.commands.common import json_option, run, seeds_of, target, target_options, yes_option
from ctl.core.commands.durations import Duration
from ctl.core.commands.passthrough import PassthroughVerb
from ctl.errors import EXIT_OK, CtlError, UsageError
from ctl.local.execute.cluster import load
from ctl.sentinel.commands.common import (
    as_sentinel_options,
    own_options,
    reject_sentinel_options,
    sentinel_target,
)
from ctl.shell.commands.interpreter import Interpreter, notify
from ctl.shell.commands.redis_cli import translate
from ctl.shell.commands.script import Script
from ctl.shell.execute.connections import Value
from ctl.shell.execute.router import Router
from ctl.shell.execute.topology import SentinelTopology, Topology
from ctl.shell.plan.policies import FLUSHES
from ctl.shell.plan.table import Argv
from ctl.shell.render import replies

SCAN_COUNT = 1000
_SCAN_OPTIONS = ("--scan", "--pattern", "--count")
_ADDRESS = re.compile(r"(\S+:)?\d+|\w+://.*").fullmatch


class ShellVerb(PassthroughVerb):
    leading_only = ("-h", *_SCAN_OPTIONS)

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        ctx.meta[URLS_SELECT_DATABASE] = True
        if not ctx.resilient_parsing:
            with_value = [each for each in self.params if isinstance(each, click.Option) and not each.is_flag]
            try:
                args = translate(args, {name for option in with_value for name in option.opts})
            except click.UsageError as error:
                raise click.UsageError(error.message, ctx) from None
        return super().parse_args(ctx, args)

    def remedy_for(self, name: str, passed: list[str]) -> str:
        """--pattern and --count are data, as in redis-cli, unless their value would be deleted as a key."""
        if name not in _SCAN_OPTIONS:
            return super().remedy_for(name, passed)
        is_mistake = name == "--scan" or passed[0].lower() in ("del", "unlink")
        return "list keys with --scan and no command" if is_mistake else ""


@click.command(
    "shell",
    cls=ShellVerb,
    example="ctl shell --db 1 HGETALL user:7",
    usual="--addr --cluster --db --node --scan --pattern",
)
@click.argument("args", nargs=-1, metavar="[CMD]...", type=click.UNPROCESSED)
@click.option("--db", "-n", type=click.IntRange(0), help="Database to select; by default the URL's, or 0.")
@click.option("--node", type=node_name, help="Talk to this node only, and follow no redirection.")
@click.option("--sentinel", is_flag=True, help="Follow a primary; --addr and --dir then name its sentinels.")
@click.option("--resp3", is_flag=True, help="Use RESP3, which has maps, doubles and booleans.")
@click.option("--raw/--no-raw", default=None, help="Print bare values; the default unless on a terminal.")
@click.option("--stdin", "-x", is_flag=True, help="Read the last argument of CMD from standard input.")
@click.option("--scan", is_flag=True, help="List the keys of all shards, one a line.")
@click.option("--pattern", help="With --scan: list only the keys that match.")
@click.option("--count", type=click.IntRange(1), help=f"With --scan: keys per step.  [default: {SCAN_COUNT}]")
@click.option(
    "--timeout",
    default="30s",
    type=Duration(),
    show_default=True,
    help="How long to wait for a failover, or for slots to stop moving.",
)
@target_options
@own_options
@json_option
@yes_option
@click.pass_context
def command(ctx: click.Context, /, args: tuple[str, ...], **options: Any) -> None:
    """Run commands on a cluster or a server.

    Runs CMD, or else the lines of standard input; on a terminal, it prompts for them. Options may stand
    before or after CMD; everything after -- is sent as it is. Exits with 1 if a reply is an error.

    Before CMD, it also takes redis-cli's -h HOST, -p PORT, -a PASSWORD and -u URL. Like --addr, these select
    the node's whole cluster.
    """
    if options["scan"] and args:
        raise UsageError("--scan takes no command", "Give a pattern with --pattern.")
    if not options["scan"] and (options["pattern"] is not None or options["count"]):
        raise UsageError("--pattern and --count need --scan")
    form = _form(options["raw"], options["as_json"])
    topology = _topology(options)
    db = database_in_urls(topology.seeds) if options["db"] is None else options["db"]
    argv = [] if options["scan"] and not options["stdin"] else _command_line(args, options["stdin"])

    async def work() -> int:
        interpreter = Interpreter(Router(topology, options["timeout"], notify), form)
        async with aclosing(interpreter.session) as session:
            await session.start(node=options["node"], db=db, resp3=options["resp3"])
            if not argv and (topology.refusal or not topology.fails_over):
                await session.router.pool.keep_to(session.router.node_for(None))
            if options["scan"]:
                await interpreter.scan(options["pattern"], options["count"] or SCAN_COUNT)
                return interpreter.status
            return await _run(interpreter, argv, yes=options["yes"])

    ctx.exit(run(work))


async def _run(interpreter: Interpreter, argv: Argv, *, yes: bool) -> int:
    """Returns the exit status. prompt_toolkit is slow to import, so it is loaded only for a prompt."""
    on_terminal = sys.stdin is not None and sys.stdin.isatty()
    if argv:
        request = interpreter.session.request(argv)
        if request.spec.name in FLUSHES and on_terminal and not yes:
            from ctl.shell.commands.interactive import confirm_flush

            if not await confirm_flush(interpreter.session.router, request):
                raise CtlError("nothing was done")
        await interpreter.run(request)
    elif on_terminal:
        from ctl.shell.commands.interactive import Prompt

        await Prompt(interpreter, yes=yes).run()
        return EXIT_OK
    else:
        await Script(interpreter).run()
    return interpreter.status


def _form(raw: bool | None, as_json: bool) -> Callable[[Value], bytes]:
    if as_json:
        if raw is not None:
            raise UsageError("--json cannot be combined with --raw or --no-raw")
        return replies.as_json
    if sys.stdout.isatty():
        return replies.raw_on_terminal if raw else replies.readable
    return replies.readable if raw is False else replies.raw


def _topology(options: dict[str, Any]) -> Topology:
    if options["sentinel"]:
        return SentinelTopology(sentinel_target(as_sentinel_options(options)).watch)
    if not seeds_of(options["addr"]) and (local := load(options["directory"])) and local.watched:
        return SentinelTopology(sentinel_target(options).watch)
    reject_sentinel_options(options)
    where = target(options["addr"], options["directory"], options["user"], options["password"])
    return Topology(where.seeds, where.credentials)


def _command_line(args: tuple[str, ...], last_from_stdin: bool) -> Argv:
    if sys.stdin is None and (last_from_stdin or not args):
        raise UsageError("standard input is closed")
    if last_from_stdin and not args:
        raise UsageError("--stdin needs a command", "For example: `ctl shell --stdin SET photo < photo.jpg`.")
    if args and _ADDRESS(args[0]):
        raise UsageError("an address is not a command", "Put --addr before it.")
    if args and args[0].lower() in ("multi", "node", "select", "watch"):
        raise UsageError(
            f"{args[0].upper()} would have no effect on later runs",
            "Use --db or --node, or give all commands on standard input.",
        )
    return [*map(os.fsencode, args), *([sys.stdin.buffer.read()] if last_from_stdin else [])]
