"""What the fast and the plain build have in common."""

from __future__ import annotations

from compiler import build_environment, choose_compiler, python_headers
from interpreter import check_cython
from setuptools.command.build_ext import build_ext
from sources import remove_orphans

# A replica repeats its primary's computations, perhaps on another processor. Compilers would round a * b + c
# only once where there is an instruction for it, and ARM Linux would have an unsigned char.
SAME_RESULTS = ["-ffp-contract=off", "-fsigned-char"]


class BaseBuild(build_ext):
    """Selects the modules and the compiler, and removes modules whose source is gone."""

    user_options = [
        *build_ext.user_options,
        ("only=", None, "build only these modules, separated by commas"),
    ]

    def initialize_options(self) -> None:
        super().initialize_options()
        self.only = None

    def finalize_options(self) -> None:
        super().finalize_options()
        if self.only:
            by_name = {extension.name: extension for extension in self.extensions}
            self.extensions = [by_name[name] for name in self.only.split(",")]

    def run(self) -> None:
        choose_compiler()  # no earlier: pip runs setup.py to ask whether it must install one
        self.include_dirs += python_headers()
        check_cython(build_environment())
        remove_orphans(self.build_lib)
        super().run()
