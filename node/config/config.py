"""The values of a node's directives: typed reading, changes with hooks, and what the CONFIG command needs.

A read is one dict lookup: `config[MAXCLIENTS]` is an int. Code that needs a value for every command keeps its
own copy and refreshes it in a hook (`on_change`).
"""

import os
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, TypeVar

from node.base.errors import CommandError
from node.base.folder import Folder
from node.config.directive import ConfigError, Directive, FileLine
from node.config.lines import FILE_ONLY
from node.config.rewrite import read_text, rewritten, write_text
from node.config.table import (
    BY_NAME,
    CACHE,
    CLUSTER_ENABLED,
    DIR,
    REPLICAOF,
    TABLE,
)
from node.engine.core.glob import glob_matches, shortened

T = TypeVar("T")
Hook = Callable[[], None]


class Config:
    """The configuration of one node.

    `path` is the absolute path of the file it was read from, "" if there was none.
    """

    warn: Callable[[str], None]
    notice: Callable[[str], None]
    """Log writers, set by `node.observe.log.open_log`: the log itself is built from this config."""

    def __init__(self, path: str = "") -> None:
        self.path = path
        self.other_sources: list[tuple[str, bytes]] = []  # what was read after the file, and from where
        self.on_rewritten: list[Hook] = []
        self._left_out: set[Directive[Any]] = set()
        self.implied: set[Directive[Any]] = set()  # by the mode, at the start
        self._other_lines: dict[str, Callable[[], Iterable[bytes]]] = {}
        self._values: dict[Directive[Any], Any] = {directive: directive.default for directive in TABLE}
        self._values[DIR] = os.getcwd()
        self._folder: Folder | None = None
        self._given_dir = ""  # its path when it was opened, which may have links
        self._hooks: dict[Directive[Any], list[Hook]] = {}
        self.answers: dict[tuple[object, ...], bytes] = {}  # CONFIG GET's cache; a change replaces it
        self.without_effect: dict[str, str] = {}  # such directives that are not at their default → warning

    def __getitem__(self, directive: Directive[T]) -> T:
        value: T = self._values[directive]
        return value

    @property
    def values(self) -> dict[Directive[Any], Any]:
        """The live values, for INFO to read."""
        return self._values

    def store(self, directive: Directive[T], value: T) -> None:
        """Set a value without checks or hooks: at startup, or after a command (REPLICAOF) has applied it."""
        self._update({directive: value})

    def imply(self, directive: Directive[Any], text: str) -> None:
        """Stores a value that replaces Redis's default. From then on, no file may rely on either default."""
        self.store(directive, directive.parse([text]))
        self.implied.add(directive)

    def on_change(self, directive: Directive[T], hook: Callable[[T], None]) -> None:
        """Call `hook` with each new value that CONFIG SET gives; it may raise ConfigError to refuse it.

        A hook that refuses must have left things as they were.
        """
        self.on_change_of((directive,), lambda: hook(self[directive]))

    def on_change_of(self, directives: Iterable[Directive[Any]], hook: Hook) -> None:
        """Like `on_change` for a group: a CONFIG SET that changes several of them calls `hook` once."""
        for directive in directives:
            self._hooks.setdefault(directive, []).append(hook)

    def resolve(self, path: str) -> str:
        """Resolve a directive's path relative to `dir`."""
        self.follow_folder()
        return os.path.join(self[DIR], path)

    @property
    def folder(self) -> Folder:
        """`dir`, which is opened on first use."""
        if self._folder is None:
            self._folder, self._given_dir = Folder(self[DIR]), self[DIR]
        return self._folder

    def follow_folder(self) -> None:
        """Updates `dir` if that directory has been moved."""
        if self._folder is not None:
            path = self._folder.path if self._folder.has_moved else self._given_dir
            if path != self[DIR]:
                self._values[DIR], self.answers = path, {}

    def get(self, patterns: Iterable[bytes]) -> list[tuple[bytes, bytes]]:
        """Names (aliases too) and values for CONFIG GET. Hidden directives must be named in full."""
        found: dict[bytes, tuple[bytes, bytes]] = {}
        for pattern in patterns:
            for name in self._names(pattern):
                directive = BY_NAME[name.lower()]
                found.setdefault(name.lower(), (name, directive.format(self._values[directive])))
        return list(found.values())

    def get_all(self) -> tuple[int, Iterator[tuple[bytes, bytes]]]:
        """The number of pairs in CONFIG GET *, and the pairs: the present values, formatted on demand."""
        values = self._values.copy()
        shown = [(name, directive) for name, directive in BY_NAME.items() if not directive.hidden]
        return len(shown), ((name, directive.format(values[directive])) for name, directive in shown)

    def _names(self, pattern: bytes) -> list[bytes]:
        """The names that match `pattern`; a name without wildcards is returned in the client's spelling."""
        if not any(magic in pattern for magic in b"*?["):
            return [pattern] if pattern.lower() in BY_NAME else []
        pattern = shortened(pattern, nocase=True)
        return [
            name
            for name, directive in BY_NAME.items()
            if not directive.hidden and glob_matches(pattern, name, nocase=True)
        ]

    def set_many(
        self, pairs: Sequence[tuple[bytes, bytes]], *, allow_protected: bool = False, is_loading: bool
    ) -> None:
        """CONFIG SET: apply all of the name-value pairs or none. Raises CommandError with Redis's texts.

        `allow_protected` says whether this client may change protected directives. `is_loading` says whether
        a data set is being loaded, during which some directives must not change.
        """
        directives = _settable(pairs, allow_protected, is_loading)
        values: dict[Directive[Any], Any] = {}
        for directive, (name, text) in zip(directives, pairs, strict=True):
            try:
                values[directive] = directive.parse_text(text, self._values[directive])
            except ConfigError as error:
                raise _failed(name.lower(), error.reason) from None
        self._apply(
            {
                directive: value
                for directive, value in values.items()
                if directive.volatile or value != self._values[directive]
            }
        )

    def _apply(self, values: Mapping[Directive[Any], Any]) -> None:
        before = {directive: self._values[directive] for directive in values}
        self._update(values)
        done: list[Hook] = []
        for directive in values:
            for hook in self._hooks.get(directive, ()):
                if hook in done:
                    continue
                try:
                    hook()
                except ConfigError as error:
                    self._roll_back(before, done)
                    raise _failed(directive.name.encode(), error.reason) from None
                done.append(hook)
        for directive in values:
            if directive.name in self.without_effect:
                self.warn(directive.warning)

    def _update(self, values: Mapping[Directive[Any], Any]) -> None:
        self._values.update(values)
        self.answers = {}
        if DIR in values and self._folder is not None:
            self._folder, self._given_dir = Folder(self[DIR]), self[DIR]
        for directive, value in values.items():
            if directive.warning and value != directive.default:
                self.without_effect[directive.name] = directive.warning
            else:
                self.without_effect.pop(directive.name, None)

    def _roll_back(self, before: Mapping[Directive[Any], Any], done: Iterable[Hook]) -> None:
        self._update(before)
        for hook in done:
            try:
                hook()
            except ConfigError as error:
                self.warn(f"Failed applying restored failed CONFIG SET command: {error.reason}")

    def contribute(self, arg: str, lines: Callable[[], Iterable[bytes]]) -> None:
        """Have CONFIG REWRITE replace the lines of a `arg` that is not a directive (user, loadmodule).

        Such lines are left unchanged if nothing contributes them.
        """
        self._other_lines[arg] = lines

    def leave_out(self, *directives: Directive[Any]) -> None:
        """Have CONFIG REWRITE leave these as they are: they mean nothing to this kind of process."""
        self._left_out.update(directives)

    def rewritten(self, old: bytes, *, everything: bool = False) -> bytes:
        """The text that CONFIG REWRITE makes of the configuration file `old`.

        With `everything`, directives at their defaults are included too.
        """
        directives = [
            (directive.name.encode(), self._lines(directive))
            for directive in TABLE
            if directive not in self._left_out
        ]
        if everything:
            directives = [(name, [FileLine(line.text, True) for line in lines]) for name, lines in directives]
        for arg, lines in self._other_lines.items():
            directives.append((arg.encode(), [FileLine(line, True) for line in lines()]))
        return rewritten(old, directives, _full_name)

    def _lines(self, directive: Directive[Any]) -> list[FileLine]:
        if directive is REPLICAOF and self[CLUSTER_ENABLED]:
            return []
        lines = directive.lines(self._values[directive])
        if directive is CACHE or directive in self.implied:  # Redis could not read `cache`
            return [line._replace(forced=directive is not CACHE) for line in lines]
        return lines

    def rewrite(self, *, everything: bool = False) -> None:
        """CONFIG REWRITE; with `everything`, directives at their defaults are written too.

        Raises CommandError when there is no file, or it cannot be read or written.
        """
        if not self.path:
            raise CommandError(b"ERR The server is running without a config file")
        if self._folder and self._folder.has_moved and self.path.startswith(self._given_dir + os.sep):
            raise CommandError(b"ERR Rewriting config file: it has been moved with its directory")
        try:
            write_text(self.path, self.rewritten(read_text(self.path), everything=everything))
        except OSError as error:
            self.warn(f"CONFIG REWRITE failed: {error.strerror}")
            raise CommandError(f"ERR Rewriting config file: {error.strerror}".encode()) from error
        self.notice("CONFIG REWRITE executed with success.")
        for hook in self.on_rewritten:
            hook()


def _settable(
    pairs: Sequence[tuple[bytes, bytes]], allow_protected: bool, loading: bool
) -> list[Directive[Any]]:
    """The directives in a CONFIG SET; each must be known, mutable and named once. Raises CommandError."""
    directives: dict[bytes, Directive[Any]] = {}  # a name and its alias are not duplicates; the last counts
    for name, _ in pairs:
        directive = BY_NAME.get(name.lower())
        if directive is None:
            raise CommandError(b"ERR Unknown option or number of arguments for CONFIG SET - '%s'" % name)
        if not directive.mutable:
            raise _failed(name, "can't set immutable config")
        if directive.protected and not allow_protected:
            raise _failed(name, "can't set protected config")
        if directive.deny_loading and loading:
            raise CommandError(b"LOADING Redis is loading the dataset in memory")
        if name.lower() in directives:
            raise _failed(name, "duplicate parameter")
        directives[name.lower()] = directive
    return list(directives.values())


def _failed(name: bytes, reason: str) -> CommandError:
    return CommandError(
        b"ERR CONFIG SET failed (possibly related to argument '%s') - %s" % (name, os.fsencode(reason))
    )


def _full_name(arg: bytes) -> bytes | None:
    directive = BY_NAME.get(arg)
    if directive is not None:
        return directive.name.encode()
    # A name with a dot belongs to a module.
    return arg if arg in FILE_ONLY or b"." in arg else None
