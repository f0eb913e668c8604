"""The options of `create`, and the directives that they give new nodes. `ctl sentinel create` shares them."""

import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import click

from ctl.core.commands.common import Decorated, Verb
from ctl.errors import UsageError
from ctl.local.execute.node_conf import OWN_DIRECTIVES, Directive, unquoted
from ctl.roles.plan.modes import cache_note, mode_directives, weakening_directive
from node.base.modes import CACHE_VARIABLE

DIRECTIVES = "ctl.directives"
WILDCARDS = ("0.0.0.0", "::", "*")


class CreateVerb(Verb):
    """Removes `-- --directive value …` from the arguments, which click would otherwise parse as addresses."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if "--" in args:
            at = args.index("--")
            ctx.meta[DIRECTIVES] = args[at + 1 :]
            args = args[:at]
        try:
            return super().parse_args(ctx, args)
        except click.NoSuchOption as error:
            from node.config.table import BY_NAME  # only this mistake pays for the import

            name = error.option_name.removeprefix("--")
            if os.fsencode(name) not in BY_NAME or name in OWN_DIRECTIVES:
                raise
            example = f"{ctx.command_path} -- --{name} VALUE"
            raise click.UsageError(
                f"--{name} is a directive, so it goes after --: `{example}`", ctx
            ) from None


@dataclass(frozen=True, slots=True)
class CreateOptions:
    """Settings shared by both ways of creating a cluster. With `witness`, the last node is one."""

    timeout_s: float | None
    if_missing: bool
    yes: bool
    as_json: bool
    witness: bool
    makes_cache: bool = False  # of nodes that are running
    expects_cache: bool = False


def cache_option(function: Decorated) -> Decorated:
    text = f"Acknowledge writes at once, although a failure may lose them.  [env var: {CACHE_VARIABLE}]"
    return click.option("--cache", is_flag=True, envvar=CACHE_VARIABLE, help=text)(function)


def check_host(host: str, directives: Sequence[Directive]) -> None:
    """Raises UsageError if clients could not use local nodes on `host`."""
    if host in WILDCARDS:
        raise UsageError(
            f"--host {host} is not an address that others can use",
            "Give the address that clients connect to.",
        )
    local_host = host.startswith("127.") or host in ("::1", "localhost")
    if not local_host and not {"requirepass", "protected-mode"} & {name for name, _ in directives}:
        raise UsageError(
            f"nodes on {host} without a password would be in protected mode and refuse all clients",
            "Add --password SECRET, or --node-option protected-mode=no to run without one.",
        )


def with_mode(given: Sequence[Directive], server: str | None, *, cache: bool) -> tuple[list[Directive], str]:
    """Returns `given` plus the directives of the mode, and a note if a cache is only implied."""
    if server not in (None, "shoal"):
        return list(given), "" if cache else cache_note(f"{server} has no durable mode")
    values = {name: unquoted(value).lower() for name, value in given}
    weakening = weakening_directive(values)
    defaults = mode_directives(values, is_cache=cache or bool(weakening))
    return with_defaults(defaults, given), cache_note(
        f"{weakening} is given"
    ) if weakening and not cache else ""


def require_shoal(option: str, server: str | None) -> None:
    if server not in (None, "shoal"):
        raise UsageError(f"{option} needs Shoal nodes, and {server} is a different server")


def with_defaults(defaults: Mapping[str, str], given: Sequence[Directive]) -> list[Directive]:
    names = {name for name, _ in given}
    return [*(each for each in defaults.items() if each[0] not in names), *given]
