"""The file in which a node keeps the cluster's users and settings: nodes.conf.settings.

Its first line is a JSON document. A long file gets a further line for each change, with only the names that
it concerns, and is rewritten when these have become many.
"""

import json
import os
from collections.abc import Iterable
from contextlib import suppress
from typing import Any

from node.base.folder import Folder, PathIn
from node.config.config import Config
from node.config.directive import ConfigError, Directive
from node.config.rewrite import write_text
from node.config.table import CLUSTER_CONFIG_FILE
from node.shared_settings.directives import shareable
from node.shared_settings.entries import DIRECTIVE, Entries, from_json, parts_of
from node.shared_settings.own_files import OwnFiles

SUFFIX = ".settings"
SHORT_ENTRIES = 256


class SavedSettingsError(Exception):
    """The file cannot be read; the text names it."""


class SavedSettings:
    """The entries, and what has become of each on this node. Raises SavedSettingsError.

    An entry is `pending` until it has been applied; that has the reason by name. Then it is `held`, with the
    fingerprint that its name had in the node's own files. An edit of these releases it, and it is in neither.
    `ways_in` and `requires_proofs` belong to `node.shared_settings.keys`.
    """

    def __init__(self, config: Config) -> None:
        nodes_file = config.resolve(config[CLUSTER_CONFIG_FILE])
        self.path = PathIn(Folder(os.path.dirname(nodes_file)), os.path.basename(nodes_file) + SUFFIX)
        self.files = OwnFiles(config)
        self.entries: Entries = {}
        self.held: dict[str, str] = {}
        self.pending: dict[str, str] = {}
        self.ways_in: list[str] = []
        self.requires_proofs = False
        self._lines_left = 0  # that may be appended
        self._config = config
        self.files.read()
        try:
            if os.path.isfile(nodes_file) and os.path.getsize(nodes_file):
                self._read()
            elif os.path.exists(self.path):  # this is a new node
                os.unlink(self.path)
        except (OSError, ValueError, LookupError, TypeError) as error:
            raise SavedSettingsError(
                f"Can't read {self.path}: {getattr(error, 'strerror', None) or 'it is corrupt'}. "
                "Remove it to fetch the users and settings from the other nodes."
            ) from None

    def _read(self) -> None:
        with suppress(FileNotFoundError), open(self.path, "rb") as file:
            first, *changes = file.read().split(b"\n")
            for document in map(json.loads, [first, *changes[:-1]]):  # the last is empty, or was cut off
                entries = from_json(document["entries"])
                for name in entries:
                    self.held.pop(name, None)
                self.entries |= entries
                self.held |= dict(document["held"])
                self.pending = dict(document["pending"])
                self.ways_in = list(map(str, document.get("ways_in", self.ways_in)))
                self.requires_proofs |= document.get("requires_proofs") is True
            if not {*self.held, *self.pending} <= self.entries.keys():
                raise ValueError

    def write(self, changed: Iterable[str] | None = None) -> None:
        """Raises OSError. `changed` are the only names whose state differs from the last write."""
        lines_left, self._lines_left = self._lines_left, 0
        if changed is not None and lines_left and os.path.exists(self.path):
            with open(self.path, "ab") as file:
                file.write(self._line({name: self.entries[name] for name in changed if name in self.entries}))
                file.flush()
                os.fsync(file.fileno())
            self._lines_left = lines_left - 1
        elif self.entries:
            line = self._line(self.entries, ways_in=self.ways_in, requires_proofs=self.requires_proofs)
            write_text(os.fspath(self.path), line)
            self._lines_left = len(self.entries) // 2 if len(self.entries) > SHORT_ENTRIES else 0
        elif os.path.exists(self.path):
            os.unlink(self.path)

    def _line(self, entries: Entries, **more: object) -> bytes:
        held = {name: self.held[name] for name in entries if name in self.held}
        return (
            json.dumps({"entries": entries, "held": held, "pending": self.pending, **more}).encode() + b"\n"
        )

    def in_force(self, kind: str) -> dict[str, bytes]:
        """The held values of this kind whose names have not been edited in the node's own files."""
        return {
            name: value.encode("latin-1")
            for name, fingerprint in self.held.items()
            if parts_of(name)[0] == kind and fingerprint == self.files.fingerprint(name)
            if (value := self.entries[name].value) is not None
        }

    def restore_directives(self) -> set[Directive[Any]]:
        """Overrides the configuration that has just been read, before any service uses it."""
        restored = set()
        for name, text in self.in_force(DIRECTIVE).items():
            try:
                directive = shareable(parts_of(name)[1])
                self._config.store(directive, directive.parse_text(text, self._config[directive]))
                restored.add(directive)
            except ConfigError as refused:
                self.put_off(name, refused.reason)
        return restored

    def put_off(self, name: str, reason: str) -> None:
        self.held.pop(name, None)
        self.pending[name] = reason
