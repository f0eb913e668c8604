"""Votes in nodes.conf."""

from collections.abc import Iterator
from pathlib import Path
from random import Random
from unittest.mock import Mock

import pytest

from gossip import nodes_conf
from gossip.slots import SlotSet
from gossip.state import Backup, ClusterState
from node.cluster import nodes_file
from node.cluster.nodes_file import SECTOR_BYTES, NodesFile, NodesFileError


class Voter:
    def __init__(self, path: Path) -> None:
        self.path, self.synced = path, Mock()
        self.state = ClusterState.fresh(Random(1))
        self.state.last_backup = Backup(1_700_000_000, 60)
        self.file = NodesFile(str(path), self.synced)
        self.file.load(0, Random(1))
        self.file.save(self.state, fsync=True)

    def vote(self, epoch: int) -> bool:
        """Whether the vote was written in place. Either way the file must be complete and synced."""
        inode = self.path.exists() and self.path.stat().st_ino
        self.state.current_epoch = self.state.last_vote_epoch = epoch
        self.synced.reset_mock()
        self.file.save_epochs(self.state)
        self.synced.assert_called_once()
        assert self.path.read_bytes() == nodes_conf.dump(self.state)
        return self.path.stat().st_ino == inode


@pytest.fixture
def voter(tmp_path: Path) -> Iterator[Voter]:
    made = Voter(tmp_path / "nodes.conf")
    yield made
    made.file.close(made.state)


def test_a_vote_is_written_in_place_unless_it_has_more_digits(voter: Voter) -> None:
    assert [voter.vote(epoch) for epoch in (8, 9, 10, 11)] == [True, True, False, True]


def test_a_line_in_two_sectors_is_not_overwritten(voter: Voter) -> None:
    for excess in (0, 1):
        voter.state.me.hostname += "h" * (SECTOR_BYTES + excess - voter.path.stat().st_size)
        voter.file.save(voter.state, fsync=True)
        assert voter.vote(1 + excess) == (not excess)


def test_a_vote_takes_in_appended_slots(voter: Voter) -> None:
    voter.state.assign(SlotSet([7]), voter.state.me)
    voter.file.add(voter.state, [7])
    assert not voter.vote(1)


def test_a_vote_restores_a_file_that_was_removed(voter: Voter) -> None:
    voter.path.unlink()
    assert not voter.vote(1)


def test_a_vote_syncs_the_rename_of_an_unsynced_version(
    voter: Voter, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(voter.file, "_sync_directory", synced := Mock())
    voter.file.save(voter.state, fsync=False)
    for epoch in (1, 2):
        assert voter.vote(epoch)
        synced.assert_called_once()


def test_a_vote_that_cannot_be_synced_is_an_error(voter: Voter, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(nodes_file, "sync_data", Mock(side_effect=OSError(5, "Input/output error")))
    with pytest.raises(NodesFileError, match=r"Can't write .*nodes\.conf: Input/output error"):
        voter.vote(1)
