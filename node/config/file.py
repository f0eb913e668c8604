"""Builds a node's Config at startup, from the command line and redis.conf.

The file is read first, then standard input if `-` is given, then the command-line options, converted to
configuration lines. The last value of a directive wins. An invalid line aborts startup with a report that
names it. The syntax is that of redis.io/docs/management/config: a directive and its arguments, quotes as in
`split_line`, # comments.
"""

import os
import sys
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from node.base.quoting import quote
from node.base.text_files import TextError, decoded
from node.base.tokens import split_args
from node.config import redis_modules
from node.config.checks import existing_databases
from node.config.config import Config
from node.config.directive import ConfigError, Directive
from node.config.lines import FILE_ONLY, split_line
from node.config.rewrite import SIGNATURE, read_text, write_text
from node.config.table import (
    BUS_PORT_OFFSET,
    BY_NAME,
    CLUSTER_DATABASES,
    CLUSTER_ENABLED,
    CLUSTER_PORT,
    CLUSTER_PROXY_PORT,
    CLUSTER_PROXY_TLS_PORT,
    CLUSTER_UNSHARDED_DATABASES,
    DATABASES,
    LOGFILE,
    MAXMEMORY_PROTECTED_DATABASES,
    PORT,
    REPLICAOF,
    TABLE,
    TLS_PORT,
)

COMMAND_LINE = "the command line"
_INCLUDE_DEPTH = 16
_BARE: dict[tuple[bytes, ...], bytes] = {(b"save",): b'""', (b"cache",): b"yes"}
_PORT_MAX = 65535
SENTINEL_PORT = 26379
_DEPRECATED = frozenset((b"list-max-ziplist-entries", b"list-max-ziplist-value", b"lua-replicate-commands"))


class ConfigLine(NamedTuple):
    """A configuration line: its source and `number` (from 1), its text, and its arguments."""

    source: str
    number: int
    text: bytes
    args: tuple[bytes, ...] = ()


class ConfigFileError(Exception):
    """The node cannot start with this configuration. `line` is None when no single line is at fault."""

    def __init__(self, reason: str, line: ConfigLine | None = None) -> None:
        super().__init__(reason)
        self.reason = reason
        self.line = line

    def report(self, version: str) -> str:
        """The text printed to standard error before exiting with status 1."""
        if self.line is None:
            return f"Fatal error, {self.reason}\n"
        text = _shown(self.line).decode("utf-8", "backslashreplace")
        return (
            f"\n*** FATAL CONFIG FILE ERROR (Shoal {version}) ***\n"
            f"Reading the configuration file, at line {self.line.number} of {self.line.source}\n"
            f">>> '{text}'\n{self.reason}\n"
        )


class CommandLine(NamedTuple):
    """The parsed command line. `path` is absolute, "" without a file; `options` are configuration lines."""

    path: str = ""
    stdin: bool = False
    options: bytes = b""
    sentinel: bool = False
    help: bool = False
    version: bool = False


@dataclass(eq=False, repr=False, slots=True)
class StartupConfig:
    """A loaded configuration. `others` holds the lines that other parts of the node handle, by first
    argument: user, loadmodule, rename-command, sentinel, and module.name. `given` has the directives
    that were set. `left_over` has the lines that were ignored: temporary directives in a rewritten file.
    """

    config: Config
    others: dict[str, list[ConfigLine]] = field(default_factory=dict)
    as_sentinel: bool = False
    given: frozenset[Directive[Any]] = frozenset()
    left_over: list[ConfigLine] = field(default_factory=list)


def parse_arguments(argv: Sequence[str]) -> CommandLine:
    """Parses redis-server's syntax, without the program name: `[file.conf] [--directive value …]… [-]`."""
    if argv and argv[0] in ("-v", "--version"):
        return CommandLine(version=True)
    if argv and argv[0] in ("-h", "--help"):
        return CommandLine(help=True)
    path = ""
    rest = list(argv)
    if rest and not rest[0].startswith("-"):
        path = os.path.abspath(rest.pop(0))
    stdin = bool(rest) and (rest[-1] == "-" or (rest[0] == "-" and not path))
    if stdin:
        rest.pop(-1 if rest[-1] == "-" else 0)
    sentinel = "--sentinel" in rest
    options = _options([arg for arg in rest if arg != "--sentinel"], path)
    return CommandLine(path, stdin, options, sentinel)


def _options(args: Iterable[str], path: str) -> bytes:
    """Converts `--name value` options to configuration lines.

    An argument with two dashes starts a new option only if the previous option has a value, since a value may
    start with dashes too. The exceptions are a bare --save, as in redis-server, and a bare --cache.
    """
    lines: list[list[bytes]] = []
    complete = True
    for arg in args:
        encoded = os.fsencode(arg)
        if lines and tuple(lines[-1]) in _BARE and arg.startswith("--"):
            lines[-1].append(_BARE[tuple(lines[-1])])
            complete = True
        if complete and arg.startswith("--"):
            lines.append([encoded[2:].strip()])
            complete = len(split_args(encoded) or ()) != 1
        elif not lines:
            hint = _missing_dashes(arg) or _missing_dashes(path)
            raise ConfigFileError(
                f"Bad directive or wrong number of arguments{hint}", ConfigLine(COMMAND_LINE, 1, encoded)
            )
        else:
            lines[-1].append(quote(encoded))
            complete = True
    if lines and tuple(lines[-1]) in _BARE:
        lines[-1].append(_BARE[tuple(lines[-1])])
    return b"".join(b" ".join(line) + b"\n" for line in lines)


def load(arguments: CommandLine, read_stdin: Callable[[], bytes] | None = None) -> StartupConfig:
    """Read the file, standard input and options. Raises ConfigFileError."""
    reader = _Reader(Config(arguments.path), arguments.sentinel)
    if arguments.path:
        reader.read_file(arguments.path, None)
    sources = reader.config.other_sources
    if arguments.stdin:
        sources.append(
            ("standard input", _decoded((read_stdin or sys.stdin.buffer.read)(), "standard input"))
        )
    sources.append((COMMAND_LINE, arguments.options))
    for source, text in sources:
        reader.read_text(text, source)
    return reader.finish()


def read_again(config: Config) -> StartupConfig:
    """The lines that a restart would read now, without the checks of the whole. Raises ConfigFileError."""
    reader = _Reader(Config(config.path), sentinel=False)
    if config.path:
        if not os.path.isfile(config.path):  # reading a pipe would block
            raise ConfigFileError(f"'{config.path}' is not a regular file")
        reader.read_file(config.path, None)
    for source, text in config.other_sources:
        reader.read_text(text, source)
    reader.startup.given = frozenset(reader.at)
    return reader.startup


class _Reader:
    """Reads lines one by one; later lines override earlier ones."""

    def __init__(self, config: Config, sentinel: bool) -> None:
        self.startup = StartupConfig(config, as_sentinel=sentinel)
        if sentinel:
            config.store(PORT, SENTINEL_PORT)
        self.config = config
        self.sentinel = sentinel
        self.at: dict[Directive[Any], ConfigLine] = {}  # the last line of each directive that was given
        self.open_files: list[str] = []

    def read_file(self, path: str, included_by: ConfigLine | None) -> None:
        real = os.path.realpath(path)
        if real in self.open_files or len(self.open_files) >= _INCLUDE_DEPTH:
            raise ConfigFileError(f"include is circular or nested too deeply at '{path}'", included_by)
        try:
            with open(path, "rb") as file:
                text = file.read()
        except (OSError, ValueError) as error:
            hint = "" if included_by is not None else _missing_dashes(path)
            raise ConfigFileError(
                f"can't open config file '{path}': {_reason(error)}{hint}", included_by
            ) from error
        self.open_files.append(real)
        self.read_text(_decoded(text, path), path)
        self.open_files.pop()

    def read_text(self, text: bytes, source: str) -> None:
        was_rewritten = bool(self.open_files) and SIGNATURE in text
        for number, raw in enumerate(text.split(b"\n"), 1):
            stripped = raw.strip(b" \t\r\n")
            if not stripped or stripped.startswith(b"#"):
                continue
            try:
                args, _ = split_line(stripped)
            except ConfigError as error:
                raise ConfigFileError(error.reason, ConfigLine(source, number, stripped)) from error
            if not args:
                continue
            line = ConfigLine(source, number, stripped, (args[0].lower(), *args[1:]))
            if was_rewritten and _is_temporary(line):
                self.startup.left_over.append(line)
            else:
                self.take(line)

    def take(self, line: ConfigLine) -> None:
        name, arguments = line.args[0], line.args[1:]
        directive = BY_NAME.get(name)
        if directive is not None:
            self.assign(directive, arguments, line)
        elif name == b"include" and len(arguments) == 1:
            self.include(os.fsdecode(arguments[0]), line)
        elif name == b"loadmodule" and arguments and redis_modules.is_built_in(arguments[0]):
            self.configure_module(line)
        elif name == b"sentinel" and arguments and not self.sentinel:
            raise ConfigFileError("sentinel directive while not in sentinel mode", line)
        elif arguments and (name in FILE_ONLY - {b"include"} or b"." in name):
            self.startup.others.setdefault(_text(name), []).append(line)
        elif not (name in _DEPRECATED and len(arguments) == 1) and line.args != (b"sentinel",):
            raise ConfigFileError("Bad directive or wrong number of arguments" + _did_you_mean(name), line)

    def assign(self, directive: Directive[Any], arguments: Sequence[bytes], line: ConfigLine) -> None:
        if directive.kind.multi_arg and len(arguments) == 1 and arguments[0]:
            split = split_args(arguments[0])
            if split is None:
                raise ConfigFileError("Unbalanced quotes in configuration line", line)
            arguments = split
        old = self.config[directive]
        try:
            value = directive.parse(arguments, old)
        except ConfigError as error:
            raise ConfigFileError(error.reason, line) from error
        if directive.kind.accumulates and directive in self.at:
            value = directive.kind.combine(old, value)
        self.config.store(directive, value)
        self.at[directive] = line

    def configure_module(self, line: ConfigLine) -> None:
        try:
            for directive, value in redis_modules.settings_of(line.args[1], line.args[2:], TABLE):
                self.assign(directive, [value], line)
        except ConfigError as error:
            raise ConfigFileError(error.reason, line) from error

    def include(self, pattern: str, line: ConfigLine) -> None:
        path = self.config.resolve(pattern)
        if not any(magic in pattern for magic in "*?["):
            self.read_file(path, line)
            return
        import glob  # few files include others by a pattern

        for found in sorted(glob.glob(path)):
            self.read_file(found, line)

    def finish(self) -> StartupConfig:
        """Runs the checks that need all lines to be known."""
        config = self.config
        if config[CLUSTER_ENABLED]:
            if not config[CLUSTER_PORT] and config[PORT] > _PORT_MAX - BUS_PORT_OFFSET:
                raise ConfigFileError(
                    f"the cluster bus uses this port + {BUS_PORT_OFFSET}: choose a port up to "
                    f"{_PORT_MAX - BUS_PORT_OFFSET}, or set cluster-port",
                    self.at.get(PORT),
                )
            if config[REPLICAOF] is not None:
                raise ConfigFileError(
                    "replicaof directive not allowed in cluster mode", self.at.get(REPLICAOF)
                )
            config.store(DATABASES, config[CLUSTER_DATABASES])
        if config[CLUSTER_UNSHARDED_DATABASES] and not (config[CLUSTER_ENABLED] and config[DATABASES] > 1):
            raise ConfigFileError(
                "cluster-unsharded-databases needs cluster-enabled yes, and cluster-databases above 1",
                self.at.get(CLUSTER_UNSHARDED_DATABASES),
            )
        try:
            existing_databases(config[MAXMEMORY_PROTECTED_DATABASES], config[DATABASES])
        except ConfigError as error:
            raise ConfigFileError(error.reason, self.at.get(MAXMEMORY_PROTECTED_DATABASES)) from None
        for port in (CLUSTER_PROXY_PORT, CLUSTER_PROXY_TLS_PORT):
            if config[port] and not config[CLUSTER_ENABLED]:
                raise ConfigFileError(f"{port.name} needs cluster-enabled yes", self.at.get(port))
            if config[port] and config[port] in (config[PORT], config[TLS_PORT]):
                raise ConfigFileError(f"{port.name} must differ from port and tls-port", self.at.get(port))
        if config[LOGFILE]:
            path = config.resolve(config[LOGFILE])
            try:
                open(path, "ab").close()
            except (OSError, ValueError) as error:
                raise ConfigFileError(
                    f"Can't open the log file: {_reason(error)}", self.at.get(LOGFILE)
                ) from error
        self.startup.given = frozenset(self.at)
        return self.startup


def _is_temporary(line: ConfigLine) -> bool:
    """Whether the line turns on a temporary state, which Valkey and Shoal before 0.11 save."""
    directive = BY_NAME.get(line.args[0])
    if directive is None or not directive.temporary:
        return False
    return b" ".join(line.args[1:]).lower() != directive.format(directive.default)


def remove_left_over(startup: StartupConfig, warn: Callable[[str], None]) -> None:
    """Removes the ignored lines from their files."""
    for line in startup.left_over:
        warn(f"Ignoring '{_text(line.text)}' in {line.source}: a temporary state that CONFIG REWRITE saved")
        try:
            lines = read_text(line.source).split(b"\n")
            write_text(line.source, b"\n".join(each for each in lines if each.strip() != line.text))
        except OSError as error:
            warn(f"Cannot remove that line: {error.strerror}")


def _decoded(data: bytes, source: str) -> bytes:
    """Converts a file's text to UTF-8. Raises ConfigFileError."""
    try:
        return decoded(data)
    except TextError as error:
        raise ConfigFileError(f"can't read config file '{source}': {error}") from error


def _missing_dashes(path: str) -> str:
    """A hint for a command-line argument that was taken for a file but names a directive."""
    name = os.path.basename(path)
    return f" (did you mean --{name}?)" if os.fsencode(name).lower() in BY_NAME else ""


def _shown(line: ConfigLine) -> bytes:
    """The text without passwords: reports end up in logs."""
    name, *rest = line.text.split(None, 2) or [b""]
    directive = BY_NAME.get(name.lower()) or BY_NAME.get(_nearest(name.lower()))  # it may be misspelt
    if name.lower() == b"user" or (name.lower() == b"sentinel" and rest and b"pass" in rest[0].lower()):
        return b" ".join([name, *rest[:1], b"..."])
    return name + b" ..." if directive is not None and directive.sensitive else line.text


def _reason(error: OSError | ValueError) -> str:
    return getattr(error, "strerror", None) or str(error)


def _nearest(name: bytes) -> bytes:
    """The known directive that looks most like this one; empty if none is close."""
    import difflib  # needed only when startup fails

    known = [_text(other) for other, directive in BY_NAME.items() if not directive.hidden]
    close = difflib.get_close_matches(_text(name), known, n=1, cutoff=0.7)
    return close[0].encode() if close else b""


def _did_you_mean(name: bytes) -> str:
    nearest = _nearest(name)
    return f" (did you mean '{_text(nearest)}'?)" if nearest else ""


def _text(name: bytes) -> str:
    return name.decode("utf-8", "backslashreplace")
