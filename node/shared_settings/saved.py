"""The file in which a node keeps the cluster's users and settings: nodes.conf.settings, in JSON."""

from __future__ import annotations

import json
import os
from contextlib import suppress

from node.base.folder import Folder, PathIn
from node.config.config import Config
from node.config.directive import ConfigError
from node.config.rewrite import write_text
from node.config.table import CLUSTER_CONFIG_FILE
from node.shared_settings.directives import shareable
from node.shared_settings.entries import DIRECTIVE, Entries, from_json, parts_of
from node.shared_settings.own_files import OwnFiles

SUFFIX = ".settings"


class SavedSettingsError(Exception):
    """The file cannot be read; the text names it."""


class SavedSettings:
    """The entries, and what has become of each on this node. Raises SavedSettingsError.

    An entry is `pending` until it has been applied; that has the reason by name. Then it is `held`, with the
    fingerprint that its name had in the node's own files. An edit of these releases it, and it is in neither.
    """

    def __init__(self, config: Config) -> None:
        nodes_file = config.resolve(config[CLUSTER_CONFIG_FILE])
        self.path = PathIn(Folder(os.path.dirname(nodes_file)), os.path.basename(nodes_file) + SUFFIX)
        self.files = OwnFiles(config)
        self.entries: Entries = {}
        self.held: dict[str, str] = {}
        self.pending: dict[str, str] = {}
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
            document = json.load(file)
            self.entries = from_json(document["entries"])
            self.held, self.pending = dict(document["held"]), dict(document["pending"])
            if not {*self.held, *self.pending} <= self.entries.keys():
                raise ValueError

    def write(self) -> None:
        """Raises OSError."""
        if self.entries:
            document = {"entries": self.entries, "held": self.held, "pending": self.pending}
            write_text(os.fspath(self.path), json.dumps(document).encode())
        elif os.path.exists(self.path):
            os.unlink(self.path)

    def in_force(self, kind: str) -> dict[str, bytes]:
        """The held values of this kind whose names have not been edited in the node's own files."""
        return {
            name: value.encode("latin-1")
            for name, fingerprint in self.held.items()
            if parts_of(name)[0] == kind and fingerprint == self.files.fingerprint(name)
            if (value := self.entries[name].value) is not None
        }

    def restore_directives(self) -> None:
        """Overrides the configuration that has just been read, before any service uses it."""
        for name, text in self.in_force(DIRECTIVE).items():
            try:
                directive = shareable(parts_of(name)[1])
                self._config.store(directive, directive.parse_text(text, self._config[directive]))
            except ConfigError as refused:
                self.put_off(name, refused.reason)

    def put_off(self, name: str, reason: str) -> None:
        self.held.pop(name, None)
        self.pending[name] = reason
