"""A wheel built from the sdist, installed as a user would, serves a cluster outside the clone."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import sysconfig
import venv
import zipfile
from collections.abc import Callable
from pathlib import Path

import pytest
from redis.cluster import RedisCluster

from programs import program

ROOT = Path(__file__).parents[2]
DEADLINE_S = 1200.0  # a machine may be shared by many
PIP = ("-m", "pip", "--disable-pip-version-check", "install", "--quiet")
PACKAGES = ("celery==5.7.0", "django==5.2.20", "redis", "rq==3.1.0")
NODE_PACKAGES = ("bullmq@6.9.0", "ioredis@6.2.0")
SEARCH_PACKAGES = {  # by file of scenarios; they need different releases of RedisVL
    "search_scenarios.py": (
        "redisvl==0.30.0", "redis==8.2.1", "redis-om==1.2.0", "langchain-core==1.9.6",
        "langchain-redis==0.2.6", "langgraph==1.3.6", "langgraph-checkpoint==4.4.2",
        "langgraph-checkpoint-redis==0.5.2",
    ),
    "llama_index_scenarios.py": (
        "redisvl==0.4.1", "redis==5.3.1", "llama-index-core==0.14.26",
        "llama-index-vector-stores-redis==0.9.0",
    ),
}  # fmt: skip
USERS_TEST = """
import redis
from shoal.testing import Node

def test_api():
    with Node() as node:
        assert redis.Redis.from_url(node.url).ping()

def test_fixtures(shoal_node, shoal_cluster, shoal_sentinel):
    assert redis.Redis.from_url(shoal_node.url).ping()
    assert redis.Sentinel(shoal_sentinel.addresses).master_for(shoal_sentinel.name).ping()
    redis.RedisCluster.from_url(shoal_cluster.url).set("user:1", "Ada")
    shoal_cluster.primary_of("user:1").kill()
    shoal_cluster.settle()
    assert redis.RedisCluster.from_url(shoal_cluster.url).get("user:1") == b"Ada"
"""


def run(*args: str | Path, cwd: Path) -> str:
    """Without what the tests' own environment sets. Output and errors; the command must end well."""
    environment = {
        name: value for name, value in os.environ.items() if name not in ("PYTHONPATH", "VIRTUAL_ENV")
    }
    ended = subprocess.run(
        args, cwd=cwd, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
        text=True, timeout=DEADLINE_S, check=False,
    )  # fmt: skip
    assert ended.returncode == 0, ended.stdout
    return ended.stdout


@pytest.fixture(scope="module")
def built(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with both. pip builds the wheel from the sdist, as it does when it installs the sdist."""
    directory = tmp_path_factory.mktemp("dist")
    run(sys.executable, "-m", "build", "--sdist", "--outdir", directory, ROOT, cwd=directory)
    [sdist] = directory.glob("shoal-*.tar.gz")
    run(sys.executable, "-m", "pip", "wheel", "--quiet", "--no-deps", sdist, cwd=directory)
    return directory


@pytest.fixture(scope="module")
def scratch(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The commands of an environment with nothing in it but pip."""
    directory = tmp_path_factory.mktemp("scratch")
    venv.create(directory, with_pip=True, symlinks=True)
    return directory / "bin"


@pytest.mark.slow
def test_the_wheel_has_the_compiled_modules_and_is_for_this_platform(built: Path) -> None:
    [wheel] = built.glob("*.whl")
    with zipfile.ZipFile(wheel) as archive:
        compiled = {name.partition(".")[0] for name in archive.namelist() if name.endswith(".so")}
    sources = (ROOT / "node").rglob("*.pyx")
    assert compiled == {str(source.relative_to(ROOT).with_suffix("")) for source in sources}
    python, abi, platform = wheel.stem.split("-")[-3:]
    assert python == abi == f"cp{sys.version_info.major}{sys.version_info.minor}"
    assert platform == sysconfig.get_platform().replace("-", "_")


@pytest.mark.slow
def test_an_installed_shoal_serves_a_cluster(
    built: Path, scratch: Path, tmp_path: Path, free_port: Callable[[], int]
) -> None:
    [package] = built.glob("shoal-*.whl")
    constraints = ("--constraint", str(ROOT / "constraints.txt"))
    run(scratch / "python", *PIP, *constraints, package, "pytest", "redis", cwd=tmp_path)
    for foreign in ("node", "gossip", "ctl"):  # modules of the user's own, in the folder where they work
        (tmp_path / f"{foreign}.py").write_text("raise SystemExit('the wrong module')\n")
    run(scratch / "shoal-node", "--version", cwd=tmp_path)
    page = (
        "from importlib.resources import files; print((files('ctl.dashboard') / 'page/index.html').is_file())"
    )
    assert run(scratch / "python", "-P", "-c", page, cwd=tmp_path).strip() == "True"
    (tmp_path / "test_user.py").write_text(USERS_TEST)
    assert "2 passed" in run(scratch / "pytest", "test_user.py", cwd=tmp_path)
    shape = ("--nodes", "3", "--replicas", "0", "--base-port", str(free_port()), "--yes")
    reported = run(scratch / "shoal", "cluster", "create", *shape, cwd=tmp_path)
    try:
        assert "cluster ok · 3 primaries" in reported
        port = int(reported.partition("127.0.0.1:")[2].split()[0])
        with RedisCluster(host="127.0.0.1", port=port) as client:
            client.set("greeting", "hello")
            assert client.get("greeting") == b"hello"
            assert client.eval("return redis.call('GET', KEYS[1])", 1, "greeting") == b"hello"
    finally:
        run(scratch / "ctl", "cluster", "destroy", "--yes", cwd=tmp_path)
    run(scratch / "python", "-m", "pip", "uninstall", "--quiet", "--yes", "shoal", cwd=tmp_path)


@pytest.mark.slow
@pytest.mark.needs("node", "npm", "redis-cli")
def test_applications_do_their_jobs_through_one_address(built: Path, scratch: Path, tmp_path: Path) -> None:
    project = shutil.copytree(Path(__file__).with_name("applications"), tmp_path / "project")
    constraints = ("--constraint", str(ROOT / "constraints.txt"))
    run(scratch / "python", *PIP, *constraints, *built.glob("*.whl"), "pytest", *PACKAGES, cwd=project)
    run(
        program("npm"),
        "install",
        "--prefix",
        project,
        "--ignore-scripts",
        "--no-audit",
        *NODE_PACKAGES,
        cwd=project,
    )
    assert "6 passed" in run(scratch / "pytest", "scenarios.py", cwd=project)


@pytest.mark.slow
@pytest.mark.parametrize("scenarios", SEARCH_PACKAGES)
def test_search_libraries_do_their_jobs(scenarios: str, built: Path, tmp_path: Path) -> None:
    project = shutil.copytree(Path(__file__).with_name("applications"), tmp_path / "project")
    venv.create(tmp_path / "venv", symlinks=True)
    python, packages = tmp_path / "venv/bin/python", ("pytest", *SEARCH_PACKAGES[scenarios])
    run(python, ROOT / "tools/build/install", "--no-compile", *built.glob("*.whl"), *packages, cwd=project)
    assert "skipped" not in run(python, "-m", "pytest", scenarios, cwd=project)
