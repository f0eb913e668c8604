"""Fits a node's file to the server that is about to read it.

Other servers refuse the directives of the durable mode. A standalone Shoal server whose file names no
persistence would turn its AOF on, which an upgrade must not do.

Newer versions of Redis refuse a bus without TLS unless `cluster-bus-port-protected-mode` is `no`, and servers
that do not know it refuse the line. Versions do not tell them apart, because of backports and development
builds. So the program is asked, with arguments that make it exit before it opens anything.

Shoal's nodes protect their bus with the cluster's key, so only the operator may give them a `no`.
"""

import re
import subprocess
from collections.abc import Iterable, Sequence
from contextlib import suppress
from functools import cache, partial
from pathlib import Path

from ctl.core.plan.engines import BUS_PROTECTION
from ctl.errors import CtlError
from ctl.local.execute.node_conf import unquoted
from ctl.local.execute.node_files import put, read_directives, read_text
from ctl.local.execute.prefork import OWN_SERVER
from ctl.roles.plan.durable import CONFIRMED, POLICY
from ctl.roles.plan.modes import CACHE

ANSWER_TIMEOUT_S = 20.0
_WAIVER = re.compile(rf"""(?im)^[ \t]*{BUS_PROTECTION}[ \t]+["']?no["']?[ \t\r]*$\n?""")
_OF_THE_MODE = re.compile(rf"(?im)^[ \t]*({CACHE}|{CONFIRMED}|{POLICY})[ \t].*\n?")
_OWN_WAIVER = f"{BUS_PROTECTION} no\n"


def fit_files(confs: Iterable[Path], server: Sequence[str]) -> None:
    """For the bus, gives Redis a `no` above the heading, and takes it back for Shoal. A `yes` always stays.

    The node itself reports a file that cannot be read, or that could not be changed.
    """
    knows = cache(partial(_knows_directive, server))
    is_shoal = cache(
        lambda: server == OWN_SERVER or b"shoal_version" in (_output(server, "--version") or b"")
    )
    for conf in confs:
        with suppress(CtlError):
            text, given = read_text(conf), {n: unquoted(value).lower() for n, value in read_directives(conf)}
            if _OF_THE_MODE.search(text) and not is_shoal():
                put(conf, text := _OF_THE_MODE.sub("", text))
            elif (
                not given.keys() & {"cluster-enabled", "sentinel", "include", "appendonly", CACHE}
                and is_shoal()
            ):
                put(conf, text := f"{text}\nappendonly no\n")
            is_plain = given.get("cluster-enabled") == "yes" and given.get("tls-cluster") != "yes"
            if text.startswith(f"{_OWN_WAIVER}# Written by ctl") and is_shoal():
                put(conf, text.removeprefix(_OWN_WAIVER))
            elif BUS_PROTECTION not in given and is_plain and not is_shoal() and knows():
                put(conf, _OWN_WAIVER + text)
            elif given.get(BUS_PROTECTION) == "no" and not is_shoal() and knows() is False:
                put(conf, _WAIVER.sub("", text))


def _knows_directive(server: Sequence[str]) -> bool | None:
    """Whether the server knows the directive; None if it gives no answer.

    Redis 8 reports an unknown directive late, hence the bad port.
    """
    output = _output(server, f"--{BUS_PROTECTION}", "unsure", "--port", "none")
    return None if output is None else b"'yes' or 'no'" in output


def _output(server: Sequence[str], *args: str) -> bytes | None:
    try:
        done = subprocess.run(
            [*server, *args],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=ANSWER_TIMEOUT_S,
            check=False,
        )
    except OSError, subprocess.TimeoutExpired:
        return None
    return done.stdout + done.stderr
