"""The redis.conf of a local node, and the sentinel.conf of a local sentinel.

ctl uses a file rather than arguments for three reasons: a restart, by ctl or by hand, needs only the file;
CONFIG REWRITE has a file to write to; and passwords do not show in the process list.
"""

import hashlib
import os
import re
from collections.abc import Iterable, Mapping, Sequence, Set
from dataclasses import dataclass
from itertools import chain
from pathlib import Path

from ctl.core.execute.connect.fleet import Credentials
from ctl.core.execute.connect.tls import TlsOptions
from ctl.core.plan import proxy
from ctl.core.plan.sizes import parse_size
from ctl.errors import UsageError
from ctl.snapshot import Address
from node.base.tokens import split_args

ZONE = "availability-zone"
OWN_DIRECTIVES = {
    "port": "--base-port",
    "tls-port": "--base-port with --tls",
    "bind": "--host",
    "dir": "--dir",
    "cluster-enabled": "",
    "cluster-config-file": "",
    "cluster-port": "",
    "replicaof": "",
    "slaveof": "",
    "daemonize": "",
    "logfile": "",
}

# Passwords and names, which may hold blanks, quotes and backslashes.
_SINGLE_ARG = frozenset(
    (
        "requirepass", "masterauth", "primaryauth", "masteruser", "primaryuser",
        "tls-key-file-pass", "tls-client-key-file-pass", "cluster-announce-human-nodename",
    )
)  # fmt: skip

_USUAL_USER = {"user", "default", "on", "~*", "&*", "+@all"}
_IMPLIED_RULES = {"sanitize-payload", "alldbs"}
_PORTS = ("metrics-port", "cluster-announce-port", "cluster-announce-tls-port", "cluster-announce-bus-port")
# By default a primary waits five seconds for more replicas to share a snapshot; pointless here.
_NO_SYNC_DELAY = ("repl-diskless-sync-delay", "0")
_ROLE = ("replicaof", "slaveof")
_QUOTED = r'"([^"\\]|\\.)*"'

Directive = tuple[str, str]
EMPTY = '""'


def parse_options(options: Iterable[str], arguments: Sequence[str]) -> list[Directive]:
    """Directives from `name=value` options and from `--name value …` arguments, in that order.

    Raises UsageError for input in neither form, and for directives that `create` sets itself.
    """
    directives = [*map(_from_option, options), *_from_arguments(arguments)]
    for name, _ in directives:
        if name in OWN_DIRECTIVES:
            instead = OWN_DIRECTIVES[name]
            raise UsageError(
                f"the directive {name} is set by create itself",
                f"Use {instead}." if instead else "Leave it out.",
            )
    return directives


def _from_option(option: str) -> Directive:
    name, equals, value = option.partition("=")
    if not equals or not name.strip("-"):
        raise UsageError(
            f"--node-option {option!r} is not name=value", "Such as: --node-option maxmemory=100mb"
        )
    name = name.lstrip("-").lower()
    return name, _single_arg(value) if name in _SINGLE_ARG and value else value


def _single_arg(value: str) -> str:
    """Quotes `value` as a single argument for redis.conf, unless it is already in double quotes."""
    is_quoted = re.fullmatch(_QUOTED, value)
    return value if is_quoted else quoted(value)


def _from_arguments(arguments: Sequence[str]) -> list[Directive]:
    directives: list[Directive] = []
    for arg in arguments:
        if arg.startswith("--") and len(arg) > 2:
            directives.append((arg[2:].lower(), ""))
        elif directives:
            name, value = directives[-1]
            arg = _single_arg(arg) if arg and name in _SINGLE_ARG else arg
            directives[-1] = (name, f"{value} {arg or EMPTY}".strip())
        else:
            raise UsageError(
                f"{arg!r} is not a directive", "Only directives may follow --, such as: -- --maxmemory 9mb"
            )
    return directives


def with_password(directives: Sequence[Directive], given: Credentials) -> list[Directive]:
    """Makes new nodes require the default user's password, unless a directive sets one."""
    if not given.password or given.user not in (None, "default") or "requirepass" in dict(directives):
        return [*directives]
    return [("requirepass", quoted(given.password)), *directives]


def shifted(directives: Iterable[Directive], by: int) -> list[Directive]:
    """The directives for a node whose port is higher by `by`: its other ports are shifted as well."""
    return [
        (name, str(int(value) + by) if name in _PORTS and value.isdecimal() and int(value) else value)
        for name, value in directives
    ]


def render(
    host: str, port: int, directory: Path, extra: Sequence[Directive], tls: TlsOptions | None = None
) -> str:
    """The file's text. `extra` wins over what create would set by itself.

    With `tls` (ctl's own options for connecting), the node accepts no plain connections: clients, bus and
    replication all use TLS, with ctl's own files unless `extra` names others.
    """
    base: list[Directive] = [
        *_location_directives(host, port, directory, tls),
        ("cluster-enabled", "yes"),
        ("cluster-config-file", "nodes.conf"),
        *([("tls-cluster", "yes")] if tls else []),
        _NO_SYNC_DELAY,
    ]
    if _needs_announcing(host):
        base.append(("cluster-announce-ip", host))
    return _text("ctl cluster create", base, extra)


def render_server(
    host: str,
    port: int,
    directory: Path,
    extra: Sequence[Directive],
    tls: TlsOptions | None,
    primary: Address | None,
) -> str:
    """Like `render`, for a standalone server; a replica of `primary` if that is given."""
    base = [*_location_directives(host, port, directory, tls), _NO_SYNC_DELAY]
    if password := dict(extra).get("requirepass"):
        base.append(("masterauth", password))
    if _needs_announcing(host):
        base.append(("replica-announce-ip", host))
    if primary is not None:
        base.append(("replicaof", f"{primary.host} {primary.port}"))
    return _text("ctl sentinel create", base, extra)


@dataclass(frozen=True, slots=True)
class MonitorConfig:
    """A sentinel's settings for one primary."""

    name: str
    primary: Address
    quorum: int
    down_after_ms: int
    failover_timeout_ms: int
    parallel_syncs: int


def render_sentinel(
    host: str,
    port: int,
    directory: Path,
    watching: MonitorConfig,
    given: Credentials,
    own_password: str | None = None,
) -> str:
    """A sentinel.conf. `given` is the servers' login, and also the sentinels' without `own_password`."""
    password, tls = given.password, given.tls
    name, primary = watching.name, watching.primary
    own: list[Directive] = [*_location_directives(host, port, directory, tls)]
    if _needs_announcing(host):
        own.append(("sentinel announce-ip", host))
    monitoring: list[Directive] = [
        ("monitor", f"{name} {primary.host} {primary.port} {watching.quorum}"),
        ("down-after-milliseconds", f"{name} {watching.down_after_ms}"),
        ("failover-timeout", f"{name} {watching.failover_timeout_ms}"),
        ("parallel-syncs", f"{name} {watching.parallel_syncs}"),
    ]
    if password:
        own_password = own_password or password
        own.append(("requirepass", quoted(own_password)))
        monitoring += [("auth-pass", f"{name} {quoted(password)}"), ("sentinel-pass", quoted(own_password))]
    return _text(
        "ctl sentinel create", [*own, *((f"sentinel {option}", value) for option, value in monitoring)], []
    )


def _location_directives(host: str, port: int, directory: Path, tls: TlsOptions | None) -> list[Directive]:
    """The directives for where a node listens and keeps its files."""
    return [
        *([("port", str(port))] if tls is None else _tls_directives(port, tls)),
        ("bind", host),
        ("dir", quoted(str(directory))),
        ("logfile", quoted(str(directory / "node.log"))),
        ("daemonize", "no"),
    ]


def _needs_announcing(host: str) -> bool:
    """Whether `host` is a loopback address that peers would mistake for 127.0.0.1."""
    return host.startswith("127.") and host != "127.0.0.1"


def _text(author: str, base: Sequence[Directive], extra: Sequence[Directive]) -> str:
    given = {name for name, _ in extra}
    lines = [f"{name} {value}" for name, value in base if name not in given]
    lines += [f"{name} {value or EMPTY}" for name, value in extra]
    return "\n".join([f"# Written by {author}.", *lines, ""])


def _tls_directives(port: int, tls: TlsOptions) -> list[Directive]:
    files = {
        "tls-cert-file": tls.certificate,
        "tls-key-file": tls.key,
        "tls-ca-cert-file": tls.ca_file,
        "tls-ca-cert-dir": tls.ca_directory,
    }
    return [
        ("port", "0"),
        ("tls-port", str(port)),
        ("tls-replication", "yes"),
        *((name, quoted(path)) for name, path in files.items() if path),
    ]


_ANNOUNCED = re.compile(
    r"(cluster|replica)-announce-(ip|hostname|(tls-|bus-)?port|client-ipv[46]|proxy-endpoint)"
)
_DIRECTORY = re.compile(r"""^dir (["']?/.*)$""", re.MULTILINE)


def directory_of(text: str) -> Path | None:
    """The directory that ctl wrote a redis.conf for: its first `dir`. A later one may override it."""
    found = _DIRECTORY.search(text)
    return Path(unquoted(found[1])) if found else None


def relocated(text: str, old: Address, new: Address, directory: Path, proxy_ports: Mapping[int, int]) -> str:
    """The redis.conf of a copied node, for `new` and `directory`. `proxy_ports` has new ones by old ones.

    Announced addresses point to the original, so they are removed. Paths inside or beside the node's
    directory are changed to those of the copy.
    """
    was = directory_of(text) or directory
    moves = [(_inside(was), _inside(directory)), (f"{_inside(was.parent)}/", f"{_inside(directory.parent)}/")]
    lines = []
    for line in text.splitlines():
        name, _, value = line.partition(" ")
        if _ANNOUNCED.fullmatch(name.lower()):
            continue
        if name.lower() in ("port", "tls-port") and value == str(old.port):
            value = str(new.port)
        elif name.lower() in (proxy.PORT, proxy.TLS_PORT) and value.isdecimal():
            value = str(proxy_ports.get(int(value), value))
        elif name.lower() == "bind":
            value = " ".join(new.host if arg == old.host else arg for arg in value.split())
        plain = quoted(unquoted(value)) if re.fullmatch(_QUOTED, value) else value
        for before, after in moves:
            if before in plain:
                value = plain.replace(before, after)
                break
        lines.append(f"{name} {value}".rstrip())
    if _needs_announcing(new.host):
        lines.append(f"cluster-announce-ip {new.host}")
    return "\n".join([*lines, ""])


def _inside(path: Path) -> str:
    """The path, escaped for use between double quotes."""
    return quoted(str(path))[1:-1]


def quoted(text: str) -> str:
    """Returns `text` quoted as one argument for redis.conf."""
    escaped = text.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n").replace("\r", "\\r")
    return f'"{escaped}"'


def unquoted(value: str) -> str:
    """The one argument in `value`. CONFIG REWRITE escapes every byte that is not printable ASCII."""
    return os.fsdecode(b" ".join(split_args(os.fsencode(value)) or ()))


def reconciled(edited: str, rewritten: str, edits: Set[str]) -> tuple[str, list[str]]:
    """Merges a hand-edited file with the version that its node has since rewritten from memory.

    The file wins for the directives and users in `edits`, also where it has none, but never for `replicaof`.
    Returns the text, and the names for which that makes a difference.
    """
    names = edits - {*_ROLE}
    differ = [name for name in differing(edited, rewritten) if name in names]
    theirs = {name: lines for name, lines in lines_by_name(edited).items() if name in names}
    text: list[str] = []
    for line in rewritten.splitlines():
        name = _name(line)
        text += theirs.pop(name, []) if name in names else [line]
    return "\n".join([*text, *chain.from_iterable(theirs.values()), ""]), differ


def differing(one: str, other: str) -> list[str]:
    """The directives and users that have different values in two files, or are in only one."""
    ours, theirs = lines_by_name(one), lines_by_name(other)
    return [name for name in ours | theirs if _values(ours.get(name, ())) != _values(theirs.get(name, ()))]


def without_usual_user(before: str, rewritten: str) -> str:
    """Drops the default user if it says no more than requirepass. A node writes that line even if the file
    did not have it. It would override an edit of requirepass, and keep a start from loading an aclfile.
    """
    if lines_by_name(before).keys() & {"user default", "requirepass"} == {"user default"}:
        return rewritten
    password = password_in(rewritten)
    usual = {*_USUAL_USER, f"#{hashlib.sha256(os.fsencode(password)).hexdigest()}" if password else "nopass"}
    kept = [line for line in rewritten.splitlines() if {*line.split()} - _IMPLIED_RULES != usual]
    return "\n".join([*kept, ""])


def password_in(text: str) -> str:
    """The requirepass of a redis.conf; empty if it has none."""
    line = lines_by_name(text).get("requirepass", [""])[-1]
    return os.fsdecode(b"".join((split_args(os.fsencode(line)) or [])[1:2]))


def lines_by_name(text: str) -> dict[str, list[str]]:
    """The lines of a file by directive, or by `user NAME`."""
    lines: dict[str, list[str]] = {}
    for line in map(str.strip, text.splitlines()):
        if line and not line.startswith("#"):
            lines.setdefault(_name(line), []).append(line)
    return lines


def _name(line: str) -> str:
    """A directive, or `user NAME`."""
    parts = line.split(None, 2)
    if not parts:
        return ""
    return f"user {parts[1]}" if parts[0].lower() == "user" and len(parts) > 1 else parts[0].lower()


def _values(lines: Sequence[str]) -> list[str]:
    """The values, unquoted and with sizes in bytes, because a node rewrites them in its own format."""
    return [_size(arg.strip("\"'").lower()) for line in lines for arg in line.split()[1:]]


def _size(arg: str) -> str:
    return arg if arg.isdecimal() or (size_bytes := parse_size(arg)) is None else str(size_bytes)
