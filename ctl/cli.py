"""The `ctl` program: a tree of verbs. Each verb has its own module, which is imported on first use.

`ctl --help` and shell completion therefore read only small tables. trio, rich and the verb are not loaded
until the verb's options are needed.
"""

import json
import sys
from collections.abc import Iterable, Mapping, Sequence
from contextlib import nullcontext
from difflib import get_close_matches
from importlib import import_module
from importlib.util import find_spec
from itertools import pairwise, takewhile
from typing import Any, NoReturn

import click
from click.shell_completion import CompletionItem, get_completion_class

from ctl.core.commands.option_names import meant_options
from ctl.core.render.console import say
from ctl.errors import EXIT_INTERRUPTED, EXIT_STATUSES
from ctl.imports import quick_imports
from ctl.text import one_line, without_urls

Sections = Mapping[str, Mapping[str, str]]
"""The headings of a group's help, each with its verbs and their summaries."""


def _ungrouped(sections: Sections) -> dict[str, str]:
    return {verb: summary for verbs in sections.values() for verb, summary in verbs.items()}


CLUSTER_SECTIONS = {
    "Create and run": {
        "create": "Start a local cluster, or join running nodes to one.",
        "deploy": "Install a secure cluster on three or more machines.",
        "start": "Start the stopped nodes of a local or deployed cluster.",
        "stop": "Stop the nodes of a local or deployed cluster.",
        "logs": "Show the logs of a local or deployed cluster.",
        "destroy": "Stop a local or deployed cluster, and remove its files.",
        "adopt-copy": "Turn copied nodes into a separate cluster.",
    },
    "Inspect": {
        "status": "Show nodes, their slots and their state.",
        "nodes": "List nodes with IDs, epochs and processes.",
        "check": "List every problem; exit 1 when there is one.",
        "doctor": "Compare a running cluster with the production checklist.",
        "watch": "Watch nodes, slots, load and events, live.",
        "dashboard": "Show the cluster on a page in the browser, live.",
        "explain": "Explain where a key or slot is, or the state of a node.",
        "hot-keys": "Track which keys cost most.",
        "memory": "Show where the memory goes.",
        "targets": "Print the nodes' metrics addresses for Prometheus.",
        "audit": "Show who changed what, oldest first.",
    },
    "Scale and repair": {
        "add-shard": "Add a shard with its replicas and its share of slots.",
        "remove-shard": "Remove a shard with its replicas, without losing data.",
        "replace-machine": "Replace a machine of a deployed cluster, dead or alive.",
        "add-node": "Add a node, or start a new one.",
        "remove-node": "Remove a node without losing data.",
        "reshard": "Move slots and their keys without downtime.",
        "rebalance": "Balance the primaries with as few slot moves as possible.",
        "failover": "Promote a replica and measure the interruption.",
        "voters": "Show or change the nodes that vote in a failover.",
        "fix": "Repair what check finds; exit 1 if something is left.",
        "autopilot": "Keep a cluster in its declared shape, unattended.",
    },
    "Configure and upgrade": {
        "set-config": "Set directives on all nodes, or on none.",
        "rotate-password": "Change a password without disrupting clients.",
        "rotate-certificates": "Change certificates without disrupting clients.",
        "upgrade": "Upgrade node by node without downtime.",
        "call": "Run a command on all or some nodes.",
    },
    "Back up and import": {
        "backup": "Back up all shards at once into one directory.",
        "archive": "Archive every change, to restore any moment.",
        "history": "List restorable times, flushes, or the changes to a key.",
        "restore": "Restore a backup into a cluster of any shape.",
        "import": "Import keys from a server, a cluster or a file.",
        "verify": "Compare the data with a source, or with the replicas.",
    },
    "Planned and interrupted changes": {
        "apply": "Run a plan that was written with --out.",
        "resume": "Finish an interrupted change.",
        "rollback": "Undo an interrupted change.",
    },
}
SENTINEL_SECTIONS = {
    "Create and run": {
        "create": "Start a primary, its replicas and sentinels on this machine.",
        "start": "Start stopped local servers and sentinels.",
        "stop": "Stop local servers and sentinels.",
        "logs": "Show the logs of local servers and sentinels.",
        "destroy": "Stop local servers and sentinels, and remove their files.",
    },
    "Inspect": {
        "status": "Show servers, sentinels and their state.",
        "check": "List every problem; exit 1 when there is one.",
        "doctor": "Compare the servers with the production checklist.",
    },
    "Change": {
        "add": "Add a replica or a sentinel, or start one.",
        "remove": "Remove a replica or a sentinel.",
        "failover": "Promote a replica and measure the interruption.",
        "rotate-password": "Change a password without disrupting clients.",
        "rotate-certificates": "Change certificates without disrupting clients.",
    },
    "Planned and interrupted changes": {
        "apply": "Run a plan that was written with --out.",
        "resume": "Finish an interrupted change.",
        "rollback": "Undo an interrupted change.",
    },
}
CLUSTER_VERBS = _ungrouped(CLUSTER_SECTIONS)
SENTINEL_VERBS = _ungrouped(SENTINEL_SECTIONS)
DRILL_VERBS = {
    "kill": "Kill a primary under load, start it again, and report.",
    "pause": "Pause a primary under load, resume it, and report.",
    "partition": "Partition the network between nodes, heal it, and report.",
    "restart-rolling": "Restart all nodes one by one under load, and report.",
    "replace-nodes": "Destroy all nodes one by one under load, and report.",
    "slow-disk": "Slow down disk syncs on some nodes under load, and report.",
    "report": "Audit a recorded drill, and report again.",
}
NODE_VERBS = {"start": "Run one node in the foreground."}
_FOLDERS = {
    "access": ("rotate-certificates", "rotate-password"),
    "backup": ("archive", "backup", "history", "restore"),
    "changes": ("apply", "resume", "rollback"),
    "health": ("check", "nodes", "status"),
    "importing": ("import",),
    "local": ("adopt-copy", "destroy", "logs", "start", "stop"),
    "machines": ("deploy",),
    "membership": ("add-node", "add-shard", "create", "remove-node", "remove-shard", "replace-machine"),
    "repair": ("fix",),
    "restarts": ("upgrade",),
    "roles": ("failover", "voters"),
    "settings": ("call", "set-config"),
    "slots": ("rebalance", "reshard"),
}
"""The verbs of `ctl cluster` by folder. Any other verb has a folder with its own name, or its group's."""
_LONG_RUNNING = ("archive", "autopilot", "backup", "dashboard", "import", "watch")
_COMPARISON = "ctl.verify.execute.successor"
_IMPORTED_LATE = (
    _COMPARISON,
    "ctl.changes.execute.change",
    "ctl.changes.plan.change_file",
    "ctl.core.render.terminal",
)
"""Short verbs may do without these. The others import them at once: an upgrade may replace the files."""
OTHER_NAMES = {
    # names in redis-cli --cluster
    "del-node": "remove-node",
    "info": "status",
    "set-timeout": "set-config",
    # names of Redis commands, and likely guesses
    "big-keys": "memory",
    "bigkeys": "memory",
    "clone": "adopt-copy",
    "config": "set-config",
    "delete": "destroy",
    "delete-node": "remove-node",
    "exec": "call",
    "forget": "remove-node",
    "hotkeys": "hot-keys",
    "list": "nodes",
    "log": "logs",
    "ls": "nodes",
    "meet": "add-node",
    "memkeys": "memory",
    "passwd": "rotate-password",
    "password": "rotate-password",
    "promote": "failover",
    "remove": "remove-node",
    "rotate": "rotate-password",
    "rotate-certs": "rotate-certificates",
    "rotate-tls": "rotate-certificates",
    "run": "call",
    "set-password": "rotate-password",
    "top": "watch",
    "undo": "rollback",
}
"""What other tools call our verbs."""
_NUMBERS = {
    "integer": "a whole number",
    "integer range": "a whole number",
    "float": "a number",
    "float range": "a number",
}
"""Wording for numeric option types, keyed by click's type name."""


class UnknownVerbError(click.UsageError):
    """An unknown command; `meant` lists full commands to suggest instead."""

    def __init__(self, name: str, ctx: click.Context, meant: Sequence[str]) -> None:
        super().__init__(f"No such command {name!r}.", ctx)
        self.meant = meant


def _meant(name: str, verbs: Mapping[str, Iterable[str]]) -> list[str]:
    """Commands to suggest for `name`, by alias or similar spelling. `verbs` is keyed by group path."""
    known = OTHER_NAMES.get(name, name)
    found = [f"{path} {verb}" for path, some in verbs.items() for verb in some if verb == known]
    if found:
        return found[:1]
    spelled = {f"{path} {verb}": verb for path, some in verbs.items() for verb in some}
    close = get_close_matches(name, spelled.values(), n=2, cutoff=0.7)
    return [full_name for full_name, verb in spelled.items() if verb in close][:2]


def _usage_message(error: click.UsageError) -> str:
    """click's message, reworded for numbers: `--nodes needs a whole number from 1 to 1000`. Suggestions for
    a mistyped option are left to the hint.
    """
    if isinstance(error, click.NoSuchOption):
        return f"No such option {error.option_name!r}"
    if (
        not isinstance(error, click.BadParameter)
        or isinstance(error, click.MissingParameter)
        or not error.param
    ):
        return error.format_message()
    kind = error.param.type
    name = max(error.param.opts, key=len)
    if kind.name not in _NUMBERS:
        return f"{name}: {error.message}" if isinstance(error.param, click.Option) else error.message
    low, high = getattr(kind, "min", None), getattr(kind, "max", None)
    span = (
        f" from {low} to {high}" if None not in (low, high) else "" if low is None else f" of at least {low}"
    )
    return f"{name} needs {_NUMBERS[kind.name]}{span}"


def _print_usage_error(error: click.UsageError, *, as_json: bool) -> None:
    """Prints the error as one line and a hint, or as one JSON document."""
    path = error.ctx.command_path if error.ctx is not None else "ctl"
    text, hint = without_urls(_usage_message(error).rstrip(".")), f"`{path} --help` shows its usage."
    if isinstance(error, UnknownVerbError) and error.meant:
        hint = f"Did you mean {' or '.join(f'`{each}`' for each in error.meant)}? {hint}"
    if (
        isinstance(error, click.NoSuchOption)
        and error.ctx
        and (meant := meant_options(error.option_name, error.ctx.command))
    ):
        hint = f"Did you mean {' or '.join(meant)}? {hint}"
    elif isinstance(error, click.NoSuchOption) and error.ctx and isinstance(error.ctx.command, click.Group):
        hint = f"Options follow the verb: `{path} VERB {error.option_name} …`. {hint}"
    if isinstance(error, click.MissingParameter) and error.ctx:
        hint = f"For example: `{getattr(error.ctx.command, 'example', path)}`. {hint}"
    if as_json:
        click.echo(json.dumps({"error": text, "hint": hint, "status": error.exit_code}))
    else:
        with error.ctx.scope(cleanup=False) if error.ctx else nullcontext():
            say(f"ctl: {one_line(text)}\n     {hint}", err=True)


def _module_of(group: str, verb: str) -> str:
    """The `commands` of the verb's folder, or the verb's file in it."""
    if group == "node":
        return f"ctl.local.commands.node_{verb}"
    folder = group
    if group == "cluster":
        folder = next((name for name, verbs in _FOLDERS.items() if verb in verbs), verb)
    name = f"ctl.{folder}.commands".replace("-", "_")
    spec = find_spec(name)
    return f"{name}.{(verb or group).replace('-', '_')}" if spec and spec.submodule_search_locations else name


def _load(path: str) -> click.Command:
    """Imports a verb, such as `cluster add-node`, and returns the `command` of its module."""
    group, _, verb = path.partition(" ")
    for module in _IMPORTED_LATE if verb in _LONG_RUNNING else ():
        import_module(module)
    name = _module_of(group, verb)
    if name not in sys.modules:
        with quick_imports():
            import_module(name)
    command = import_module(name).command
    assert isinstance(command, click.Command)
    return command


def load_all_verbs() -> None:
    """Imports every verb, for a process that forks to run them."""
    for name, command in cli.commands.items():
        if isinstance(command, LazyVerb):
            _load(name)
        elif isinstance(command, LazyGroup):
            for verb in command.verbs:
                _load(f"{name} {verb}")


class LazyGroup(click.Group):
    """A group that imports each verb on first use. Help needs only the table."""

    def __init__(self, name: str, help: str, sections: Sections) -> None:
        super().__init__(name, help=help, epilog=EXIT_STATUSES, no_args_is_help=True)
        self.sections = sections
        self.verbs = _ungrouped(sections)

    def list_commands(self, ctx: click.Context) -> list[str]:  # noqa: ARG002
        return list(self.verbs)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:  # noqa: ARG002
        return _load(f"{self.name} {cmd_name}") if cmd_name in self.verbs else None

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        if args and args[0] not in self.verbs and not args[0].startswith("-") and not ctx.resilient_parsing:
            verbs = {ctx.command_path: self.verbs, ctx.find_root().command_path: ["shell", "simulate"]}
            raise UnknownVerbError(args[0], ctx, _meant(args[0], verbs))
        return super().resolve_command(ctx, args)

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem]:
        """Completes from the table, because click would import every verb to get its help text."""
        if incomplete.startswith("-"):
            return click.Command.shell_complete(self, ctx, incomplete)
        return [
            CompletionItem(verb, help=help_text)
            for verb, help_text in self.verbs.items()
            if verb.startswith(incomplete)
        ]

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:  # noqa: ARG002
        width = max(map(len, self.verbs))
        for heading, verbs in self.sections.items():
            with formatter.section(heading):
                formatter.write_dl([(verb.ljust(width), summary) for verb, summary in verbs.items()])


class LazyVerb(click.Command):
    """A verb outside the groups. It stands for the `command` of its module until it is called."""

    def make_context(
        self, info_name: str | None, args: list[str], parent: click.Context | None = None, **extra: Any
    ) -> click.Context:
        return _load(str(self.name)).make_context(info_name, args, parent, **extra)


class RootGroup(click.Group):
    """The root group. Ctrl-C while a verb's modules load exits with the usual Ctrl-C status, and click's
    usage errors are reported like all other errors.
    """

    def main(self, args: Sequence[str] | None = None, *others: Any, **more: Any) -> NoReturn:
        argv = sys.argv[1:] if args is None else list(args)
        try:
            self._reject_host_option(argv)
            status = super().main(argv, *others, **{**more, "standalone_mode": False})
        except click.exceptions.NoArgsIsHelpError as error:
            error.show()
            sys.exit(error.exit_code)
        except click.UsageError as error:
            _print_usage_error(error, as_json="--json" in argv)
            sys.exit(error.exit_code)
        sys.exit(status)

    def _reject_host_option(self, argv: Sequence[str]) -> None:
        """redis-cli's `-h HOST` would print the help and exit with 0, as if the command had run."""
        if argv and argv[0] == "shell":  # it takes the option
            return
        verbs = {*self.commands, *CLUSTER_VERBS, *SENTINEL_VERBS, *DRILL_VERBS}
        for at, (option, value) in enumerate(pairwise(takewhile("--".__ne__, argv))):
            asks_about_verb = verbs.issuperset(argv[at + 1 :])
            if option == "-h" and not (value.startswith("-") or asks_about_verb):
                raise click.UsageError(
                    "-h takes no host: write --addr HOST:PORT, or put -- before it to pass it on"
                )

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        if (
            args
            and args[0] not in self.commands
            and not args[0].startswith("-")
            and not ctx.resilient_parsing
        ):
            path = ctx.command_path
            groups: dict[str, Iterable[str]] = {
                path: self.commands,
                f"{path} cluster": CLUSTER_VERBS,
                f"{path} drill": DRILL_VERBS,
                f"{path} sentinel": SENTINEL_VERBS,
            }
            raise UnknownVerbError(args[0], ctx, _meant(args[0], groups))
        return super().resolve_command(ctx, args)

    def invoke(self, ctx: click.Context) -> object:
        try:
            return super().invoke(ctx)
        except KeyboardInterrupt:
            say("ctl: interrupted", err=True)
            ctx.exit(EXIT_INTERRUPTED)


def _compare_replica(*args: object) -> object:
    """The `CompareReplica` of all verbs. They get it from the context, since the core imports no feature."""
    return import_module(_COMPARISON).compare_replica(*args)


@click.group(
    cls=RootGroup,
    epilog=EXIT_STATUSES,
    context_settings={
        "help_option_names": ["-h", "--help"],
        "max_content_width": 100,
        "obj": _compare_replica,
    },
)
@click.version_option(package_name="shoal", prog_name="ctl", message="%(prog)s %(version)s")
def cli() -> None:
    """Create, watch and repair clusters of Shoal, Redis or Valkey nodes."""


cli.add_command(LazyGroup("cluster", "Manage a whole cluster.", CLUSTER_SECTIONS))
cli.add_command(LazyGroup("sentinel", "Manage a primary that sentinels watch.", SENTINEL_SECTIONS))
cli.add_command(LazyVerb("shell", help="Run commands on a cluster or a server."))
cli.add_command(LazyGroup("drill", "Rehearse failures under load, and report.", {"Commands": DRILL_VERBS}))
cli.add_command(LazyVerb("simulate", help="Predict what a failure would do; exit 1 if slots stay down."))
cli.add_command(LazyGroup("node", "Run a single node.", {"Commands": NODE_VERBS}))


@cli.command("version")
@click.option("--json", "as_json", is_flag=True, help="Print machine-readable JSON.")
@click.pass_context
def version_command(ctx: click.Context, as_json: bool) -> None:
    """Print the version."""
    from importlib.metadata import version  # importing it takes longer than all of --help

    number, python = version("shoal"), sys.version.split()[0]
    if as_json:
        click.echo(json.dumps({"version": number, "python": python}))
    else:
        click.echo(f"{ctx.find_root().info_name} {number} (Python {python})")


@cli.command("completion")
@click.argument("shell", type=click.Choice(["bash", "zsh", "fish"]))
@click.pass_context
def completion_command(ctx: click.Context, shell: str) -> None:
    """Print a shell's completion script.

    \b
    bash  eval "$(ctl completion bash)"        in ~/.bashrc
    zsh   eval "$(ctl completion zsh)"         in ~/.zshrc
    fish  ctl completion fish | source         in ~/.config/fish/config.fish
    """
    name = ctx.find_root().info_name or "ctl"
    complete = get_completion_class(shell)
    assert complete is not None, shell
    try:
        click.echo(complete(cli, {}, name, f"_{name}_COMPLETE".replace("-", "_").upper()).source())
    except RuntimeError as error:
        raise click.UsageError(str(error), ctx) from error


def main() -> None:
    cli(prog_name="ctl")


if __name__ == "__main__":
    main()
