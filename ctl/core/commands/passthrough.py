"""Verbs that pass their arguments on to the nodes: `call`, `set-config` and `shell`.

Such arguments may begin with a dash (`-1`, `-inf`, `-@all`), and ctl's options may stand anywhere among them.
click can do only one of the two: it either stops at the first argument, so that a later --addr is sent to the
default cluster, or it takes the `y` out of `-sync` as --yes. So the two kinds are separated here first.
"""

import re
from difflib import get_close_matches

import click

from ctl.core.commands.common import Verb
from ctl.core.commands.option_names import meant_options

_is_foreign_option = re.compile(
    r"--(dry|out|db|database|directory|nodes?|cluster|context|socket|sentinel)|-n|-[np]\d+"
).fullmatch
"""What other verbs and tools take to choose where a command runs, or whether it does."""
_DASHES = ("-", "\N{EN DASH}", "\N{EM DASH}")  # an editor makes the latter out of two hyphens


class PassthroughVerb(Verb):
    """A verb that passes its arguments to the nodes.

    An argument is an option only if it is exactly one of the verb's, and stands before `--`. A misspelling
    of one is refused, and so is an option such as --dry-run that the verb lacks. Otherwise the command might
    run on the wrong cluster, or when it was not meant to run at all.
    """

    leading_only: tuple[str, ...] = ("-h",)  # for redis-cli, -h is the host
    """These are options only before the first argument."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        known = {
            name: parameter
            for parameter in self.get_params(ctx)
            if isinstance(parameter, click.Option)
            for name in (*parameter.opts, *parameter.secondary_opts)
        }
        options: list[str] = []
        passed: list[str] = []
        rest = iter(args)
        for argument in rest:
            name, equals, _ = argument.partition("=")
            if argument == "--":
                passed += rest
            elif name in known and not (passed and name in self.leading_only):
                options.append(argument)
                if not known[name].is_flag and not equals:
                    value = next(rest, None)
                    if value is None:
                        return super().parse_args(ctx, options)  # click reports the missing value
                    options.append(value)
            elif argument.startswith("-") and not passed:
                if re.match(r"-[a-z]+h", argument) and argument != args[-1] and not ctx.resilient_parsing:
                    # click would take -xh HOST for --help, and exit with 0.
                    raise click.UsageError(f"no such option: {name}; write each short option separately", ctx)
                options.append(argument)  # click reports the unknown option
            elif not ctx.resilient_parsing and (remedy := self.remedy_for(name, passed)):
                raise click.UsageError(
                    f"{name} looks like an option: {remedy}, or put -- before it to pass it on", ctx
                )
            else:
                passed.append(argument)
        return super().parse_args(ctx, [*options, "--", *passed])

    def remedy_for(self, name: str, passed: list[str]) -> str:  # noqa: ARG002
        """What to do about an argument that follows `passed`. Empty unless it resembles an option."""
        if meant := [each for each in meant_options(name, self) if each not in self.leading_only]:
            return f"write {meant[0]}"
        if name.startswith(_DASHES) and get_close_matches(name.lower(), ["--dry-run"], cutoff=0.8):
            has_it = any("--dry-run" in parameter.opts for parameter in self.params)
            return "write --dry-run" if has_it else f"{self.name} has no dry run, so leave it out"
        return "see --help for those of this verb" if _is_foreign_option(name) else ""
