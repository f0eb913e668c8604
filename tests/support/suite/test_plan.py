"""A commit's run fits its budget, and the runs of all commits together have every share of its lanes."""

import os
import re
import subprocess
from pathlib import Path

import pytest
import yaml

from programs import program
from suite import costs
from suite.plan import BUDGET_S, BY_TURNS, LANES, ROOT, SHARE_COUNTS, VARIANTS, describe, plan

TABLE = costs.read(ROOT)
QUICK_BUDGET_S = 200  # two minutes of two cores, less the time to collect the tests
COMMITS = range(1536)


def test_the_table_is_within_its_budgets() -> None:
    """If this fails, new tests must replace old ones, or share more."""
    assert sum(file.quick_s for file in TABLE.values()) <= QUICK_BUDGET_S
    plans = [plan(commit, [], TABLE) for commit in range(len(BY_TURNS))]
    assert max(each.cost_s(TABLE) for each in plans) <= BUDGET_S
    assert {each.share_count for each in plans} == {SHARE_COUNTS[0]}


def test_the_commits_together_run_every_share_and_every_short_variant() -> None:
    lines = {line for commit in COMMITS for line in plan(commit, [], {}).lanes()}
    shares = {"slow": 128, "asan": 64}
    assert lines == {
        *("check", "up", "test", "tsan", "portable", "arm"),
        *(f"{lane} SHARE={at + 1}/{count}" for lane, count in shares.items() for at in range(count)),
        *(f"extended SHARE={at + 1}/32 THREADED={half}/2" for at in range(32) for half in (1, 2)),
    }


@pytest.mark.parametrize("commit", range(2))
def test_a_lane_is_run_whole_or_named_as_deferred(commit: int) -> None:
    chosen = plan(commit, [], {})
    whole = [line for line in chosen.lanes() if "SHARE" not in line]
    assert sorted([*whole, *chosen.deferred()]) == sorted(LANES)


def test_the_script_and_the_nightly_workflow_have_every_lane() -> None:
    workflow = yaml.safe_load((ROOT / ".github/workflows/nightly.yml").read_text())
    assert workflow["jobs"]["lanes"]["strategy"]["matrix"]["lane"] == list(LANES)
    script = (ROOT / ".ci/run").read_text()
    for indent in ("  ", "    "):  # the arguments that it accepts, and their steps
        assert set(LANES) <= set(
            " | ".join(re.findall(rf'(?m)^{indent}([a-z"][a-z"| ]+)\) ', script)).split(" | ")
        )


@pytest.mark.parametrize("arguments", [["al"], ["all", "TESTS=tests/node"], ["fresh", "SHARE=1/2"]])
def test_the_script_refuses_arguments_that_it_would_ignore(arguments: list[str]) -> None:
    result = subprocess.run([ROOT / ".ci/run", *arguments], capture_output=True, text=True, check=False)
    assert (result.returncode, result.stdout) == (2, "")
    assert result.stderr.startswith(".ci/run ")


@pytest.mark.linux
@pytest.mark.parametrize(
    ("arguments", "made"),
    [([], "test"), (["all"], "test"), (["extended", "SHARE=1/2"], "extended SHARE=1/2")],
)
def test_the_script_runs_the_lanes_of_the_plan_or_the_one_that_is_named(
    arguments: list[str], made: str, tmp_path: Path
) -> None:
    script = (ROOT / ".ci/run").read_text()
    programs = {
        ".ci/run": script,
        ".venv/bin/python": "#!/bin/sh\necho test",
        "bin/make": '#!/bin/sh\necho make "$@"',
        "bin/node": f"#!/bin/sh\necho v{re.findall('NODE_VERSION=(.*)', script)[0]}.0.0",
    }
    programs |= {
        f"bin/{name}": "#!/bin/sh\nfalse"
        for name in ("unshare", *re.findall(r"(?m)^  installs (\S+)", script))
    }
    for name, text in programs.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(0o755)
    environment = os.environ | {"PATH": f"{tmp_path}/bin:{os.environ['PATH']}"}
    output = subprocess.check_output([tmp_path / ".ci/run", *arguments], env=environment, text=True)
    assert re.findall("(?m)^make (.*)", output) == ["peers", ".venv/installed-for-tests", made]


@pytest.mark.parametrize(
    ("path", "variant"),
    [
        ("constraints.txt", "fresh"),
        ("tests/arm/scenarios.py", "arm"),
        ("node/engine/core/memory.pyx", "asan"),
        ("node/base/platform.h", "portable"),
        ("node/workers/slot_locks.pyx", "tsan"),
        ("tests/shoal/test_installation.py", "package"),
    ],
)
def test_a_change_calls_for_its_variant(path: str, variant: str) -> None:
    assert all(variant in plan(commit, [path], {}).variants for commit in range(len(VARIANTS)))


def test_the_inputs_of_variants_exist() -> None:
    assert [each for v in VARIANTS.values() for each in v.inputs + v.tests if not any(ROOT.glob(each))] == []


def test_shares_shrink_to_make_room_for_changed_tests() -> None:
    table = {f"tests/x/test_{at}.py": costs.FileCosts(0, {"test": 220.0}) for at in range(8)}
    assert plan(0, [], table).share_count == SHARE_COUNTS[0]
    chosen = plan(0, ["tests/x/test_0.py", "tests/x/test_1.py"], table)
    assert chosen.share_count > SHARE_COUNTS[0]
    assert chosen.cost_s(table) <= BUDGET_S
    assert plan(0, table, table).changed_tests == tuple(table)


def test_changes_count_from_a_given_base_or_the_upstream_or_the_recording_before_head(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    git = [program("git"), "-C", tmp_path, "-c", "user.name=Test", "-c", "user.email=test@example.com"]
    subprocess.run([*git, "init", "--quiet"], check=True)
    (tmp_path / "tests/x").mkdir(parents=True)

    def commit(name: str, *, measured: bool) -> None:
        (tmp_path / f"tests/x/{name}.py").touch()
        if measured:
            costs.write(tmp_path, {f"tests/x/{name}.py": costs.FileCosts()})
        subprocess.run([*git, "add", "."], check=True)
        subprocess.run([*git, "commit", "--quiet", "--no-gpg-sign", "--message", name], check=True)

    def changed() -> list[str]:
        return re.findall(r"test_(\w)", next(line for line in describe(tmp_path) if "extended" in line))

    monkeypatch.delenv("SHOAL_BASE", raising=False)
    commit("test_a", measured=True)
    commit("test_b", measured=False)
    commit("test_c", measured=True)
    (tmp_path / "tests/x/test_d.py").touch()
    assert changed() == ["b", "c", "d"]
    subprocess.run([*git, "branch", "--quiet", "pushed"], check=True)
    subprocess.run([*git, "branch", "--quiet", "--set-upstream-to", "pushed"], check=True)
    assert changed() == ["b", "c", "d"], "as in a fresh clone"
    commit("test_d", measured=True)
    commit("test_e", measured=False)
    assert changed() == ["d", "e"]
    monkeypatch.setenv("SHOAL_BASE", "HEAD^")
    assert changed() == ["e"]
