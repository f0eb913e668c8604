"""What a local node's file held when the node last read or wrote it, to tell edits from outdated lines.

A file and its running node can disagree because the file was edited, or because the node was changed. Only a
comparison with this third version says which. It is kept as digests in the node's directory, since old
passwords must not stay there.
"""

import hashlib
import json
import os
import time
from contextlib import suppress
from dataclasses import asdict, dataclass
from functools import partial
from pathlib import Path

from ctl.errors import CtlError
from ctl.local.execute.node_conf import lines_by_name
from ctl.local.execute.node_files import read_text, settings_files


@dataclass(frozen=True, slots=True)
class Baseline:
    """A node.conf's digests, by directive or `user NAME`, after the node's `saves` uses of it by `at_s`."""

    digests: dict[str, str]
    saves: int
    at_s: float

    def edits(self, text: str) -> set[str]:
        """The directives and users that `text` adds, changes or removes."""
        return {name for name, _ in _digests(text).items() ^ self.digests.items()}


def _digests(text: str) -> dict[str, str]:
    return {
        name: hashlib.sha256(os.fsencode("\n".join(lines))).hexdigest()
        for name, lines in lines_by_name(text).items()
    }


def _place(home: Path, file: Path) -> Path:
    return home / f".{file.name}.baseline"


def read_baseline(home: Path, file: Path) -> Baseline | None:
    """The recorded baseline of `file`, or None, as for a node that an earlier ctl has started."""
    try:
        return Baseline(**json.loads(_place(home, file).read_text()))
    except OSError, ValueError, TypeError:
        return None


def is_edited(conf: Path, directive: str) -> bool:
    """Whether a node.conf has changed this directive since its baseline. Raises CtlError."""
    baseline = read_baseline(conf.parent, conf)
    return baseline is not None and directive in baseline.edits(read_text(conf))


def write_baseline(home: Path, file: Path, text: str, saves: int) -> None:
    """A full disk leaves no baseline, and keeps no node from starting or stopping."""
    with suppress(OSError), open(_place(home, file), "w", opener=partial(os.open, mode=0o600)) as place:
        json.dump(asdict(Baseline(_digests(text), saves, time.time())), place)


def record_start(conf: Path) -> None:
    """Records the files that a node is about to read. The node itself reports one that is unreadable."""
    with suppress(CtlError):
        for file in settings_files(conf):
            write_baseline(conf.parent, file, read_text(file), 0)
