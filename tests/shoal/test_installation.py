"""The wheel of `make wheel` installs without a compiler and serves. The sdist builds the same files."""

import os
import platform
import re
import runpy
import shutil
import subprocess
import sys
import sysconfig
import venv
import zipfile
from collections.abc import Callable, Iterable
from contextlib import chdir
from itertools import permutations
from pathlib import Path

import pytest
from redis.cluster import RedisCluster

from programs import program

ROOT = Path(__file__).parents[2]
DEADLINE_S = 1200.0  # a machine may be shared by many
INSTALL = (ROOT / "tools/build/install", "--no-compile")
CONSTRAINTS = ("--constraint", ROOT / "constraints.txt")
SO = sysconfig.get_config_var("EXT_SUFFIX")
PACKAGES = ("celery==5.7.0", "django==6.1.4", "redis", "rq==3.1.0")
NODE_PACKAGES = ("bullmq@6.9.14", "ioredis@6.2.0", "redis@6.4.0")
IOVALKEY = "iovalkey@0.4.0"
SEARCH_PACKAGES = {  # by file of scenarios; they need different releases of RedisVL
    "search_scenarios.py": (
        "redisvl==0.30.0", "redis==8.2.1", "redis-om==1.2.0", "langchain-core==1.9.9",
        "langchain-redis==0.2.6", "langgraph==1.3.7", "langgraph-checkpoint==4.4.2",
        "langgraph-checkpoint-redis==0.5.2",
    ),
    "llama_index_scenarios.py": (
        "redisvl==0.4.1", "redis==5.3.1", "llama-index-core==0.14.26",
        "llama-index-vector-stores-redis==0.9.0",
    ),
}  # fmt: skip
WHEEL_SCENARIOS = Path(__file__).with_name("applications") / "wheel_scenarios.py"


def run(*args: str | Path, cwd: Path, **variables: str) -> str:
    """Without what the tests' own environment sets. Output and errors; the command must end well."""
    environment = {
        name: value
        for name, value in os.environ.items()
        if name not in ("PYTHONPATH", "VIRTUAL_ENV", "PYTHONDONTWRITEBYTECODE")
    }
    ended = subprocess.run(
        args, cwd=cwd, env=environment | variables, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
        text=True, timeout=DEADLINE_S, check=False,
    )  # fmt: skip
    assert ended.returncode == 0, ended.stdout
    return ended.stdout


def files_of(wheel: Path) -> set[str]:
    with zipfile.ZipFile(wheel) as archive:
        return {entry.filename for entry in archive.infolist() if not entry.is_dir()}


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("wheel")
    run(ROOT / "tools/build/wheel", sys.executable, directory, cwd=ROOT)
    [built] = directory.iterdir()
    return built


@pytest.fixture(scope="module")
def sdist(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("sdist")
    run(
        sys.executable, "-m", "build", "--sdist", "--no-isolation", "--outdir", directory, ROOT, cwd=directory
    )
    [built] = directory.iterdir()
    return built


@pytest.fixture
def unpacked(sdist: Path, tmp_path: Path) -> Path:
    run("tar", "-xzf", sdist, cwd=tmp_path)
    return tmp_path / sdist.name.removesuffix(".tar.gz")


@pytest.fixture(scope="module")
def inputs() -> dict[Path, set[Path]]:
    """The files that each Cython module of the clone is made of."""
    sources = runpy.run_path(str(ROOT / "tools/build/sources.py"))
    with chdir(ROOT):
        return {source: sources["used_by"](source) for source in sources["all_sources"]()}


def copy_compiled(sources: Iterable[Path], directory: Path) -> None:
    """Copies the clone's compiled modules. The copies are new, so a build takes them as up to date."""
    for source in sources:
        (directory / source.parent).mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / source.with_suffix(SO), directory / source.parent)


def assert_serves(packages: Path, directory: Path) -> None:
    scenarios = shutil.copy(WHEEL_SCENARIOS, directory)
    command = (sys.executable, "-m", "pytest", f"{scenarios}::test_lua_over_tls")
    assert "1 passed" in run(*command, cwd=directory, PYTHONPATH=str(packages))


def precompile(project: Path, inputs: dict[Path, set[Path]]) -> Path:
    """Leaves to a build only the shortest module that includes one of our headers. Returns its folder."""
    *_, shortest = (source for source, files in inputs.items() if any(file.suffix == ".h" for file in files))
    built = project / f"build/lib.{sysconfig.get_platform()}-{sys.implementation.cache_tag}"
    copy_compiled(inputs.keys() - {shortest}, built)
    return built


@pytest.fixture(scope="module")
def scratch(tmp_path_factory: pytest.TempPathFactory, wheel: Path) -> Path:
    """The commands of an environment that got the wheel with no compiler, and nothing from pip's cache."""
    directory = tmp_path_factory.mktemp("scratch")
    venv.create(directory, symlinks=True)
    commands, packages = directory / "bin", (wheel, "pytest", "redis", "trustme")
    options = (*CONSTRAINTS, "--no-cache-dir", "--use-pep517")
    if sys.version_info >= (3, 15):  # lz4 has no wheel for it, as docs/quick-start.md says
        run(commands / "python", *INSTALL, *options, "lz4", cwd=directory, PYLZ4_USE_SYSTEM_LZ4="0")
    run(
        commands / "python",
        *INSTALL,
        *options,
        *packages,
        cwd=directory,
        PATH=str(commands),
        CC="no-compiler",
    )
    return commands


@pytest.mark.slow
def test_the_wheel_has_the_compiled_modules_and_is_for_manylinux(wheel: Path) -> None:
    compiled = {name.removesuffix(SO) for name in files_of(wheel) if ".so" in Path(name).suffixes}
    sources = (ROOT / "node").rglob("*.pyx")
    assert compiled == {str(source.relative_to(ROOT).with_suffix("")) for source in sources}
    python, abi, platforms = wheel.stem.split("-")[-3:]
    assert python == abi == f"cp{sys.version_info.major}{sys.version_info.minor}"
    assert re.search(rf"manylinux_2_\d+_{platform.machine()}", platforms)


@pytest.mark.slow
def test_pip_builds_the_same_files_from_the_sdist(
    unpacked: Path, wheel: Path, inputs: dict[Path, set[Path]], tmp_path: Path
) -> None:
    """The sdist has every source."""
    sources = [
        file.relative_to(ROOT) for end in ("pyx", "pxd", "h") for file in ROOT.glob(f"node/**/*.{end}")
    ]
    assert [file for file in sources if not (unpacked / file).exists()] == []
    built = precompile(unpacked, inputs)
    for orphan in (f"node/moved{SO}", "node/moved.py"):
        (built / orphan).touch()
    run(sys.executable, "-m", "pip", "wheel", "--quiet", "--no-deps", unpacked, cwd=tmp_path)
    [from_sdist] = tmp_path.glob("*.whl")
    assert files_of(from_sdist) == files_of(wheel)


@pytest.mark.slow
def test_the_files_that_the_dockerfile_copies_build_a_node_that_serves(
    inputs: dict[Path, set[Path]], tmp_path: Path
) -> None:
    project, installed = tmp_path / "src", tmp_path / "installed"
    ignored = re.findall(r"^\*\*/(.*)", (ROOT / ".dockerignore").read_text(), re.M)
    builder = (ROOT / "deploy/Dockerfile").read_text().split("\nFROM ")[1]
    for *patterns, target in map(str.split, re.findall(r"^COPY (.*)", builder, re.M)):
        (project / target).mkdir(parents=True, exist_ok=True)
        for source in (path for pattern in patterns for path in ROOT.glob(pattern)):
            if source.is_dir():
                shutil.copytree(
                    source, project / target, ignore=shutil.ignore_patterns(*ignored), dirs_exist_ok=True
                )
            else:
                shutil.copy(source, project / target)
    assert [file for files in inputs.values() for file in files if not (project / file).exists()] == []
    precompile(project, inputs)
    run(
        sys.executable,
        *INSTALL,
        "--no-deps",
        "--no-build-isolation",
        "--target",
        installed,
        project,
        cwd=tmp_path,
    )
    assert (installed / "ctl/dashboard/page/index.html").is_file()
    assert_serves(installed, tmp_path)


@pytest.mark.slow
def test_modules_of_the_plain_build_serve(
    unpacked: Path, inputs: dict[Path, set[Path]], tmp_path: Path
) -> None:
    """Builds the modules that use each other's declarations, and takes the others from the clone.

    With plain Cython a module also imports what unused inline functions call, which may close a cycle.
    """
    mutual = {
        one
        for one, other in permutations(inputs, 2)
        if other.with_suffix(".pxd") in inputs[one] and one.with_suffix(".pxd") in inputs[other]
    }
    assert mutual
    copy_compiled(inputs.keys() - mutual, unpacked)
    for shortcut in ("translate.py", "effort.py"):
        (unpacked / "tools/build" / shortcut).unlink()
    names = ",".join(".".join(source.with_suffix("").parts) for source in mutual)
    build = ("setup.py", "--quiet", "build_ext", "--inplace", "--only", names)
    run(sys.executable, *build, cwd=unpacked, SHOAL_PLAIN_BUILD="yes", CFLAGS="-O0 -g0 -fwrapv")
    assert_serves(unpacked, tmp_path)


@pytest.mark.slow
def test_an_installed_shoal_serves_a_cluster(
    scratch: Path, tmp_path: Path, free_port: Callable[[], int]
) -> None:
    for foreign in ("node", "gossip", "ctl"):  # modules of the user's own, in the folder where they work
        (tmp_path / f"{foreign}.py").write_text("raise SystemExit('the wrong module')\n")
    run(scratch / "shoal-node", "--version", cwd=tmp_path)
    for name in ("dashboard/page/index.html", "CHANGELOG.md"):
        exists = f"from importlib.resources import files; print((files('ctl') / '{name}').is_file())"
        assert run(scratch / "python", "-P", "-c", exists, cwd=tmp_path).strip() == "True"
    scenarios = shutil.copy(WHEEL_SCENARIOS, tmp_path)
    assert "3 passed" in run(scratch / "pytest", scenarios, cwd=tmp_path, PYTHONPATH=str(tmp_path))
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


@pytest.mark.slow
@pytest.mark.needs("node", "npm", "redis-cli")
def test_applications_do_their_jobs_through_one_address(scratch: Path, tmp_path: Path) -> None:
    project = shutil.copytree(Path(__file__).with_name("applications"), tmp_path / "project")
    pins = tmp_path / "constraints.txt"  # Celery pins an older dateutil, which Shoal accepts too
    pins.write_text((ROOT / "constraints.txt").read_text().replace("\npython-dateutil", "\n#"))
    run(scratch / "python", *INSTALL, "--constraint", pins, *PACKAGES, cwd=project)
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
    assert "6 passed" in run(scratch / "pytest", "kill_scenarios.py", cwd=project)
    assert "4 passed" in run(scratch / "pytest", "link_scenarios.py", cwd=project)
    assert "8 passed" in run(scratch / "pytest", "command_scenarios.py", cwd=project)


@pytest.mark.slow
@pytest.mark.needs("node", "npm", "php", "ruby")
def test_cluster_clients_of_other_languages_use_a_proxy_port(scratch: Path, tmp_path: Path) -> None:
    scenarios = shutil.copy(WHEEL_SCENARIOS.with_name("cluster_client_scenarios.py"), tmp_path)
    run("npm", "install", "--prefix", tmp_path, "--ignore-scripts", "--no-audit", IOVALKEY, cwd=tmp_path)
    assert "6 passed" in run(scratch / "pytest", scenarios, cwd=tmp_path)


@pytest.mark.slow
@pytest.mark.parametrize("scenarios", SEARCH_PACKAGES)
def test_search_libraries_do_their_jobs(scenarios: str, wheel: Path, tmp_path: Path) -> None:
    project = shutil.copytree(Path(__file__).with_name("applications"), tmp_path / "project")
    venv.create(tmp_path / "venv", symlinks=True)
    python, packages = tmp_path / "venv/bin/python", ("pytest", *SEARCH_PACKAGES[scenarios])
    # The adapters of LangChain and LlamaIndex declare no Python after 3.13.
    run(python, *INSTALL, "--ignore-requires-python", wheel, *packages, cwd=project)
    assert "skipped" not in run(python, "-m", "pytest", scenarios, cwd=project)
