"""Reading the autopilot's file again."""

from pathlib import Path

import pytest

from ctl.autopilot.execute.spec_source import STEADY_S, SpecFile


@pytest.fixture
def file(tmp_path: Path) -> SpecFile:
    (tmp_path / "shape.toml").write_text("shards = 10\ngrace-period = 1")
    return SpecFile(tmp_path / "shape.toml", grace_period_s=7)


def test_half_of_a_file_is_not_adopted(file: SpecFile) -> None:
    for now_s, text in ((0, "shards = 1"), (1, "shards = 1"), (9, "shards = 12")):
        file.path.write_text(text)
        file.refresh(now_s)
        assert (file.is_changing, file.spec.shards) == (True, 10)
    file.refresh(9 + STEADY_S)
    assert (file.is_changing, file.spec.shards, file.spec.grace_period_s) == (False, 12, 7)


@pytest.mark.parametrize("text", ["", "shards = 2\nreplicas =", None])
def test_a_bad_file_leaves_the_last_valid_one_in_force(file: SpecFile, text: str | None) -> None:
    file.path.unlink()
    if text is not None:
        file.path.write_text(text)
    file.refresh(0)
    file.refresh(10)
    assert file.error is not None
    assert file.spec.shards == 10
    file.path.write_text("shards = 2")
    file.refresh(20)
    file.refresh(30)
    assert (file.error, file.spec.shards) == (None, 2)
