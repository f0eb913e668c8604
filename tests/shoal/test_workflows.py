"""What can be checked of the GitHub workflows without GitHub."""

import os
import re
import subprocess
from pathlib import Path

import pytest
import yaml

from node.base.version import SHOAL_VERSION
from programs import program

ROOT = Path(__file__).parents[2]
WORKFLOWS = ROOT / ".github/workflows"
JOBS = yaml.safe_load((WORKFLOWS / "release.yml").read_text())["jobs"]
TEST_FILES = [file.relative_to(ROOT / "tests") for file in ROOT.glob("tests/**/test_*.py")]


def test_actionlint_finds_nothing() -> None:
    command = [program("actionlint/actionlint"), "-shellcheck", program("actionlint/shellcheck")]
    subprocess.run([*command, *WORKFLOWS.glob("*.yml")], cwd=ROOT, check=True)


def test_each_push_runs_every_lane_and_every_slow_test() -> None:
    jobs = yaml.safe_load((WORKFLOWS / "ci.yml").read_text())["jobs"]["lanes"]["strategy"]["matrix"]["lane"]
    [lanes] = re.findall(r"^LANES=\((.*)\)$", (ROOT / ".ci/run").read_text(), re.MULTILINE)
    assert {job for job in jobs if " " not in job} | {"slow"} == set(lanes.split())
    slow = [path for job in jobs if job.startswith("slow ") for path in job.split()[1:]]
    assert sorted(slow) == sorted({f"tests/{file.parts[0]}" for file in TEST_FILES})


@pytest.mark.parametrize(("tag", "status"), [("v{}", 0), ("v{}-rc1", 1), ("v0.0.1", 1), ("v", 1)])
def test_the_tag_must_match_the_version(tag: str, status: int) -> None:
    command = [program("bash"), "-ec", JOBS["version"]["steps"][-1]["run"]]
    environment = os.environ | {"GITHUB_REF_NAME": tag.format(SHOAL_VERSION)}
    assert subprocess.run(command, cwd=ROOT, env=environment, check=False).returncode == status


def test_every_supported_python_gets_a_wheel() -> None:
    minors = [int(each) for each in re.findall(r"Python :: 3\.(\d+)", (ROOT / "pyproject.toml").read_text())]
    supported = [f"3.{minor}" for minor in range(min(minors), max(minors) + 1)]
    assert JOBS["wheels"]["strategy"]["matrix"]["python"] == supported


def test_wheels_and_images_are_built_on_both_architectures() -> None:
    runners = ["ubuntu-24.04", "ubuntu-24.04-arm"]
    assert JOBS["wheels"]["strategy"]["matrix"]["runner"] == runners
    assert [each["runner"] for each in JOBS["image"]["strategy"]["matrix"]["include"]] == runners
    assert JOBS["wheels"]["runs-on"] == JOBS["image"]["runs-on"] == "${{ matrix.runner }}"


def test_nothing_is_published_unless_every_job_passes() -> None:
    assert {"version", *JOBS["publish"]["needs"], "publish"} == JOBS.keys()
