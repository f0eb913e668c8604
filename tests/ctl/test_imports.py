"""ctl.imports: slow modules are imported only when they are used."""

import subprocess
import sys

PROGRAM = """
import sys
from ctl.cli import _load
from ctl.imports import RARELY_USED

for verb in ("cluster status", "cluster check", "cluster explain", "shell"):
    _load(verb)
assert not sys.modules.keys() & {*RARELY_USED, "ctl.sentinel.execute.local"}

from ctl.core.execute.connect.tls import ssl as deferred
error = deferred.SSLError
assert error is sys.modules["ssl"].SSLError and sys.modules["ssl"] is not deferred
"""


def test_the_reading_verbs_defer_the_slow_modules_until_they_use_them() -> None:
    done = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
