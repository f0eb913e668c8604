"""sentinel.conf: read at start, and rewritten whenever the core has something to persist."""

import os
import re
from collections.abc import Iterable, Sequence
from random import Random

from gossip.sentinel.conf import ConfError, Environment, read, written
from node.base.quoting import quote
from node.config.config import Config
from node.config.file import ConfigFileError, ConfigLine
from node.config.rewrite import read_text, write_text
from node.config.table import DIR, REQUIREPASS, SAVE
from node.sentinel.hosts import resolve

_is_plain = re.compile(rb"[!$-&(-\[\]-~]+").fullmatch  # printable, without quotes, backslash and #
_INITIAL_USER = b"\nuser default on nopass sanitize-payload ~* &* +@all\n"
NO_FILE = "Sentinel needs config file on disk to save state. Exiting..."


class ConfFile:
    """Reads and rewrites sentinel.conf.

    Raises ConfigFileError at construction for invalid lines, or when there is no writable file.
    """

    def __init__(self, config: Config, lines: Sequence[ConfigLine], rng: Random, now_ms: int) -> None:
        self._config = config
        if not config.path:
            raise ConfigFileError(NO_FILE)
        if not os.access(config.path, os.W_OK):
            reason = "No such file" if not os.path.exists(config.path) else "it is not writable"
            raise ConfigFileError(f"Sentinel config file {config.path} is not writable: {reason}. Exiting...")
        args = [[arg.decode("utf-8", "surrogateescape") for arg in line.args[1:]] for line in lines]
        try:
            self.state, self.settings = read(args, Environment(resolve, self.is_program), rng, now_ms)
        except ConfError as error:
            raise ConfigFileError(error.reason, lines[error.line]) from None
        config.contribute("sentinel", self._lines)
        config.leave_out(SAVE)

    @property
    def directory(self) -> str:
        """The base of relative script paths, and the scripts' working directory."""
        return self._config[DIR] or os.curdir

    def is_program(self, path: str) -> bool:
        path = os.path.join(self.directory, path)
        return os.access(path, os.X_OK) and os.path.isfile(path)

    def _lines(self) -> Iterable[bytes]:
        return [_line(args) for args in written(self.state, self.settings)]

    def save(self) -> None:
        """Rewrites the file; it is on disk when this returns. Raises OSError."""
        path = self._config.path
        text = self._config.rewritten(read_text(path))
        # That line would override a requirepass that is added later, and a sentinel has no CONFIG SET.
        write_text(path, text if self._config[REQUIREPASS] else text.replace(_INITIAL_USER, b"\n"))


def _line(args: Sequence[str]) -> bytes:
    encoded = [arg.encode("utf-8", "surrogateescape") for arg in args]
    return b" ".join((b"sentinel", *(arg if _is_plain(arg) else quote(arg) for arg in encoded)))
