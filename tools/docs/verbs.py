"""The reference of ctl, from its click commands and findings.toml."""

import inspect
import re
import textwrap
from collections import Counter
from collections.abc import Iterator
from itertools import groupby

import click

from ctl.cli import LazyGroup, cli
from ctl.core.commands.common import SharedOption
from ctl.core.commands.durations import Duration
from ctl.errors import EXIT_STATUSES
from tools.docs.markup import code_block, code_list, descriptions, escape, heading_link, table

_INTRODUCTION = """\
Every verb, option and [finding](#findings) of `ctl`. `--help-all` prints the same for one verb.
The [guide](../ctl.md) explains how `ctl` selects a cluster, plans a change and recovers from an
interruption.

A `DURATION` is written as `500ms`, `90s`, `5m`, `6h`, `7d` or `1h30m`. A bare number means seconds, or
milliseconds where the option shows `MS`. Except for `--timeout`, those of `backup` and `archive` need a
unit."""
_HEAD = ("option", "meaning")


def blocks() -> Iterator[str]:
    verbs = list(verb_contexts(click.Context(cli, info_name="ctl", **cli.context_settings)))
    common = _common_options(verbs)
    yield "# ctl reference"
    yield _INTRODUCTION
    for title, section in groupby(verbs, _section):
        yield table(
            (title, "what it does"), ((heading_link(ctx.command_path), _summary(ctx)) for ctx in section)
        )
    yield "## Exit status"
    yield table(("status", "meaning"), re.findall(r"(?m)^ +(\d+) +(.+)", EXIT_STATUSES))
    yield "## Common options"
    yield "Each verb lists those that it takes. A verb with `--json` accepts `--yes` even if it never asks."
    yield table(_HEAD, common)
    for ctx in verbs:
        yield from _entry(ctx, common)
    yield "## Findings"
    yield "The codes are stable, so scripts may rely on them in `--json`."
    for title, findings in descriptions("findings").items():
        yield f"### {title}"
        if note := findings.pop("", ""):
            yield note
        rows = ((code_list(codes.split()), *text.split(": ", 1)) for codes, text in findings.items())
        yield table(("code", "severity", "meaning"), rows)


def verb_contexts(ctx: click.Context) -> Iterator[click.Context]:
    """Yields a context for each verb below a group."""
    assert isinstance(ctx.command, click.Group)
    for name in ctx.command.commands or ctx.command.list_commands(ctx):
        command = ctx.command.get_command(ctx, name)
        assert command is not None
        child = command.make_context(name, [], ctx, resilient_parsing=True)  # this loads a lazy verb
        yield from verb_contexts(child) if isinstance(command, click.Group) else [child]


def _section(ctx: click.Context) -> str:
    """The verb's heading in its group's help."""
    group = ctx.parent.command if ctx.parent else None
    if not isinstance(group, LazyGroup) or len(group.sections) == 1:
        return "other verbs"
    heading = next(heading for heading, verbs in group.sections.items() if ctx.info_name in verbs)
    return f"{group.name}: {heading.lower()}"


def _summary(ctx: click.Context) -> str:
    return next(_paragraphs(ctx.command.help or "")).split(". ")[0].rstrip(".")


def _options(ctx: click.Context) -> list[click.Option]:
    """Leaves out hidden options, --help-all, and the --yes that is ignored by verbs that never ask."""
    options = [each for each in ctx.command.params if isinstance(each, click.Option) and not each.hidden]
    return [each for each in options if each.expose_value or each.name not in ("yes", "help_all")]


def _common_options(verbs: list[click.Context]) -> list[tuple[str, str]]:
    """Returns the most frequent form of each shared option. A verb lists any other form as its own."""
    counts = Counter(
        _row(each, ctx) for ctx in verbs for each in _options(ctx) if isinstance(each, SharedOption)
    )
    return sorted(dict(row for row, count in reversed(counts.most_common()) if count > 1).items())


def _entry(ctx: click.Context, common: list[tuple[str, str]]) -> Iterator[str]:
    yield f"## {ctx.command_path}"
    yield code_block(" ".join([ctx.command_path, *ctx.command.collect_usage_pieces(ctx)]))
    yield from _paragraphs(ctx.command.help or "")
    if example := getattr(ctx.command, "example", ""):
        yield "Example:"
        yield code_block(inspect.cleandoc(example))
    rows = {option.opts[0]: _row(option, ctx) for option in _options(ctx)}
    if own := [row for row in rows.values() if row not in common]:
        yield table(_HEAD, own)
    if shared := [name for name, row in rows.items() if row in common]:
        yield f"{heading_link('Common options')}: {code_list(shared)}"


def _paragraphs(help_text: str) -> Iterator[str]:
    for paragraph in inspect.cleandoc(help_text).split("\n\n"):
        if paragraph.startswith("\b\n"):  # click's mark for preformatted text
            yield code_block(textwrap.dedent(paragraph[2:]))
        else:
            yield escape(paragraph)


def _row(option: click.Option, ctx: click.Context) -> tuple[str, str]:
    names = code_list([*option.opts, *option.secondary_opts])
    if not option.is_flag:
        choices = getattr(option.type, "choices", None)
        values = choices or option.make_metavar(ctx).removesuffix(" RANGE").split("|")
        names += " " + r" \| ".join(f"`{value}`" for value in values)
    extra = option.get_help_extra(ctx)
    if isinstance(option.type, Duration):
        extra["range"] = option.type.describe_range()
    facts = {"Default": extra.get("default"), "Range": extra.get("range"), "Variable": option.envvar}
    sentences = [escape(option.help or ""), *(f"{name}: `{fact}`." for name, fact in facts.items() if fact)]
    return names, " ".join([*sentences, "Required."] if option.required else sentences).strip()
