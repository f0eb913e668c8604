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
