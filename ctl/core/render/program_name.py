"""Words the commands in messages as the user would type them: `ctl` or `shoal`, and for the same cluster."""

import re
import shlex

import click
from click.core import ParameterSource

ADDRESSES = "ctl.addresses"
"""The context's key for the addresses that follow a verb."""
DEPLOYED = "ctl.deployed"
"""Its key for the value of --cluster."""
REMEDY = "  → "
"""What precedes a finding's remedy."""
_PROGRAM = re.compile(
    r"^ctl(?=: )|(?<![\w/.-])ctl(?= (?:cluster|sentinel|shell|drill|simulate|node|completion)\b)"
)
"""The program's name before a message, or in a command that a hint suggests."""
_VERB = r"(?:ctl|shoal) (?:cluster|sentinel) (?!create|deploy|history)([a-z-]+)"
_COMMAND = re.compile(rf"`{_VERB}([^`\n]*)(?=`)")
_REMEDY = re.compile(rf"(?<=[ (]){_VERB}(?=([^,\n]*))")
"""A finding's remedy follows an arrow. No quotes end its commands, so options follow the verb."""
_SELECTS = re.compile(r" --(?:addr|cluster|dir|help)\b")
_LOCAL_VERBS = ("start", "stop", "destroy", "logs", "adopt-copy")

Edit = tuple[int, int, str]
"""A range of a text, and its replacement."""


def as_typed(text: str) -> str:
    """Adapts hints, which say `ctl` and select no cluster, to the user's command line."""
    return edited(text, edits(text))


def for_this_cluster(text: str) -> str:
    """Adds the user's --addr or --dir to the commands in `text`, but keeps the program's name."""
    return edited(text, _selections(text))


def edits(text: str) -> list[Edit]:
    """What `as_typed` changes, in order."""
    ctx = click.get_current_context(silent=True)
    names = _PROGRAM.finditer(text) if ctx and ctx.find_root().info_name == "shoal" else ()
    return sorted([*((*found.span(), "shoal") for found in names), *_selections(text)])


def _selections(text: str) -> list[Edit]:
    remedies = _REMEDY.finditer(text) if text.startswith(REMEDY) else ()
    return [
        (found.end(), found.end(), option)
        for found in sorted((*_COMMAND.finditer(text), *remedies), key=lambda found: found.end())
        if not _SELECTS.search(found[2]) and (option := option_for(found[1]))
    ]


def option_for(verb: str) -> str:
    """The option with which the user selected the cluster, after a space; empty if there is none."""
    ctx = click.get_current_context(silent=True)
    if ctx is None:
        return ""
    if name := ctx.meta.get(DEPLOYED):
        return f" --cluster {shlex.quote(name)}"
    addr, directory = (
        ctx.params.get(name) if ctx.get_parameter_source(name) == ParameterSource.COMMANDLINE else None
        for name in ("addr", "directory")
    )
    if (addr := ctx.meta.get(ADDRESSES) or addr) and verb not in _LOCAL_VERBS:
        return f" --addr {shlex.quote(','.join(map(str, addr)))}"
    return f" --dir {shlex.quote(str(directory))}" if directory else ""


def edited(text: str, changes: list[Edit]) -> str:
    """Applies some of the text's `edits`."""
    for start, end, new in reversed(changes):
        text = text[:start] + new + text[end:]
    return text
