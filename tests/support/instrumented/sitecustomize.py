"""Python imports this at its start when a `python` of tests/support/sanitized.py runs it.

The file is linked into the folder of that script, beside links to the instrumented modules.
"""

import ctypes
import os
import sys
from importlib.machinery import ModuleSpec
from importlib.util import spec_from_file_location

FOLDER = os.path.dirname(__file__)


class InstrumentedFirst:
    """Finds the instrumented build of a module, if there is one."""

    @staticmethod
    def find_spec(name: str, *_: object) -> ModuleSpec | None:
        file = f"{FOLDER}/modules/{name}.so"
        return spec_from_file_location(name, file) if os.path.exists(file) else None


sys.meta_path.insert(0, InstrumentedFirst)

# Children that run Python are instrumented too. Other programs, such as redis-server, are not.
sys.executable = f"{FOLDER}/python"
os.environ["PYTHONPATH"] = os.environ["PYTHONPATH"].removeprefix(FOLDER).removeprefix(":")
for library in os.environ.pop("LD_PRELOAD").split(":"):
    # Each of gcc's libraries has a report file of its own, and the option `log_path` reaches only the first.
    name = os.path.basename(library).partition(".")[0]
    ctypes.CDLL(library)["__sanitizer_set_report_path"](f"{FOLDER}/report-{name}".encode())
