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


def test_actionlint_finds_nothing() -> None:
    command = [program("actionlint/actionlint"), "-shellcheck", program("actionlint/shellcheck")]
    subprocess.run([*command, *WORKFLOWS.glob("*.yml")], cwd=ROOT, check=True)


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
