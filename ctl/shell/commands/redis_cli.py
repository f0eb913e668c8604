"""Translates redis-cli's options. As in redis-cli, they stand before the command."""

import re
from collections.abc import Container, Sequence

import click

from ctl.core.commands.addresses import LOOPBACK
from ctl.snapshot import Address
from ctl.urls import DEFAULT_PORT, resembles_url

_HOST = re.compile(r"\w[\w.-]*|\[?[0-9a-fA-F]*:[0-9a-fA-F]*:[\w:.%]*\]?").fullmatch
_REMEDIES = {
    "-2": "leave it out, since RESP2 is the default",
    "-3": "write --resp3",
    "-c": "leave it out, since the shell follows redirections",
    "-e": "leave it out, since an error always sets the exit status",
    "-r -i": "repeat the command with watch(1), or on standard input",
    "-s": "write -h HOST -p PORT, since the shell uses only TCP",
    "-t": "write --timeout to limit the wait for a failover",
    "-X": "write -x, which reads the last argument",
    "-d -D --csv --quoted-json": "write --json or --raw",
    "--askpass": "set SHOAL_PASSWORD",
    "--bigkeys --memkeys --keystats": "run `ctl cluster memory`",
    "--eval": 'write EVAL "$(cat FILE)" NUMKEYS KEY... ARG...',
    "--hotkeys": "run `ctl cluster hot-keys`",
    "--latency --latency-dist --latency-history": "run `ctl cluster dashboard`",
    "--no-auth-warning": "leave it out, since there is no such warning",
    "--pipe --quoted-input": "give lines of commands on standard input",
    "--rdb --functions-rdb": "run `ctl cluster backup`",
    "--stat": "run `ctl cluster watch`",
    "-v --version": "run `ctl version`",
}
_REFUSED = {name: remedy for names, remedy in _REMEDIES.items() for name in names.split()}


def translate(args: Sequence[str], with_value: Container[str]) -> list[str]:
    """Rewrites -h, -p, -u and -a as --addr and --password, so that they too override the environment.

    `with_value` has the shell's own options that take a value. Raises click.UsageError.
    """
    rest, own, given = list(args), list[str](), dict[str, str]()
    while rest and rest[0].startswith("-") and rest[0] != "--" and rest != ["-h"]:
        name = rest.pop(0)
        if name in _REFUSED:
            raise click.UsageError(f"the shell has no {name}: {_REFUSED[name]}")
        if name[:2] in ("-a", "-h", "-p", "-u"):
            if name[2:] or not rest:
                raise click.UsageError(f"{name[:2]} needs a space and a value after it")
            given[name] = rest.pop(0)
        else:
            own += [name, rest.pop(0)] if name in with_value and rest else [name]
    if "-a" in given:
        own.insert(0, f"--password={given.pop('-a')}")
    if given:
        options = own + (rest[: rest.index("--")] if "--" in rest else rest)
        if ("-u" in given and len(given) > 1) or any(each.split("=")[0] == "--addr" for each in options):
            raise click.UsageError("name the server once: with -h and -p, with -u, or with --addr")
        own.insert(0, f"--addr={_address(given)}")
    return own + rest


def _address(given: dict[str, str]) -> str:
    if "-u" in given:
        if not resembles_url(given["-u"]):
            raise click.UsageError("-u needs a URL, such as redis://HOST:PORT/DB")
        return given["-u"]
    host, port = given.get("-h", LOOPBACK), given.get("-p", str(DEFAULT_PORT))
    if not _HOST(host):
        raise click.UsageError("-h needs a host name or an IP address; a port follows -p")
    if not (re.fullmatch(r"[0-9]{1,5}", port) and 0 < int(port) < 65536):
        raise click.UsageError("-p needs a port from 1 to 65535")
    return str(Address(host.strip("[]"), int(port)))
