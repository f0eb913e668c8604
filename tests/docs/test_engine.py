"""node/engine/README.md shows a file that adds a command. It is compiled as it stands, and used."""

import re
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest
import redis

from waiting import wait_until

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[2]
FILE = re.compile(r"saved as (\w+)\.pyx in `zsets/`:\n\n```cython\n(.*?)^```$", re.MULTILINE | re.DOTALL)
BUILD = """
import sys
from Cython.Build import cythonize
from setuptools import Extension, setup
sys.path.insert(0, "tools/build")
from compiler import choose_compiler, python_headers
from sources import DIRECTIVES
file, name = sys.argv.pop(), sys.argv.pop()
choose_compiler()
made = [Extension(f"node.engine.zsets.{name}", [file], python_headers(), extra_compile_args=["-O0"])]
setup(ext_modules=cythonize(made, include_path=["."], compiler_directives=DIRECTIVES))
"""
START = """
import sys
from node.engine import zsets
zsets.__path__.append(sys.argv.pop())
from node.__main__ import main
main()
"""


def test_the_file_that_adds_a_command_is_all_that_it_takes(
    free_port: Callable[[], int], tmp_path: Path
) -> None:
    page = (ROOT / "node/engine/README.md").read_text()
    [(name, source)] = FILE.findall(page)
    file = tmp_path / f"{name}.pyx"
    file.write_text(source)
    into = ["--build-lib", str(tmp_path), "--build-temp", str(tmp_path / "objects")]
    built = subprocess.run(
        [sys.executable, "-c", BUILD, "build_ext", *into, name, str(file)],
        cwd=ROOT, capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert built.returncode == 0, built.stdout + built.stderr
    port = free_port()
    more = tmp_path / "node/engine/zsets"
    node = subprocess.Popen(
        [sys.executable, "-c", START, "--port", str(port), "--dir", str(tmp_path), "--save", "", str(more)],
        cwd=ROOT, stdout=subprocess.DEVNULL,
    )  # fmt: skip
    try:
        with redis.Redis(port=port) as client:
            wait_until(client.ping, "the node answers", not_yet=redis.ConnectionError)
            client.zadd("scores", {"a": 1.5, "b": 2})
            assert float(client.execute_command("ZTOTAL", "scores")) == 3.5
            assert float(client.execute_command("ZTOTAL", "missing")) == 0
            client.set("text", "x")
            with pytest.raises(redis.ResponseError, match="WRONGTYPE"):
                client.execute_command("ZTOTAL", "text")
            [known] = client.execute_command("COMMAND", "INFO", "ztotal").values()
            assert known["arity"] == 2
    finally:
        node.terminate()
        node.wait()
