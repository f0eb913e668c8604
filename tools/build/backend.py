"""Builds Shoal as setuptools does, and brings a C compiler where there is none."""

from __future__ import annotations

from typing import Any

from compiler import missing_compiler
from setuptools import build_meta
from setuptools.build_meta import *  # noqa: F403  the hooks of PEP 517 and 660


def get_requires_for_build_wheel(config_settings: Any = None) -> list[str]:
    return [*build_meta.get_requires_for_build_wheel(config_settings), *missing_compiler()]


def get_requires_for_build_editable(config_settings: Any = None) -> list[str]:
    return [*build_meta.get_requires_for_build_editable(config_settings), *missing_compiler()]
