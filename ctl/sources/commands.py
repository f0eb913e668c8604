"""The options that `import` and `verify` share: how to reach the source, and which of its keys count."""

import os
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

import click

from ctl.backup.commands.selection import selection_options
from ctl.core.commands.addresses import address
from ctl.core.commands.common import is_typed, option_or_url, tls_options
from ctl.core.execute.connect.fleet import Credentials
from ctl.core.execute.connect.tls import TlsOptions, require_pair, tls_client
from ctl.errors import UsageError
from ctl.snapshot import Address
from ctl.sources.execute.hints import SOURCE
from ctl.urls import Url, resembles_url

F = TypeVar("F", bound=Callable[..., Any])

SYSTEM = "system"
"""In place of a file of CA certificates, the system's trust store; as in PostgreSQL's `sslrootcert`."""
_FILE = click.Path(exists=True, dir_okay=False)
_OWN_TLS = ("cacert", "cacertdir", "cert", "key", "sni", "insecure")


def _authorities(text: str) -> str:
    if text != SYSTEM and not os.path.isfile(text):
        raise click.BadParameter(f"{text!r} is neither a file nor `{SYSTEM}`")
    return text


def _option(name: str, help_text: str, **more: Any) -> Callable[[F], F]:
    variable = f"SHOAL_SOURCE_{name.upper()}"
    return click.option(f"--source-{name}", envvar=variable, show_envvar=True, help=help_text, **more)


_OPTIONS: tuple[Callable[[Any], Any], ...] = (
    _option("user", "User at the source."),
    _option("password", "Password at the source."),
    click.option(
        "--source-tls",
        is_flag=True,
        help="Use TLS to the source; rediss:// and the next six options imply it. Without any of those six, "
        "the source shares --cacert, --cert, --sni and the like with the cluster.",
    ),
    _option(
        "cacert",
        f"File of CA certificates to trust at the source, or `{SYSTEM}` for the system's.",
        type=_authorities,
        metavar=f"FILE|{SYSTEM}",
    ),
    _option(
        "cacertdir",
        "Directory of CA certificates to trust at the source.",
        type=click.Path(exists=True, file_okay=False),
    ),
    _option("cert", "Client certificate for the source.", type=_FILE),
    _option("key", "The key of --source-cert.", type=_FILE),
    _option("sni", "Name to verify in the source's certificates, instead of its host."),
    _option("insecure", "Do not verify the source's certificates.", is_flag=True),
    click.option(
        "--format",
        "file_format",
        type=click.Choice(["aof", "pipe"]),
        help="Whether a file of commands is a server's log, or input for `redis-cli --pipe`.",
    ),
)


def source_options[F: Callable[..., Any]](function: F) -> F:
    function = selection_options()(function)
    for option in reversed(_OPTIONS):
        function = option(function)
    return function


def source_credentials(options: dict[str, Any]) -> Credentials:
    """Raises UsageError for TLS options that cannot be used."""
    return Credentials(options["source_user"], options["source_password"], _source_tls(options))


def _source_tls(options: dict[str, Any]) -> TlsOptions | None:
    """The source has either its own options or the cluster's. A mix would send it the cluster's name or
    certificate, or let --insecure turn off the check that --source-cacert asks for.
    """
    if not options["source_tls"] and not any(is_typed(f"source_{name}") for name in _OWN_TLS):
        return None
    given = {name: options[f"source_{name}"] for name in _OWN_TLS}
    if not any(given.values()):
        return tls_options(on=True)
    own = TlsOptions(
        ca_file=None if given["cacert"] == SYSTEM else _absolute(given["cacert"]),
        ca_directory=_absolute(given["cacertdir"]),
        certificate=_absolute(given["cert"]),
        key=_absolute(given["key"]),
        name=given["sni"],
        insecure=given["insecure"],
    )
    require_pair(own, SOURCE)
    tls_client(own, SOURCE)  # a fleet would blame the cluster's options for an unusable file
    return own


def _absolute(path: str | None) -> str | None:
    return path and str(Path(path).absolute())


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
