"""The build that SHOAL_PLAIN_BUILD selects: `cythonize` and setuptools, with no private part of Cython.

It takes longer. Use it with another version of Cython, or to rule out the fast build as the cause of a bug.
"""

from __future__ import annotations

from base_build import SAME_RESULTS, BaseBuild
from compiler import CORES
from Cython.Build import cythonize
from sources import DIRECTIVES

BUILD_BASE = "build/plain"  # apart from the fast build, or each would take the other's modules as up to date


class PlainBuild(BaseBuild):
    def build_extensions(self) -> None:
        translated = cythonize(
            self.extensions, build_dir=f"{BUILD_BASE}/cython", compiler_directives=DIRECTIVES, nthreads=CORES
        )
        for extension, result in zip(self.extensions, translated, strict=True):
            extension.sources, extension.depends = result.sources, result.depends
            extension.extra_compile_args = SAME_RESULTS
        self.parallel = self.parallel or CORES
        super().build_extensions()
