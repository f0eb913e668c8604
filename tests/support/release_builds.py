"""Built source trees of releases, for tests that run their nodes.

They are kept by commit in build/releases, or in the folder that SHOAL_RELEASES names. One that is missing is
built from git's history, unoptimised. It takes this clone's compiled modules where their sources are equal.
"""

import os
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path
from tempfile import TemporaryDirectory

ROOT = Path(__file__).parents[2]
BUILDS = Path(os.environ.get("SHOAL_RELEASES", ROOT / "build/releases")).absolute()
_LIST_INPUTS = """
import sys
sys.path.insert(0, "tools/build")
from sources import all_sources, used_by
for source in all_sources():
    print(source, *used_by(source))
"""
_NO_ATTRIBUTES = "'-Doptimize(level)='"  # with which tools/build/effort.py optimises single functions


def built_release(commit: str) -> Path:
    if not (BUILDS / commit).exists():
        BUILDS.mkdir(parents=True, exist_ok=True)
        with TemporaryDirectory(dir=BUILDS) as scratch:
            archive, tree = Path(scratch, "source.tar"), Path(scratch, commit)
            subprocess.run(
                ["git", "archive", f"--prefix={commit}/", "-o", archive, commit], cwd=ROOT, check=True
            )
            subprocess.run(["tar", "xf", archive], cwd=scratch, check=True)
            _build(tree)
            if not (BUILDS / commit).exists():  # another process may have been faster
                tree.rename(BUILDS / commit)
    return BUILDS / commit


def _build(tree: Path) -> None:
    changed = []
    for line in subprocess.check_output(
        [sys.executable, "-c", _LIST_INPUTS], cwd=tree, text=True
    ).splitlines():
        source, *inputs = map(Path, line.split())
        module = source.with_suffix(sysconfig.get_config_var("EXT_SUFFIX"))
        if (ROOT / module).exists() and all(_is_same(tree / each, ROOT / each) for each in inputs):
            shutil.copy(ROOT / module, tree / module)
        else:
            changed.append(".".join(source.with_suffix("").parts))
    if changed:
        command = [
            "setup.py",
            "--quiet",
            "build_ext",
            "--inplace",
            "--unoptimised",
            "--only",
            ",".join(changed),
        ]
        environment = os.environ | {"CPPFLAGS": _NO_ATTRIBUTES}
        subprocess.run([sys.executable, *command], cwd=tree, env=environment, check=True)
        shutil.rmtree(tree / "build")
    subprocess.run([sys.executable, "-m", "compileall", "-q", "node", "gossip", "ctl"], cwd=tree, check=True)


def _is_same(old: Path, new: Path) -> bool:
    return new.exists() and old.read_bytes() == new.read_bytes()
