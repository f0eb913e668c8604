"""What verbs share: their options, selecting the cluster, and exit handling.

A verb returns only on success and raises CtlError otherwise. `Verb` turns the error, or Ctrl-C, into one
line, a hint and an exit status. A verb is a plain function that passes its asynchronous part to `run`.
"""

import json
import os
import select
import shlex
import signal
import sys
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from textwrap import wrap
from typing import Any, NoReturn, TypeVar

import click
import trio
from click.core import ParameterSource

from ctl.core.commands.addresses import Addresses as Addresses
from ctl.core.commands.addresses import addresses, login_in_urls
from ctl.core.execute.connect.fleet import Credentials, Fleet, allow_connections, as_ctl_errors
from ctl.core.execute.connect.tls import TlsOptions, require_pair
from ctl.core.execute.read.gather import gather
from ctl.core.plan.clusters import clusters_in
from ctl.core.render.console import say
from ctl.core.render.program_name import ADDRESSES, DEPLOYED, as_typed, for_this_cluster
from ctl.errors import EXIT_INTERRUPTED, EXIT_STATUSES, CtlError, UsageError
from ctl.health.plan.findings.finding import Finding
from ctl.health.plan.findings.stopped import suggest_start
from ctl.local.execute.cluster import LocalCluster, load, require_original
from ctl.machines.execute import record
from ctl.machines.execute.record import DeployedCluster
from ctl.machines.plan import suggest_renewal, suggest_replacement
from ctl.snapshot import FEW_NODES, Address, ClusterSnapshot, pinned
from ctl.text import one_line, without_urls

DEFAULT_DIRECTORY = "data/shoal"
TLS = "ctl.tls"
HELP_ALL = "--help-all"
STOPPING_NOTICE_S = 0.7
STOPPING = "ctl: stopping after the current step"
ANSWER_WITHIN_S = 2.0
"""How long to wait for a confirmation on a pipe. An open but silent pipe counts as no answer."""
ENDS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
"""For `run`: the signals that trigger an orderly exit in verbs that have to clean up."""
GLANCE_S = 1.0
"""How long `status` and `nodes` wait for unresponsive nodes before showing what the others report."""

Decorated = TypeVar("Decorated", bound=Callable[..., object])


class SharedOption(click.Option):
    """An option that many verbs have. --help only names it, unless it is among the verb's `usual` ones."""


class Verb(click.Command):
    """A command that exits with ctl's standard statuses. Its help lists them after an `example`.

    `usual` names the options that --help explains; by default, all but the shared ones. --help-all explains
    the others too. Every verb accepts --yes, so that a script can always pass it; most verbs never ask.
    """

    def __init__(self, *args: Any, example: str, usual: str = "", **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.epilog = f"\b\nExample:\n  {example}\n\n{EXIT_STATUSES}"
        self.example = example
        options = {each.opts[0]: each for each in self.params if isinstance(each, click.Option)}
        own = [name for name, each in options.items() if not isinstance(each, SharedOption)]
        self.usual = [options[name] for name in usual.split() or own]
        flag = partial(SharedOption, is_flag=True, expose_value=False)
        if "--json" in options and "--yes" not in options:
            self.params.append(flag(["--yes", "-y"], help="Accepted, but this command never asks."))
        if options:
            self.params.append(
                flag([HELP_ALL], is_eager=True, callback=_help_all, help="Explain all options.")
            )

    def get_help(self, ctx: click.Context) -> str:
        return as_typed(super().get_help(ctx))

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Explains the usual options, and names the others."""
        others = [each for each in self.params if isinstance(each, click.Option) and each not in self.usual]
        own = [each for each in others if not isinstance(each, SharedOption)]
        shared = [each for each in others if each not in own]
        for title, options in (("Options", self.usual), ("More options", own), ("Common options", shared)):
            if not (records := [record for each in options if (record := each.get_help_record(ctx))]):
                continue
            with formatter.section(title):
                if options is self.usual or HELP_ALL in ctx.meta:
                    formatter.write_dl(records)
                    continue
                names = [each.opts[0] for each in options if not each.hidden and each.opts != [HELP_ALL]]
                lines = wrap(" ".join(names), formatter.width - 2, break_on_hyphens=False)
                formatter.write("".join(f"  {line}\n" for line in lines))
        if others and HELP_ALL not in ctx.meta:
            formatter.write(f"\n{HELP_ALL} explains all options.\n")

    def invoke(self, ctx: click.Context) -> Any:
        try:
            return super().invoke(ctx)
        except CtlError as error:
            _end(ctx, error.text, for_this_cluster(error.hint), error.status)
        except KeyboardInterrupt, click.Abort:
            _end(ctx, "interrupted", "", EXIT_INTERRUPTED)


def _help_all(ctx: click.Context, _parameter: click.Parameter, value: bool) -> None:
    if value and not ctx.resilient_parsing:
        ctx.meta[HELP_ALL] = True
        click.echo(ctx.get_help())
        ctx.exit()


def _end(ctx: click.Context, text: str, hint: str, status: int) -> NoReturn:
    text, hint = without_urls(text), without_urls(hint)
    if ctx.params.get("as_json"):
        say(json.dumps({"error": text, "hint": hint or None, "status": status}))
    else:
        say(f"ctl: {one_line(text)}", err=True)
        if hint:
            say(f"     {one_line(hint)}", err=True)
    ctx.exit(status)


@dataclass(frozen=True, slots=True)
class ClusterTarget:
    """The cluster that a verb acts on. `local` is set if ctl started it on this machine."""

    seeds: tuple[Address, ...]
    credentials: Credentials
    local: LocalCluster | None
    deployed: DeployedCluster | None = None

    def without_outsiders(self, found: ClusterSnapshot) -> ClusterTarget:
        """Drops the seeds that have not joined, such as new nodes at the addresses of lost ones."""
        clusters = [each for each in clusters_in(found) if any(view.has_joined for view in each.views)]
        if len(clusters) != 1 or len(clusters[0].views) == len(found.views):
            return self
        return replace(self, seeds=tuple(view.address for view in clusters[0].views))

    def fleet(self) -> Fleet:
        return Fleet(self.credentials)

    @property
    def own(self) -> list[Address]:
        """The nodes that ctl has started."""
        recorded = self.local or self.deployed
        return list(recorded.addresses) if recorded else []

    def remedied(self, findings: Sequence[Finding], snapshot: ClusterSnapshot) -> list[Finding]:
        """The findings, with the commands that suit nodes which ctl has started."""
        if self.deployed is not None:
            findings = findings if self.deployed.has_own_certificate else suggest_renewal(findings)
            return suggest_replacement(findings, snapshot, self.deployed.machines)
        return suggest_start(findings, snapshot, self.startable)

    @property
    def startable(self) -> list[Address]:
        """The nodes that `ctl cluster start` can start."""
        local = self.local
        return [local.address(node) for node in local.nodes if local.has_files(node)] if local else []


def json_option[Decorated: Callable[..., object]](function: Decorated) -> Decorated:
    option = click.option(
        "--json", "as_json", cls=SharedOption, is_flag=True, help="Print machine-readable JSON."
    )
    return option(function)


def yes_option[Decorated: Callable[..., object]](function: Decorated) -> Decorated:
    return click.option("--yes", "-y", cls=SharedOption, is_flag=True, help="Do not ask.")(function)


def all_option(things: str) -> Callable[[Decorated], Decorated]:
    text = f"List all {things}, even if the cluster has more than {FEW_NODES} nodes."
    return click.option("--all", "show_all", is_flag=True, help=text)


def maxmemory_option[Decorated: Callable[..., object]](function: Decorated) -> Decorated:
    text = "Go on even if a node lacks memory for the data. A cache (allkeys-*) needs no such flag."
    return click.option("--ignore-maxmemory", cls=SharedOption, is_flag=True, help=text)(function)


def directory_option[Decorated: Callable[..., object]](function: Decorated) -> Decorated:
    return directory_of(DEFAULT_DIRECTORY, "SHOAL_DIR", "Directory of the local cluster.")(function)


def cluster_option[Decorated: Callable[..., object]](function: Decorated) -> Decorated:
    """Adds --cluster, which `deployed_cluster` reads. It has no variable, so no script picks one up."""

    def keep(ctx: click.Context, _parameter: click.Parameter, value: str | None) -> None:
        ctx.meta[DEPLOYED] = value

    text = "Name of a cluster from `ctl cluster deploy`."
    return click.option(
        "--cluster",
        "deployed",
        cls=SharedOption,
        metavar="NAME",
        expose_value=False,
        callback=keep,
        help=text,
    )(function)


def deployed_cluster() -> DeployedCluster | None:
    """The cluster that --cluster names. Raises UsageError."""
    ctx = click.get_current_context()
    if (name := ctx.meta.get(DEPLOYED)) is None:
        return None
    if is_typed("addr") or is_typed("directory") or ctx.meta.get(ADDRESSES):
        raise UsageError("--cluster selects the cluster by itself", "Leave out addresses and --dir.")
    return record.load(name)


def directory_of(default: str, variable: str, help_text: str) -> Callable[[Decorated], Decorated]:
    """A --dir option with its own default, environment variable and help text."""
    return click.option(
        "--dir",
        "directory",
        cls=SharedOption,
        type=click.Path(path_type=Path, file_okay=False),
        default=default,
        envvar=variable,
        show_default=True,
        show_envvar=True,
        help=help_text,
    )


def credentials_options[Decorated: Callable[..., object]](
    function: Decorated, *, key_option: str = "--key"
) -> Decorated:
    """Adds the options that `credentials` reads: --user, --password, and redis-cli's TLS options."""
    user = click.option(
        "--user", cls=SharedOption, envvar="SHOAL_USER", show_envvar=True, help="User to authenticate as."
    )
    password = click.option(
        "--password",
        cls=SharedOption,
        envvar="SHOAL_PASSWORD",
        show_envvar=True,
        help="Password to log in with.",
    )
    return user(password(_tls_options(function, key_option)))


def _tls_options[Decorated: Callable[..., object]](function: Decorated, key_option: str) -> Decorated:
    """Adds the TLS options. The verb does not receive them: `credentials` reads them from the context."""

    def option(
        name: str, field: str, help_text: str, *, flag: bool = False, file: bool = False, variable: str = ""
    ) -> Callable[[Decorated], Decorated]:
        return click.option(
            name,
            f"tls_{field}",
            cls=SharedOption,
            is_flag=flag,
            type=click.Path(exists=True, path_type=Path) if file else None,
            envvar=variable or f"SHOAL_{name.strip('-').upper()}",
            show_envvar=True,
            expose_value=False,
            callback=_keep_tls_option,
            help=help_text,
        )

    function = option("--insecure", "insecure", "With --tls: do not verify certificates.", flag=True)(
        function
    )
    function = option("--sni", "name", "With --tls: name to verify in certificates.")(function)
    text = "With --tls: the key of --cert."
    function = option(key_option, "key", text, file=True, variable="SHOAL_KEY")(function)
    function = option("--cert", "certificate", "With --tls: client certificate.", file=True)(function)
    function = option("--cacertdir", "ca_directory", "With --tls: directory of CA certificates.", file=True)(
        function
    )
    function = option("--cacert", "ca_file", "With --tls: file of CA certificates to trust.", file=True)(
        function
    )
    return option("--tls", "on", "Use TLS.", flag=True)(function)


def _keep_tls_option(ctx: click.Context, parameter: click.Parameter, value: object) -> None:
    assert parameter.name is not None
    kept = _absolute(value) if isinstance(value, Path) else value
    ctx.meta.setdefault(TLS, {})[parameter.name.removeprefix("tls_")] = kept


def _absolute(path: Path) -> str:
    """Makes a path absolute. Keeps links after the last "..": Kubernetes and certbot repoint them."""
    start = next((each for each in (path, *path.parents) if each.name == ".."), None)
    return str(start.resolve() / path.relative_to(start) if start else path.absolute())


def credentials(user: str | None, password: str | None, seeds: Addresses = ()) -> Credentials:
    """Builds credentials from the verb's options, and the URLs of `seeds` and of the verb's nodes.
    Raises UsageError for options that do not go together.
    """
    login = login_in_urls(seeds)
    return Credentials(
        option_or_url("user", user, login.user),
        option_or_url("password", password, login.password),
        tls_options(login.tls or click.get_current_context().meta[TLS]["on"]),
    )


def option_or_url(parameter: str, value: str | None, in_url: str | None) -> str | None:
    """The value from the command line, or else from the URL, or else from the environment."""
    return value if is_typed(parameter) else in_url or value


def tls_options(on: bool) -> TlsOptions | None:
    """The verb's TLS options if `on`. Raises UsageError for options that do not go together."""
    if not on:
        return None
    given = {name: value for name, value in click.get_current_context().meta[TLS].items() if name != "on"}
    options = TlsOptions(**given)
    require_pair(options)
    return options


def target_options[Decorated: Callable[..., object]](
    function: Decorated, *, key_option: str = "--key"
) -> Decorated:
    """Adds the options that `target` reads: --cluster, --addr, --dir, --user, --password and the TLS options.

    `key_option` renames the option for --cert's key, for verbs that use --key for something else.
    """
    addr = click.option(
        "--addr",
        cls=SharedOption,
        type=addresses,
        metavar="HOST:PORT[,…]",
        envvar="SHOAL_ADDR",
        show_envvar=True,
        help="Addresses or URLs of a cluster's nodes, instead of --dir; one that answers is enough.",
    )
    return cluster_option(addr(directory_option(credentials_options(function, key_option=key_option))))


def addresses_argument[Decorated: Callable[..., object]](function: Decorated) -> Decorated:
    """Accepts `HOST:PORT…` after the verb, equivalent to --addr, for verbs without other arguments. `target`
    reads it from the context.
    """

    def keep(ctx: click.Context, _parameter: click.Parameter, value: tuple[Addresses, ...]) -> None:
        ctx.meta[ADDRESSES] = tuple(address for group in value for address in group)

    argument = click.argument(
        "addresses", nargs=-1, type=addresses, metavar="[HOST:PORT]...", expose_value=False, callback=keep
    )
    return argument(function)


def target(addr: Addresses | None, directory: Path, user: str | None, password: str | None) -> ClusterTarget:
    """The cluster at `addr`, or else the one recorded in `directory`. Raises UsageError without either."""
    seeds = seeds_of(addr)
    given = credentials(user, password, seeds)
    if deployed := deployed_cluster():
        login = replace(given, tls=deployed.credentials.tls) if user or is_typed("password") else None
        return ClusterTarget(pinned(seeds), login or deployed.credentials, None, deployed)
    if seeds:
        _warn_of_ignored_directory(directory)
        return ClusterTarget(pinned(seeds), given, None)
    cluster = finished_cluster(directory)
    known = cluster.credentials
    if given.password:
        known = replace(known, user=given.user, password=given.password)
    # A rediss:// URL of a node names no certificates, so the recorded ones stay.
    tls = given.tls if click.get_current_context().meta[TLS]["on"] else known.tls or given.tls
    return ClusterTarget(pinned(cluster.seeds(cluster.nodes)), replace(known, tls=tls), cluster)


def _warn_of_ignored_directory(directory: Path) -> None:
    """Warns if the directory and the address were given in the same way, so that neither is more explicit."""
    ctx = click.get_current_context()
    is_tie = ctx.get_parameter_source("addr") == ctx.get_parameter_source("directory")
    if is_tie and not ctx.meta.get(ADDRESSES) and directory.is_dir():
        ignored, used = ("--dir", "--addr") if is_typed("addr") else ("SHOAL_DIR", "SHOAL_ADDR")
        say(f"{ignored} is ignored, because {used} selects the cluster.", err=True)


def needs_directory() -> bool:
    """Whether later commands reach this one's local cluster only with --dir."""
    return is_typed("directory") or bool(os.environ.get("SHOAL_ADDR"))


def seeds_of(addr: Addresses | None) -> Addresses:
    """The addresses that select the cluster; none for a local one. Addresses after the verb override --addr,
    and a --dir on the command line overrides an address from the environment.
    """
    if deployed := deployed_cluster():
        return tuple(deployed.addresses)
    ctx = click.get_current_context()
    from_outside = ctx.get_parameter_source("addr") == ParameterSource.ENVIRONMENT
    if from_outside and is_typed("directory"):
        addr = None
    return ctx.meta.get(ADDRESSES) or addr or ()


def is_typed(parameter: str) -> bool:
    """Whether the parameter's value comes from the command line."""
    return click.get_current_context().get_parameter_source(parameter) == ParameterSource.COMMANDLINE


def local_cluster(directory: Path) -> LocalCluster:
    """Loads the local cluster.

    Raises UsageError if `directory` holds no cluster, CtlError if it holds a copy of one.
    """
    cluster = any_local_cluster(directory)
    require_original(cluster)
    return cluster


def any_local_cluster(directory: Path) -> LocalCluster:
    """Like `local_cluster`, but accepts a copy; for verbs that spare the original. Raises UsageError."""
    cluster = load(directory)
    if cluster is None and (names := record.names()):
        raise UsageError(
            f"no cluster in {directory}", f"For a deployed one, add --cluster {' or '.join(names)}."
        )
    if cluster is None:
        raise UsageError(
            f"no cluster in {directory}",
            "`ctl cluster create` makes one; use --addr host:port or --dir to select another.",
        )
    if cluster.watched:
        raise UsageError(
            f"{directory} holds {cluster.kind}, not a cluster",
            f"Its commands start with `{cluster.program}`; drills take --sentinel.",
        )
    if os.environ.get("SHOAL_ADDR"):
        say(f"SHOAL_ADDR is ignored. Later commands need --dir {shlex.quote(str(directory))}", err=True)
    return cluster


def finished_cluster(directory: Path) -> LocalCluster:
    """Like `local_cluster`, but also raises CtlError if the cluster's creation failed: only `create` and
    `destroy` can handle what is left then.
    """
    cluster = local_cluster(directory)
    require_created(cluster)
    return cluster


def require_created(cluster: LocalCluster) -> None:
    """Raises CtlError if the cluster's creation failed."""
    if cluster.phase == "failed":
        raise CtlError(
            f"the cluster in {cluster.directory} was never finished: its creation failed",
            f"`{cluster.program} create` starts again, `{cluster.program} destroy` removes it; its logs are "
            f"{cluster.directory}/*/node.log.",
        )


async def look(where: ClusterTarget, *, patience_s: float | None = None) -> ClusterSnapshot:
    """Takes a snapshot of the cluster; `patience_s` is passed to `gather`. Raises UnreachableError."""
    async with where.fleet() as fleet:
        return await gather(fleet, where.seeds, patience_s=patience_s, with_outsiders=True)


def run[Result](
    function: Callable[[], Awaitable[Result]],
    *,
    ends: Sequence[signal.Signals] = (signal.SIGINT,),
    has_sequel: bool = False,
) -> Result:
    """Runs the asynchronous part of a verb. Exceptions are unwrapped from their groups.

    Ctrl-C, or another signal in `ends`, cancels `function`. It therefore takes effect only at an await, never
    between two lines that belong together. This raises KeyboardInterrupt, unless `function` turns the
    cancellation into a CtlError. If `function` finishes anyway, its result stands. With `has_sequel`, the
    verb has more to do, and is stopped then too.
    """
    allow_connections()
    with as_ctl_errors():
        return trio.run(_interruptible, function, ends, has_sequel)


async def _interruptible[Result](
    function: Callable[[], Awaitable[Result]], ends: Sequence[signal.Signals], has_sequel: bool
) -> Result:
    results: list[Result] = []
    if signal.getsignal(signal.SIGHUP) == signal.SIG_IGN:  # nohup
        ends = [each for each in ends if each != signal.SIGHUP]
    with trio.open_signal_receiver(*ends) as interrupts:
        async with trio.open_nursery() as nursery:
            scope = trio.CancelScope()

            async def cancel_on_interrupt() -> None:
                async for _ in interrupts:
                    scope.cancel()
                    await trio.sleep(STOPPING_NOTICE_S)
                    with suppress(OSError):  # the terminal may be gone
                        # Not click.echo, which bypasses a progress display and would write into its line.
                        print(as_typed(STOPPING), file=sys.stderr)

            nursery.start_soon(cancel_on_interrupt)
            with scope:
                results.append(await function())
            nursery.cancel_scope.cancel()
    if not results or (has_sequel and scope.cancel_called):
        raise KeyboardInterrupt
    return results[0]


def confirm(question: str, *, yes: bool, as_json: bool) -> None:
    """Returns if the answer is yes. Raises CtlError for no, UsageError if there is nobody to ask."""
    if yes:
        return
    if sys.stdin.isatty() and os.environ.get("TERM") != "dumb" and not as_json:
        try:
            agreed = click.confirm(question, err=True)
        except click.Abort:
            say("", err=True)  # ends the line of the question
            raise
    else:
        answer = _piped_answer()
        if not answer:
            raise UsageError("this needs a confirmation, and there is no terminal to ask on", "Add --yes.")
        agreed = answer.strip().lower() in ("y", "yes")
    if not agreed:
        raise CtlError("nothing was done")


def _piped_answer() -> str:
    """Reads a line of piped standard input, as from `yes |`; empty if there is none."""
    if sys.stdin.isatty():
        return ""
    try:
        ready, _, _ = select.select([sys.stdin], [], [], ANSWER_WITHIN_S)
    except OSError, ValueError:  # stdin has no file descriptor, or is closed
        ready = [sys.stdin]
    try:
        return sys.stdin.readline() if ready else ""
    except OSError, ValueError:
        return ""
