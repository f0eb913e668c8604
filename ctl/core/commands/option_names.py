"""Guesses which option a user meant. `ctl --help` imports this module, so it must stay quick to load."""

from difflib import get_close_matches

import click

OTHER_OPTIONS = {
    "--host": "--addr HOST:PORT",
    "-h": "--addr HOST:PORT",
    "--port": "--addr PORT",
    "-p": "--addr PORT",
    "--pass": "--password",
    "-a": "--password",
    "--cluster-yes": "--yes",
    "--cluster-from": "--from",
    "--cluster-to": "--to",
    "--cluster-slots": "--slots",
    "--cluster-replicas": "--replicas",
    "--uri": "--addr URL",
    "--url": "--addr URL",
    "-u": "--addr URL",
    "--endpoints": "--addr HOST:PORT,…",
}
"""What redis-cli and others call our options."""
REMOVED_OPTIONS = {
    "--durable": "Clusters are durable by default. To make every write wait for replicas, set the directive "
    "min-replicas-to-acknowledge to half their number, rounded up.",
    "--write-alone": "The survivor of two nodes writes alone by default. For larger shards, set the "
    "directive min-replicas-policy to shrink.",
    "--voters": "A durable cluster names its voters. In a running cache, `ctl cluster voters --auto` does.",
    "--no-voters": "Give --cache. In a running cluster, `ctl cluster voters --primaries` drops the voters.",
}
"""What replaces the options that --cache and the durable default have made needless."""


def option_hint(name: str, command: click.Command) -> str:
    """Advice about an option that `command` lacks; empty if there is none."""
    if name in REMOVED_OPTIONS and any(parameter.name == "cache" for parameter in command.params):
        return REMOVED_OPTIONS[name]
    if meant := meant_options(name, command):
        return f"Did you mean {' or '.join(meant)}?"
    return ""


def meant_options(name: str, command: click.Command) -> list[str]:
    """Options to suggest: our name for another tool's option, or else similar spellings.

    With a single dash the spelling must be exact: `-keys` is an ACL rule, not a mistyped `--key`.
    """
    known = [option for parameter in command.params for option in parameter.opts if option.startswith("-")]
    ours = OTHER_OPTIONS.get(name, "")
    if ours.partition(" ")[0] in known:
        return [ours]
    if name.startswith("--"):
        return get_close_matches(name, known, n=2, cutoff=0.7)
    return [f"-{name}"] if name.startswith("-") and f"-{name}" in known else []
