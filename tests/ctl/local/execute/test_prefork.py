"""Which calls of ctl begin the process that forks nodes before all else."""

import pytest

from ctl.local.execute import prefork


@pytest.mark.parametrize(
    ("command_line", "times"),
    [
        ("cluster create", 1),
        ("cluster create --nodes 9 --dir x", 1),
        ("cluster create --help", 0),
        ("cluster create --server redis-server", 0),
        ("cluster create 127.0.0.1:7000 127.0.0.1:7001", 0),
        ("cluster status", 0),
        ("sentinel create --replicas 1", 2),
        ("sentinel create --help", 0),
        ("", 0),
    ],
)
def test_only_verbs_that_start_nodes_start_the_forking_process(
    monkeypatch: pytest.MonkeyPatch, command_line: str, times: int
) -> None:
    begun: list[object] = []
    monkeypatch.setattr(prefork, "begin", begun.append)
    monkeypatch.setattr(prefork, "_begun", [])
    prefork.begin_for(command_line.split())
    assert len(begun) == times
