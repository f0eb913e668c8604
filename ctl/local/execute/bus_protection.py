"""Fits `cluster-bus-port-protected-mode` in a node's file to the server that is about to read it.

Newer versions of Redis refuse a bus without TLS unless that directive is `no`, and servers that do not know
it refuse the line. Versions do not tell them apart, because of backports and development builds. So the
program is asked, with arguments that make it exit before it opens anything.
"""

from __future__ import annotations

import re
import subprocess
from collections.abc import Iterable, Sequence
from contextlib import suppress
from functools import cache, partial
from pathlib import Path

from ctl.errors import CtlError
from ctl.local.execute.node_conf import unquoted
from ctl.local.execute.node_files import put, read_directives, read_text

DIRECTIVE = "cluster-bus-port-protected-mode"
ANSWER_TIMEOUT_S = 20.0
_WAIVER = re.compile(rf"""(?im)^[ \t]*{DIRECTIVE}[ \t]+["']?no["']?[ \t\r]*$\n?""")


def fit_bus_protection(confs: Iterable[Path], server: Sequence[str]) -> None:
    """Gives `server` Shoal's default, `no`. A `yes` always stays, so that no node starts without TLS then.

    The node itself reports a file that cannot be read, or that could not be changed.
    """
    knows = cache(partial(_knows_directive, server))
    for conf in confs:
        with suppress(CtlError):
            given = {name: unquoted(value).lower() for name, value in read_directives(conf)}
            is_plain = given.get("cluster-enabled") == "yes" and given.get("tls-cluster") != "yes"
            if DIRECTIVE not in given and is_plain and knows():
                put(conf, f"{DIRECTIVE} no\n{read_text(conf)}")
            elif given.get(DIRECTIVE) == "no" and knows() is False:
                put(conf, _WAIVER.sub("", read_text(conf)))


def _knows_directive(server: Sequence[str]) -> bool | None:
    """Whether the server knows the directive; None if it gives no answer.

    Redis 8 reports an unknown directive late, hence the bad port.
    """
    try:
        done = subprocess.run(
            [*server, f"--{DIRECTIVE}", "unsure", "--port", "none"],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=ANSWER_TIMEOUT_S,
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired):
        return None
    return b"'yes' or 'no'" in done.stdout + done.stderr
