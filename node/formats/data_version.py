"""How far a node's data goes. Its data files record that, and INFO shows it for the loaded file.

    snapshot   the run ID of the process that saved it, and that run's count of changes
    AOF        a random ID, and the bytes appended since it got that ID. Both last through restarts and
               rewrites. Only the base records them, since the increments' sizes give the rest

So a node has restarted with its latest file if the loaded version `covers` the one that it had before.
The text is `<id>-<count>`, in an aux field or an annotation. Other servers skip both.
"""

import re
from typing import NamedTuple

VERSION_FIELD, VERSION_TAG = b"shoal-data-version", b"DATA-VERSION:"  # in an RDB file; in a base of commands

_text = re.compile(r"([0-9a-f]{40})-([0-9]{1,19})").fullmatch


class DataVersion(NamedTuple):
    """The default is for no file, or one that records no version."""

    id: str = "0" * 40
    offset: int = 0

    @classmethod
    def parse(cls, text: str | bytes) -> DataVersion:
        found = _text(text if isinstance(text, str) else text.decode("latin-1"))
        return cls(found[1], int(found[2])) if found else cls()

    def __str__(self) -> str:
        return f"{self.id}-{self.offset}"

    def plus(self, count: int) -> DataVersion:
        return self._replace(offset=self.offset + count)

    def covers(self, earlier: DataVersion) -> bool:
        return self.id == earlier.id and self.offset >= earlier.offset
