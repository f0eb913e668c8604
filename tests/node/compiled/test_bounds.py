"""No compiled module reads or writes outside of the memory that it was given, or after it gave it back."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from sanitized import COMPILED, ROOT, Sanitized


@pytest.mark.slow
def test_all_tests_of_compiled_modules_under_address_sanitizer(tmp_path: Path) -> None:
    sources = (ROOT / COMPILED).glob("**/*.pyx")
    modules = [str(path.relative_to(ROOT / COMPILED).with_suffix("")) for path in sources]
    folders = [str(ROOT / "tests/node" / name) for name in ("compiled", "scripting")]
    sanitized = Sanitized(tmp_path, "address", modules)
    words = ("-m", "pytest", "-p", "no:cacheprovider", "-m", "not slow", *folders)
    tests = sanitized.start(*words, cwd=ROOT, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    output, _ = tests.communicate()
    assert sanitized.reports() == ""
    assert tests.returncode == 0, output.decode()
