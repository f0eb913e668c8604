"""Declares the Cython modules of `node`. tools/build/README.md describes how they are built."""

from __future__ import annotations

import os
import sys
from pathlib import Path

from setuptools import Extension, setup

sys.path.insert(0, str(Path(__file__).parent / "tools/build"))
from interpreter import check_python
from sources import all_sources, headers_of, module_name


def extensions() -> list[Extension]:
    return [
        Extension(module_name(path), [str(path)], sorted({str(file.parent) for file in headers_of(path)}))
        for path in all_sources()
    ]


def main() -> None:
    check_python()
    if "SHOAL_COMPILED_APART" in os.environ:  # by the Makefile, while pip makes the editable installation
        setup()
    elif os.environ.get("SHOAL_PLAIN_BUILD"):
        from plain_build import BUILD_BASE, PlainBuild

        options = {"build": {"build_base": BUILD_BASE}}
        setup(ext_modules=extensions(), cmdclass={"build_ext": PlainBuild}, options=options)
    else:
        from fast_build import FastBuild

        setup(ext_modules=extensions(), cmdclass={"build_ext": FastBuild})


if __name__ == "__main__":
    main()
