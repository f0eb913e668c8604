"""Which package brings a C compiler where there is none: `ziglang` on PyPI is one in a wheel."""

from __future__ import annotations

import os
import shlex
import shutil
import sysconfig

ZIG = "ziglang==0.16.0"


def missing_compiler() -> list[str]:
    """The package, or nothing where there is a compiler."""
    command = shlex.split(os.environ.get("CC") or sysconfig.get_config_var("CC") or "cc")[0]
    return [] if shutil.which(command) else [ZIG]
