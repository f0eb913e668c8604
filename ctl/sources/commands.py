"""The options that `import` and `verify` share: how to reach the source, and which of its keys count."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

import click

from ctl.backup.commands.selection import selection_options
from ctl.commands.addresses import address
from ctl.commands.common import option_or_url, tls_options
from ctl.errors import UsageError
from ctl.execute.fleet import Credentials
from ctl.snapshot import Address
from ctl.urls import Url, resembles_url

F = TypeVar("F", bound=Callable[..., Any])

_OPTIONS = (
    click.option("--source-user", envvar="SHOAL_SOURCE_USER", show_envvar=True, help="User at the source."),
    click.option(
        "--source-password", envvar="SHOAL_SOURCE_PASSWORD", show_envvar=True, help="Password at the source."
    ),
    click.option("--source-tls", is_flag=True, help="Use TLS to the source, with the files given for --tls."),
    click.option(
        "--format",
        "file_format",
        type=click.Choice(["aof", "pipe"]),
        help="Whether a file of commands is a server's log, or input for `redis-cli --pipe`.",
    ),
)


def source_options(function: F) -> F:
    function = selection_options()(function)
    for option in reversed(_OPTIONS):
        function = option(function)
    return function


def source_credentials(options: dict[str, Any]) -> Credentials:
    return Credentials(options["source_user"], options["source_password"], tls_options(options["source_tls"]))


def without_url(source: str, options: dict[str, Any]) -> tuple[str, dict[str, Any]]:
    """Replaces a URL by its address, and moves its login and database into the options. Raises UsageError."""
    if not resembles_url(source) or os.path.exists(source):
        return source, options
    try:
        url = Url.parse(source)
    except ValueError as error:
        raise UsageError(f"the source is not a file, and {error}") from None
    return str(url.address), {
        **options,
        "source_user": option_or_url("source_user", options["source_user"], url.user),
        "source_password": option_or_url("source_password", options["source_password"], url.password),
        "source_tls": options["source_tls"] or url.tls,
        "db": options["db"] or (() if url.db is None else (str(url.db),)),
    }


def is_path(source: str) -> bool:
    """Whether the source is a file or a folder. A number is a port, even if a folder has that name."""
    return Path(source).is_file() or (Path(source).is_dir() and not source.isdecimal())


def source_address(source: str) -> Address:
    """Parses the source's address. Raises UsageError."""
    try:
        return address(source)
    except click.BadParameter as error:
        hint = "Check the path."
        if ":" in source:
            hint = "A port is a number from 1 to 65535."
        elif "/" not in source and not source.endswith((".rdb", ".aof")):
            hint = f"Check the path. A server needs its port: {source}:6379."
        raise UsageError(f"{source!r} is neither a file nor an address like 127.0.0.1:6379", hint) from error
