"""What the verbs of `ctl sentinel` share: selecting the primary, and the options for that."""

import os
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import click

from ctl.core.commands.addresses import addresses, login_in_urls
from ctl.core.commands.common import (
    SharedOption,
    credentials,
    credentials_options,
    directory_of,
    is_typed,
    require_created,
    seeds_of,
)
from ctl.errors import UsageError
from ctl.local.execute.cluster import LocalCluster, load, require_original
from ctl.sentinel.execute.gather import MonitoredPrimary, watch_of
from ctl.snapshot import pinned

DEFAULT_DIRECTORY = "data/sentinel"
DIRECTORY_VARIABLE = "SHOAL_SENTINEL_DIR"
ADDRESS_VARIABLE = "SHOAL_SENTINELS"


@dataclass(frozen=True, slots=True)
class SentinelTarget:
    """The primary that a verb acts on. `local` is set if ctl started it on this machine."""

    watch: MonitoredPrimary
    local: LocalCluster | None


def directory_option[Decorated: Callable[..., object]](function: Decorated) -> Decorated:
    text = "Directory of the local servers and sentinels."
    return directory_of(DEFAULT_DIRECTORY, DIRECTORY_VARIABLE, text)(function)


def watch_options[Decorated: Callable[..., object]](function: Decorated) -> Decorated:
    """Adds the options that `sentinel_target` reads: --addr, --name, --dir and the credentials."""
    addr = click.option(
        "--addr",
        cls=SharedOption,
        type=addresses,
        metavar="HOST:PORT[,…]",
        envvar=ADDRESS_VARIABLE,
        show_envvar=True,
        help="Sentinels, instead of the local ones in --dir; one that answers is enough.",
    )
    return addr(directory_option(own_options(credentials_options(function))))


def own_options[Decorated: Callable[..., object]](function: Decorated) -> Decorated:
    """Adds the options that apply only to sentinels, not to clusters."""
    name = click.option(
        "--name", cls=SharedOption, help="Name of the primary, if the sentinels watch several."
    )
    password = click.option(
        "--sentinel-password",
        cls=SharedOption,
        envvar="SHOAL_SENTINEL_PASSWORD",
        show_envvar=True,
        help="Password of the sentinels, if not that of the servers; '' for none.",
    )
    return name(password(function))


def reject_sentinel_options(options: dict[str, Any]) -> None:
    """Raises UsageError for --name when a verb that also supports sentinels is run on a cluster."""
    if options.get("name") is not None:
        raise UsageError("--name is for a primary that sentinels watch", "Add --sentinel.")


def as_sentinel_options(options: dict[str, Any]) -> dict[str, Any]:
    """Adapts a cluster verb's options for sentinels. --addr and --dir are kept if given on the command line;
    otherwise the sentinels' environment variables and defaults apply.
    """

    addr = options["addr"] if is_typed("addr") else addresses(os.environ.get(ADDRESS_VARIABLE) or ())
    directory = os.environ.get(DIRECTORY_VARIABLE) or DEFAULT_DIRECTORY
    path = options["directory"] if is_typed("directory") else Path(directory)
    return {
        **options,
        "addr": None if is_typed("directory") and not is_typed("addr") else addr,
        "directory": path,
    }


def sentinel_target(options: dict[str, Any]) -> SentinelTarget:
    """Builds the target from `watch_options`. Raises UsageError if there are no such sentinels.

    The login in a sentinel's URL is for the sentinels, and for the servers too unless they have a --password.
    """
    seeds = seeds_of(options["addr"])
    in_url = login_in_urls(seeds, of_nodes=False)
    own = credentials(options["user"], options["password"], seeds)
    given = replace(own, user=options["user"], password=options["password"]) if options["password"] else own
    password = options["sentinel_password"]
    if in_url.password and not is_typed("sentinel_password"):
        own = replace(own, user=in_url.user or "default", password=in_url.password)
    elif password is not None:
        own = replace(own, user=None, password=password or None)
    elif own.password and not own.user:
        # A sentinel without a password rejects AUTH with one argument, but accepts it with a user name.
        own = replace(own, user="default")
    if seeds:
        return SentinelTarget(MonitoredPrimary(pinned(seeds), options["name"], given, own), None)
    cluster = local_sentinels(options["directory"])
    require_created(cluster)
    if options["name"] not in (None, cluster.watched):
        raise UsageError(f"the sentinels in {cluster.directory} watch only {cluster.watched}")
    watch = watch_of(cluster)
    if given.password:
        watch = replace(watch, server_credentials=given, sentinel_credentials=own)
    elif password is not None:
        kept = watch.sentinel_credentials
        watch = replace(watch, sentinel_credentials=replace(kept, user=None, password=password or None))
    return SentinelTarget(replace(watch, sentinels=pinned(watch.sentinels)), cluster)


def local_sentinels(directory: Path, *, or_copy: bool = False) -> LocalCluster:
    """Loads the local servers and sentinels.

    Raises UsageError if `directory` holds no sentinels, and CtlError for a copy unless `or_copy`.
    """
    cluster = load(directory)
    if cluster is None:
        raise UsageError(
            f"no sentinels in {directory}",
            "`ctl sentinel create` makes some; use --addr host:port or --dir to select others.",
        )
    if not cluster.watched:
        raise UsageError(
            f"{directory} holds {cluster.kind}, not sentinels",
            f"Its commands start with `{cluster.program}`.",
        )
    if not or_copy:
        require_original(cluster)
    return cluster
