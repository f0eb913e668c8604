"""deploy/Dockerfile and .dockerignore without an engine: instructions, and that what they copy is there."""

import json
import re
import shlex
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import pytest


@dataclass(frozen=True)
class Instruction:
    name: str
    text: str

    @property
    def json(self) -> list[str]:
        """Of the exec form, which needs no shell: signals reach the program itself."""
        words = json.loads(self.text)
        assert isinstance(words, list)
        return words


@pytest.fixture
def stages(root: Path) -> list[list[Instruction]]:
    """The instructions of each stage, FROM first."""
    text = (root / "deploy" / "Dockerfile").read_text()
    lines = [line for line in text.splitlines() if line.strip() and not line.startswith("#")]
    joined = "\n".join(lines).replace("\\\n", " ")
    found: list[list[Instruction]] = []
    for line in joined.splitlines():
        name, _, rest = line.partition(" ")
        if name == "FROM":
            found.append([])
        if found:
            found[-1].append(Instruction(name, rest.strip()))
    return found


def texts(stage: list[Instruction], name: str) -> list[str]:
    return [instruction.text for instruction in stage if instruction.name == name]


def test_there_are_two_stages_of_one_base(stages: list[list[Instruction]]) -> None:
    """So that what the builder compiles fits the interpreter it is copied to."""
    builder, final = stages
    assert texts(builder, "FROM") == [texts(final, "FROM")[0] + " AS builder"]
    [install] = (text for text in texts(final, "RUN") if "apt-get" in text)
    assert re.findall(r"apt-get install (.*?) &&", install) == ["-y --no-install-recommends haproxy"]


def test_the_image_is_not_built_without_the_compiled_modules(stages: list[list[Instruction]]) -> None:
    install, check = texts(stages[0], "RUN")[0], texts(stages[0], "RUN")[-1]
    assert {"gcc", "libc6-dev"} <= set(shlex.split(install))
    assert check.rpartition(" -c ")[2].strip('"') == "import node.app.node"


def test_both_programs_are_installed(stages: list[list[Instruction]], root: Path) -> None:
    """pyproject.toml declares them, the builder installs them, the final stage has them on its path."""
    final = stages[1]
    assert "--from=builder /opt/shoal /opt/shoal" in texts(final, "COPY")
    assert any(text.startswith("PATH=/opt/shoal/bin:$PATH") for text in texts(final, "ENV"))
    scripts = (root / "pyproject.toml").read_text().partition("[project.scripts]")[2]
    assert re.search(r"^ctl = ", scripts, re.MULTILINE)
    assert re.search(r"^shoal-node = ", scripts, re.MULTILINE)


def test_the_node_runs_without_privileges_and_is_process_1(
    stages: list[list[Instruction]], root: Path
) -> None:
    final = stages[1]
    assert texts(final, "USER") == ["shoal"]
    names = [instruction.name for instruction in final]
    assert names.index("USER") > max(
        position for position, name in enumerate(names) if name in ("RUN", "COPY")
    )
    last = {instruction.name: instruction for instruction in final}
    assert last["ENTRYPOINT"].json == ["start-node"]
    assert "CMD" not in last, "any argument of the user's would replace it"
    assert last["STOPSIGNAL"].text == "SIGTERM"
    assert last["WORKDIR"].text == last["VOLUME"].text == "/data"
    health = last["HEALTHCHECK"].text.rpartition("CMD ")[2]
    for program in (*last["ENTRYPOINT"].json, *json.loads(health)):
        assert (root / "deploy" / "bin" / program).is_file()


def test_what_is_copied_is_there_and_not_ignored(stages: list[list[Instruction]], root: Path) -> None:
    kept = [line[1:] for line in (root / ".dockerignore").read_text().splitlines() if line.startswith("!")]
    sources = set()
    for text in texts(stages[0], "COPY") + texts(stages[1], "COPY"):
        words = [word for word in text.split() if not word.startswith("--chmod")]
        if not words[0].startswith("--from"):
            sources |= {word.rstrip("/") for word in words[:-1]}
    assert sources == set(kept)
    assert all(list(root.glob(source)) for source in sources)


def test_every_package_of_the_project_is_copied(root: Path) -> None:
    packages = {path.parent.name for path in root.glob("*/__init__.py")}
    kept = (root / ".dockerignore").read_text().splitlines()
    assert packages <= {line[1:] for line in kept if line.startswith("!")}


def test_the_standard_library_is_compiled(stages: list[list[Instruction]], tmp_path: Path) -> None:
    """Runs the instruction with a Python that reports a library of three files."""
    [command] = (text for text in texts(stages[1], "RUN") if "compileall" in text)
    for name in ("socket.py", "json/decoder.py", "test/badsyntax.py"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text("(" if "bad" in name else "")
    python = 'python() { if [ "$1" = -c ]; then pwd; else "$0" -I "$@"; fi; }'
    subprocess.run(["sh", "-c", f"{python}; {command}", sys.executable], cwd=tmp_path, check=True)
    assert {path.name.partition(".")[0] for path in tmp_path.rglob("*.pyc")} == {"socket", "decoder"}


def test_the_image_has_the_program_of_the_manuals_uploads(
    stages: list[list[Instruction]], root: Path
) -> None:
    [name] = set(re.findall(r"SHOAL_\w+_WITH='(\S+)", (root / "docs/backups.md").read_text()))
    assert name in texts(stages[0], "RUN")[0].split()
    assert f"--from=builder /usr/bin/{name} /usr/bin/" in texts(stages[1], "COPY")
