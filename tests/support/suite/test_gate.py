"""What CI runs for a change."""

import subprocess
from pathlib import Path

import pytest

from suite.gate import ALWAYS, MIRRORS, ROOT, changed_paths, lanes

EVERYTHING = [*ALWAYS, "costly tests", "sanitize"]
OF_ANY_NODE = {"tests/compat", "tests/random", "tests/whole"}


@pytest.mark.parametrize(
    ("changed", "tests"),
    [
        ("ctl/slots/plan/reshard.py", {"tests/ctl/slots"}),
        ("ctl/slots/plan/reshard.py ctl/cli.py", {"tests/ctl"}),
        ("node/proxy/service.py", {"tests/node/proxy", "tests/integration/proxy", *OF_ANY_NODE}),
        ("node/base/eager.py", {"tests/node/base", "tests/integration", *OF_ANY_NODE}),
        ("node/context.py", {"tests/node", "tests/integration", *OF_ANY_NODE}),
        (
            "gossip/sentinel/election.py",
            {f"tests/{each}/sentinel" for each in ("gossip", "integration", "ctl")},
        ),
        ("node/proxy/README.md docker-compose.yml", {"tests/docs", "tests/deploy"}),
        ("tests/ctl/test_cli.py", {"tests/ctl/test_cli.py"}),
        ("tests/ctl/slots/test_deleted.py", {"tests/ctl/slots"}),
        ("tests/ctl/conftest.py", {"tests/ctl"}),
        ("tests/conftest.py", {"tests"}),
        ("tests/support/waiting.py", {"tests"}),
        ("Makefile", {"tests"}),
    ],
)
def test_a_change_adds_the_costly_tests_that_mirror_it(changed: str, tests: set[str]) -> None:
    assert lanes(ROOT, changed.split()) == [*ALWAYS, f"costly {' '.join(sorted(tests))}"]


@pytest.mark.parametrize(
    "path", ["node/net/turns.pyx", "node/net/turns.pxd", "node/base/crash.h", "setup.py"]
)
def test_compiled_code_adds_the_sanitizers(path: str) -> None:
    assert lanes(ROOT, [path])[-1] == "sanitize"


def test_every_mirror_that_is_named_exists() -> None:
    named = {template.partition("{")[0] for templates in MIRRORS.values() for template in templates}
    assert [path for path in named if not (ROOT / path).is_dir()] == []


def git(folder: Path, *arguments: str) -> str:
    author = ["-c", "user.name=Test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false"]
    return subprocess.check_output(["git", *author, *arguments], cwd=folder, text=True)


def commit(folder: Path, path: str) -> None:
    (folder / path).parent.mkdir(parents=True, exist_ok=True)
    (folder / path).write_text(path)
    git(folder, "add", "--all")
    git(folder, "commit", "--message", path)


@pytest.fixture
def clone(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.delenv("SHOAL_BASE", raising=False)
    git(tmp_path, "init", "--initial-branch", "main", "origin")
    commit(tmp_path / "origin", "ctl/roles/first.py")
    commit(tmp_path / "origin", "ctl/roles/second.py")
    git(tmp_path, "clone", "origin", "clone")
    return tmp_path / "clone"


@pytest.mark.needs("git")
class TestChanges:
    def test_the_same_change_runs_the_same_tests_however_it_is_committed(self, clone: Path) -> None:
        git(clone, "switch", "--create", "topic")
        commit(clone, "ctl/slots/new.py")
        commit(clone, "docs/new.md")
        plans = [lanes(ROOT, changed_paths(clone))]
        for step in (
            "commit --amend -m other",
            "reset HEAD^",
            "push --set-upstream origin topic",
            "add --all",
        ):
            git(clone, *step.split())
            plans.append(lanes(ROOT, changed_paths(clone)))
        assert plans == [[*ALWAYS, "costly tests/ctl/slots tests/docs"]] * 5

    def test_a_moved_file_counts_in_both_places(self, clone: Path) -> None:
        git(clone, "mv", "ctl/roles/first.py", "ctl/first.py")
        assert changed_paths(clone) == ["ctl/first.py", "ctl/roles/first.py"]

    def test_an_unknown_change_runs_everything(self, clone: Path) -> None:
        assert lanes(ROOT, changed_paths(clone)) == EVERYTHING
        (clone / "notes.md").touch()
        assert lanes(ROOT, changed_paths(clone)) == EVERYTHING
        git(clone, "remote", "remove", "origin")
        commit(clone, "docs/new.md")
        assert lanes(ROOT, changed_paths(clone)) == EVERYTHING

    def test_the_base_can_be_given(self, clone: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.setenv("SHOAL_BASE", "HEAD^")
        assert changed_paths(clone) == ["ctl/roles/second.py"]
        monkeypatch.setenv("SHOAL_BASE", "mistyped")
        with pytest.raises(subprocess.CalledProcessError):
            changed_paths(clone)
