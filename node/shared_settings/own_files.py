"""What a node's own files say about each directive and user, as fingerprints that reveal an edit.

The command line counts as a file. A name that no file mentions has no fingerprint.
"""

from contextlib import suppress
from hashlib import sha256

from node.acl.user import DEFAULT
from node.config.config import Config
from node.config.file import ConfigFileError, StartupConfig, read_again
from node.config.rewrite import read_text
from node.config.table import ACLFILE, REQUIREPASS
from node.shared_settings.entries import DIRECTIVE, USER, name_of


class OwnFiles:
    """Reads the files as the next start would. While they are unreadable, they count as unchanged."""

    def __init__(self, config: Config) -> None:
        self._config = config
        self._texts: dict[str, bytes] = {}

    def read(self) -> None:
        with suppress(ConfigFileError, OSError):
            self._texts = self._texts_of(read_again(self._config))

    def fingerprint(self, name: str) -> str:
        """As of the last `read`."""
        return sha256(self._texts[name]).hexdigest() if name in self._texts else ""

    def _texts_of(self, startup: StartupConfig) -> dict[str, bytes]:
        texts = {
            name_of(DIRECTIVE, each.name.encode()): each.kind.written(startup.config[each])
            for each in startup.given
        }
        if aclfile := self._config[ACLFILE]:
            lines = [line.split() for line in read_text(self._config.resolve(aclfile)).split(b"\n")]
        else:
            lines = [list(line.args) for line in startup.others.get("user", ())]
        users: dict[str, bytes] = {}
        for args in lines:
            if len(args) > 1 and args[0] == b"user":
                name, rules = name_of(USER, args[1]), args[: args.index(b"#")] if b"#" in args else args
                users[name] = users.get(name, b"") + b" ".join(rules)
        if not aclfile and (password := startup.config[REQUIREPASS]):
            users.setdefault(name_of(USER, DEFAULT), password)
        return texts | users
