"""ctl.backup.plan.series: which backups belong together, and which of them stay."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from archive_folders import shard_file
from ctl.backup.plan.backup import Manifest
from ctl.backup.plan.series import (
    BackupStatus,
    Retention,
    SavedBackup,
    before_losses,
    choose_for_restore,
    latest_good,
    name_at,
    next_number,
    outdated,
    series_of,
)
from ctl.errors import CtlError

START = datetime(2026, 1, 1, 3, tzinfo=UTC)  # a Thursday
NODES = ("a", "b", "c", "d")


def taken(number: int, at: datetime, nodes: tuple[str, ...] = NODES, **record: object) -> SavedBackup:
    manifest = Manifest("", round(at.timestamp() * 1000), 0, 0, "c", 1, (), nodes=nodes, number=number)
    return SavedBackup(f"{number:03}", manifest, BackupStatus(**record))  # type: ignore[arg-type]


def daily(count: int) -> list[SavedBackup]:
    """The latest first, as `series_of` has them."""
    return [taken(n + 1, START + timedelta(days=n)) for n in reversed(range(count))]


def kept(series: list[SavedBackup], keep: Retention) -> list[int]:
    gone = {each.name for each in outdated(series, keep)}
    return [each.manifest.number for each in series if each.name not in gone]


def test_the_most_recent_backups_are_kept() -> None:
    assert kept(daily(10), Retention(last=3)) == [10, 9, 8]
    assert [each.manifest.number for each in outdated(daily(5), Retention(last=2))] == [1, 2, 3]


def test_the_latest_of_each_day_week_and_month_stays() -> None:
    hourly = [taken(n + 1, START + timedelta(hours=n)) for n in reversed(range(72))]
    assert kept(hourly, Retention(daily=2)) == [72, 69]  # of the fourth day that began, and of the third
    assert kept(daily(60), Retention(weekly=3)) == [60, 53, 46]  # all Sundays
    assert kept(daily(60), Retention(monthly=12)) == [60, 59, 31]
    assert kept(daily(60), Retention(last=1, daily=3, weekly=2)) == [60, 59, 58, 53]


def test_without_a_rule_all_stay() -> None:
    assert outdated(daily(9), Retention()) == []


def test_days_without_a_backup_do_not_count() -> None:
    """After a long pause the old ones are still there."""
    series = [taken(4, START + timedelta(days=400)), *daily(3)]
    assert kept(series, Retention(daily=3)) == [4, 3, 2]


def test_the_latest_tested_backup_is_kept_and_failed_ones_do_not_count() -> None:
    series = daily(6)
    series[4] = taken(2, START, tested_at="then")
    series[1] = taken(5, START, failure="a checksum")
    assert kept(series, Retention(last=2)) == [6, 5, 4, 2]
    assert latest_good(series) == series[0]
    assert latest_good(series[1:]) == series[2]
    assert latest_good([]) is None


def test_a_clock_that_jumped_back_makes_no_new_backup_old() -> None:
    series = [taken(11, START - timedelta(days=900)), *daily(10)]
    assert kept(series, Retention(last=2)) == [11, 10]
    assert latest_good(series) == series[0]


@pytest.mark.parametrize("days", [-365, 365])
def test_a_wrong_date_takes_the_place_of_no_real_day(days: int) -> None:
    series = daily(10)
    series[1] = taken(9, START + timedelta(days=days))
    assert kept(series, Retention(daily=3)) == [10, 9, 8, 7]
    assert kept([taken(11, START - timedelta(days=365)), *daily(10)], Retention(daily=2)) == [11, 10, 9]


def test_dates_that_keep_going_back_keep_at_most_twice_the_days() -> None:
    series = [taken(number, START - timedelta(days=number)) for number in range(20, 0, -1)]
    assert kept(series, Retention(daily=3)) == [20, 19, 18, 17, 16, 15]


def test_names_are_unique_timestamps() -> None:
    at_ms = round(START.timestamp() * 1000)
    assert name_at(at_ms, []) == "2026-01-01T030000Z"
    assert name_at(at_ms, ["2026-01-01T030000Z", "2026-01-01T030000Z-2"]) == "2026-01-01T030000Z-3"
    assert next_number([]) == 1
    assert next_number(daily(3)) == 4


def test_only_backups_that_were_made_for_this_cluster_are_of_the_series() -> None:
    """Its nodes are replaced one after the other, until none is left that the first backup knew."""
    nodes = "abcdefgh"
    own = [taken(2 * n + 1, START, tuple(nodes[n : n + 4])) for n in range(5)]
    others = [taken(2 * n + 2, START, ("x", "y", "z", "a")) for n in range(5)]
    by_hand = taken(0, START, tuple("efgh"))
    found = series_of([*own, *others, by_hand], "efgh")
    assert found == list(reversed(own))
    assert series_of([*own, *others], ("x", "y", "z")) == list(reversed(others))
    assert series_of(own, ("k", "l", "m", "n")) == []


def with_keys(day: int, *keys: int, nodes: tuple[str, ...] = NODES) -> SavedBackup:
    backup = taken(day, START + timedelta(days=day), nodes)
    shards = tuple(replace(shard_file("", 0), slots=str(at), keys=each) for at, each in enumerate(keys))
    return replace(backup, manifest=replace(backup.manifest, shards=shards))


@pytest.mark.parametrize(
    ("keys_by_day", "days"),
    [
        ({1: [100], 2: [60], 3: [40]}, [1]),
        ({1: [100], 2: [90], 3: [0], 4: [0]}, [2]),
        ({1: [100], 2: [10], 3: [0]}, [2, 1]),
        ({1: [100], 2: [0], 3: [50]}, []),
        ({1: [100], 8: [1]}, [1]),
        ({1: [100], 9: [1]}, []),
        ({1: [100], 999: [0]}, [1]),
        ({1: [50, 50, 50], 2: [50, 0, 50]}, [1]),
    ],
)
def test_a_backup_with_less_than_half_the_keys_supersedes_none(
    keys_by_day: dict[int, list[int]], days: list[int]
) -> None:
    backups = [with_keys(day, *keys) for day, keys in keys_by_day.items()]
    assert [each.manifest.number for each in before_losses(backups)] == days


@pytest.mark.parametrize(("keys", "is_loss"), [(150, False), (120, True)])
def test_a_removed_shard_is_a_loss_only_if_its_keys_did_not_move(keys: int, is_loss: bool) -> None:
    new = with_keys(2)
    shards = tuple(replace(shard_file("", 0), slots=slots, keys=keys) for slots in ("0-1", "2-3"))
    new = replace(new, manifest=replace(new.manifest, shards=shards))
    assert bool(before_losses([with_keys(1, 100, 50, 100, 50), new])) == is_loss


def test_a_restore_from_a_folder_does_not_pass_over_a_loss_in_silence() -> None:
    good, rebuilt = with_keys(1, 100), ("w", "x", "y", "z")
    for latest in (with_keys(2, 0), with_keys(2, 3, nodes=rebuilt)):
        with pytest.raises(CtlError, match="but 001 has 100"):
            choose_for_restore(Path(), [good, latest])
    for latest, note in ((with_keys(2, 3), "001 has 100"), (with_keys(2, 99, nodes=rebuilt), "up to 001")):
        chosen, [text] = choose_for_restore(Path(), [good, latest])
        assert (chosen, note in text) == (latest, True)
    assert choose_for_restore(Path(), [good, with_keys(2, 99)])[1] == []
