"""`backup` into a folder, run after run: what is kept, what a failure leaves, stores, tests by a restore."""

import os
import re
import resource
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from redis import Redis
from redis.cluster import RedisCluster

from ctl.backup.commands.series import require_exact
from ctl.backup.execute import series
from ctl.backup.execute import take as backup
from ctl.backup.execute.restore import trial as restore_trial
from ctl.backup.execute.schedule import due_in_s
from ctl.backup.plan.backup import UNELECTED, Manifest
from ctl.core.execute.connect import shell
from ctl.errors import CtlError
from ctl.local.execute import cluster as local
from waiting import wait_until, wait_until_async

pytestmark = pytest.mark.costly

PUT = 'mkdir -p "$(dirname "{0}/$BACKUP_NAME")" && cp "$BACKUP_FILE" "{0}/$BACKUP_NAME"'
GET = 'cp "{0}/$BACKUP_NAME" "$BACKUP_FILE"'
REMOVE = 'rm "{0}/$BACKUP_NAME"'


@pytest.fixture(scope="module")
def source(shared_ctl: Any, free_run: Callable[[int], int]) -> Any:
    """Two primaries with some keys."""
    shared_ctl(
        "create",
        "--nodes",
        "2",
        "--replicas",
        "0",
        "--base-port",
        str(free_run(2)),
        "--",
        "--cluster-databases",
        "4",
    )
    with RedisCluster(host="127.0.0.1", port=shared_ctl.cluster.nodes[0].port) as client:
        for tag in ("{a}", "{b}"):  # a slot of the second node, and one of the first
            client.set(f"{tag}string", "value")
            client.hset(f"{tag}hash", mapping={f"field:{n}": n for n in range(900)})
            client.zadd(f"{tag}scores", {f"member:{n}": n / 7 for n in range(300)})
            client.set(f"{tag}dies", "later", ex=100_000)
    with Redis(port=shared_ctl.cluster.nodes[1].port, db=3) as client:
        client.set("{a}string", "another value")
    return shared_ctl


KEYS = 9


def backups(folder: Path) -> list[str]:
    return sorted(path.name for path in folder.iterdir() if path.name != series.LOCK)


def take(ctl: Any, folder: Path, *options: str) -> str:
    """The name of a new backup."""
    name = ctl.json("backup", str(folder), *(options or ("--keep-last", "9")))["name"]
    assert isinstance(name, str)
    return name


def damage(file: Path) -> None:
    data = bytearray(file.read_bytes())
    data[len(data) // 2] ^= 1
    file.write_bytes(data)


def test_old_backups_are_removed_after_a_new_one_succeeds(source: Any, tmp_path: Path) -> None:
    folder = tmp_path / "backups"
    names = [take(source, folder, "--keep-last", "2") for _ in range(3)]
    assert backups(folder) == names[1:]
    said = source("backup", str(folder), "--keep-last", "2")
    assert f"removed {names[1]}" in said
    assert "2 backups in" in said
    (folder / "notes.txt").write_text("mine")
    source("backup", str(folder / "by-hand"))
    assert set(backups(folder)) > {"notes.txt", "by-hand"}
    take(source, folder, "--keep-last", "1")
    assert len(backups(folder)) == 3
    assert set(backups(folder)) > {"notes.txt", "by-hand"}


def test_options_without_effect_are_rejected(source: Any, tmp_path: Path) -> None:
    folder, page = tmp_path / "backups", tmp_path / "page.html"
    name = take(source, folder)
    assert "--html shows one backup" in source("backup", "--list", str(folder), "--html", str(page), status=2)
    assert "--html shows one backup" in source(
        "backup", "--verify", str(folder), "--html", str(page), status=2
    )
    alone = source("backup", str(tmp_path / "alone"), "--max-age", "1d", status=2)
    assert "--max-age is for a folder of backups" in alone
    assert not (tmp_path / "alone").exists()
    source("backup", "--verify", str(folder / name), "--html", str(page))
    assert f"<h1>Backup {name}</h1>" in page.read_text()


def test_nodes_are_notified_of_the_last_good_backup(source: Any, tmp_path: Path) -> None:
    """And `status` reports how old that is; a failure or a backup by hand changes nothing about it."""
    folder = tmp_path / "backups"
    made = source.json("backup", str(folder), "--keep-last", "5", "--max-age", "1s")
    at_s = made["started_ms"] // 1000
    source("backup", str(tmp_path / "by-hand"))
    source("backup", str(folder), "--keep-last", "5", "--store-with", "false", status=1)
    wait_until(lambda: source.json("status")["last_backup"]["too_old"], "a second has passed")
    document = source.json("status")
    assert (document["last_backup"]["at_s"], document["last_backup"]["max_age_s"]) == (at_s, 1)
    assert "the last good backup is" in source("check", status=1)
    listed = ("backup", "--list", str(folder), "--max-age", "1s")
    wait_until(lambda: "is too old" in source(*listed, status=None), "a second has passed")
    source(*listed, status=1)
    source("backup", "--list", str(folder), "--max-age", "1d")
    (empty := tmp_path / "empty").mkdir()
    assert "no good backup" in source("backup", "--list", str(empty), "--max-age", "1d", status=1)
    take(source, folder)
    assert "the last good backup is" not in source("check", status=1)
    assert re.search(r"last backup \d+ s ago", source("status"))


def test_a_backup_is_tested_by_a_restore(
    source: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(restore_trial.tempfile, "tempdir", str(tmp_path))
    folder = tmp_path / "backups"
    made = source.json("backup", str(folder), "--keep-last", "5", "--test-restore")
    assert made["tested_keys"] == made["keys"] == KEYS
    assert [each["good"] for each in source.json("backup", str(folder), "--list")["backups"]] == [True]
    assert "tested" in source("backup", str(folder), "--list")
    assert not list(tmp_path.glob(f"*{restore_trial.PREFIX}*"))


def test_a_value_that_a_restore_changes_fails_the_test(
    source: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Nothing older is removed then, and a restore takes the one before."""
    folder = tmp_path / "backups"
    good = take(source, folder)
    restore = restore_trial.restore

    async def spoil(into: Any, *arguments: Any) -> Any:
        outcome = await restore(into, *arguments)
        with Redis(port=into.seeds[0].port, password=into.credentials.password) as client:
            key = next(key for key in client.scan_iter() if key.endswith(b"scores"))
            client.zincrby(key, 1e-9, "member:7")
        return outcome

    monkeypatch.setattr(restore_trial, "restore", spoil)
    said = source("backup", str(folder), "--keep-last", "1", "--test-restore", status=1)
    assert "scores' differs after it was restored" in said
    assert "No older backup was removed" in said
    assert len(backups(folder)) == 2
    monkeypatch.undo()
    assert "damaged: key" in source("backup", str(folder), "--list", status=1)
    taken = source.json("restore", str(folder), "--replace", "--dry-run")["plan"]
    assert f"{good[:10]}T{good[11:13]}" in taken[0]
    take(source, folder, "--keep-last", "2")
    assert good in backups(folder)
    assert len(backups(folder)) == 3
    take(source, folder, "--keep-last", "2")
    assert len(backups(folder)) == 2


@pytest.mark.guarantee
def test_a_damaged_backup_is_detected_and_skipped(source: Any, tmp_path: Path) -> None:
    folder = tmp_path / "backups"
    first, second = take(source, folder), take(source, folder)
    assert "damaged" not in source("backup", "--verify", str(folder))
    damage(folder / second / "shard-01.rdb")
    assert "shard-01.rdb was changed" in source("backup", "--verify", str(folder), status=1)
    assert source.json("restore", str(folder), "--replace", "--yes")["keys"] == KEYS
    damage(folder / first / "shard-01.rdb")
    source("backup", "--verify", str(folder), status=1)
    assert "every backup in" in source("restore", str(folder), "--replace", "--yes", status=1)
    damage(folder / second / "shard-01.rdb")  # once more, which brings the file back
    source("backup", "--verify", str(folder), status=1)
    assert source.json("restore", str(folder), "--replace", "--yes")["keys"] == KEYS


@contextmanager
def full_disk(size_bytes: int) -> Iterator[None]:
    """A disk that is full after so many bytes of a file."""
    old = signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (size_bytes, hard))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))
        signal.signal(signal.SIGXFSZ, old)


def test_after_a_failure_everything_is_as_it_was(source: Any, tmp_path: Path) -> None:
    folder = tmp_path / "backups"
    names = [take(source, folder) for _ in range(2)]
    with full_disk(3000):
        assert "file too large" in source("backup", str(folder), "--keep-last", "1", status=1)
    with series.locked(folder):
        said = source("backup", str(folder), "--keep-last", "1", status=1)
        assert f"process {os.getpid()} on" in said
        assert "is adding a backup" in said
    assert backups(folder) == names
    assert "is not a directory" in source("backup", str(tmp_path / "no" / "b"), "--keep-last", "1", status=2)
    assert "is a file" in source(
        "backup", str(folder / names[0] / "manifest.json"), "--keep-last", "1", status=2
    )
    assert "cannot write to /proc/backups" in source("backup", "/proc/backups", "--keep-last", "1", status=1)
    assert "is not a duration" in source("backup", str(folder), "--every", "6", status=2)


@pytest.mark.guarantee
def test_files_go_to_a_store_and_come_back(source: Any, tmp_path: Path) -> None:
    folder, store = tmp_path / "backups", tmp_path / "store"
    commands = {
        "SHOAL_STORE_WITH": PUT.format(store),
        "SHOAL_FETCH_WITH": GET.format(store),
        "SHOAL_REMOVE_WITH": REMOVE.format(store),
    }
    first = take(source, folder)  # not yet in a store: it goes there with the next one
    source("backup", str(folder), "--keep-last", "9", "--test-restore", **commands)
    second = backups(folder)[1]
    for name in (first, second):
        assert backups(folder / name) == ["manifest.json", "record.json"]
        assert backups(store / name) == ["manifest.json", "shard-00.rdb", "shard-01.rdb"]
    assert "--fetch-with" in source("restore", str(folder), "--replace", "--yes", status=2)
    assert f"{KEYS} keys written" in source("restore", str(folder), "--replace", "--yes", **commands)
    damage(store / first / "shard-00.rdb")
    assert "shard-00.rdb was changed" in source("backup", "--verify", str(folder), status=1, **commands)
    source("backup", str(folder), "--keep-last", "1", **commands)
    assert not backups(store / first)
    assert len(backups(store / second)) == 3  # the latest that was tested
    # The folder is lost: the name is enough.
    source("restore", str(tmp_path / second), "--replace", "--yes", **commands)


def test_a_store_that_fails_or_hangs_loses_nothing(
    source: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    end_session = shell._end_session

    async def end_once_it_hangs(process: Any) -> None:
        await wait_until_async((tmp_path / "pid").read_text, not_yet=FileNotFoundError)
        await end_session(process)

    monkeypatch.setattr(shell, "_end_session", end_once_it_hangs)
    folder, store = tmp_path / "backups", tmp_path / "store"
    old = take(source, folder)
    options = (str(folder), "--keep-last", "1")
    fails = "echo no such bucket >&2; exit 4"
    said = source("backup", *options, "--store-with", fails, status=1)
    assert "failed with status 4: no such bucket" in said
    assert "the next run stores it" in said
    hangs = f"sleep 600 & echo $! >{tmp_path}/pid; wait"
    said = source("backup", *options, "--store-with", hangs, "--store-timeout", "1s", status=1)
    assert "did not finish within 1 s" in said
    pid = int((tmp_path / "pid").read_text())
    wait_until(lambda: not Path(f"/proc/{pid}").exists(), "what the command had started has ended")
    assert len(backups(folder)) == 3
    assert old in backups(folder)
    assert "succeeded, but" in source(
        "restore", str(tmp_path / old), "--replace", "--yes", "--fetch-with", "true", status=1
    )
    cuts = PUT.format(store).replace("cp ", "head -c 3000 ").replace('" "', '" >"')
    cuts = f"case $BACKUP_NAME in *.rdb) {cuts};; *) {PUT.format(store)};; esac"
    back = ("--test-restore", "--fetch-with", GET.format(store))
    said = source("backup", *options, "--store-with", cuts, *back, status=1)
    assert "the file fetched from the store differs from the one stored: shard-00.rdb has 3,000 bytes" in said
    assert "damaged" not in source("backup", "--verify", str(folder))
    assert len(backups(folder)) == 4
    source("backup", *options, "--store-with", PUT.format(store), *back)
    assert len(backups(store)) == 5


@pytest.mark.slow
def test_local_files_stay_until_the_store_has_returned_them(source: Any, tmp_path: Path) -> None:
    folder, store = tmp_path / "backups", tmp_path / "store"
    options = ("backup", str(folder), "--keep-last", "9", "--test-restore", "--fetch-with", GET.format(store))
    source(*options, "--store-with", PUT.format(tmp_path / "wrong bucket"), status=1)
    [first] = backups(folder)
    loses_first = f"case $BACKUP_NAME in {first}/*) ;; *) {PUT.format(store)};; esac"
    assert f"{first} stays here" in source(*options, "--store-with", loses_first)
    source(*options, "--store-with", PUT.format(store))
    assert backups(folder / first) == ["manifest.json", "record.json"]
    assert backups(store / first) == ["manifest.json", "shard-00.rdb", "shard-01.rdb"]


def test_a_clock_that_jumped_delays_no_backup(
    source: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The latest one is of a time that has not come yet: the next one comes when it is due all the same."""
    folder, now = tmp_path / "backups", time.time
    monkeypatch.setattr(backup.time, "time", lambda: now() + 99 * 86_400)
    late = take(source, folder)
    monkeypatch.undo()
    last = source.json("status")["last_backup"]
    assert 0 <= last["age_s"] < 100  # nodes go by their own clocks
    assert due_in_s(folder, 60.0) == 60.0
    new = take(source, folder, "--keep-last", "1")
    assert backups(folder) == [new]
    assert new < late


@pytest.mark.slow
def test_backups_can_be_tested_at_the_same_time(source: Any, tmp_path: Path) -> None:
    folders = [tmp_path / name for name in "abc"]
    for folder in folders:
        take(source, folder)
    verify = (sys.executable, "-c", "from ctl.cli import cli; cli()", "cluster", "backup", "--test-restore")
    runs = [subprocess.Popen([*verify, "--verify", folder]) for folder in folders]
    assert [run.wait() for run in runs] == [0, 0, 0]


DIE_IN_A_TEST = """
import os, signal, sys, trio
from pathlib import Path
from ctl.backup.execute.restore import trial as restore_trial

async def die(*_):
    os.kill(os.getpid(), signal.SIGKILL)

restore_trial.restore = die
from ctl.cli import cli
cli(["cluster", "backup", "--verify", sys.argv[1], "--test-restore"])
"""


@pytest.mark.slow
def test_the_next_test_restore_stops_nodes_left_by_a_killed_ctl(
    source: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder = tmp_path / "backups"
    take(source, folder)
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    monkeypatch.setattr(restore_trial.tempfile, "tempdir", None)
    died = subprocess.run([sys.executable, "-c", DIE_IN_A_TEST, str(folder)], check=False)
    assert died.returncode == -signal.SIGKILL
    [home] = tmp_path.glob(f"{restore_trial.PREFIX}*")
    left = local.load(home)
    assert left is not None
    assert len(left.running) == 2
    assert "tested" in source("backup", "--verify", str(folder), "--test-restore")
    assert not home.exists()
    assert not left.running


@pytest.mark.slow
@pytest.mark.parametrize("last", ["manifest.json", "shard-01.rdb", "shard-00.rdb"])
def test_retention_continues_after_an_interrupted_removal(source: Any, tmp_path: Path, last: str) -> None:
    """Like `rclone deletefile`, `rm` fails for a file that is already gone."""
    folder, store = tmp_path / "backups", tmp_path / "store"
    options = (str(folder), "--keep-last", "1", "--store-with", PUT.format(store), "--remove-with")
    remove = REMOVE.format(store)
    source("backup", *options, remove)
    source("backup", *options, f'{remove} && test "${{BACKUP_NAME#*/}}" != {last}', status=1)
    assert "partly removed" in source("backup", str(folder), "--list", status=1)
    assert f"{last} may still be in the store" in source("backup", *options, remove)
    [kept] = backups(folder)
    assert {file.parent.name for file in store.glob("*/*")} == {kept}


def test_a_remove_command_that_never_works_keeps_every_backup_listed(source: Any, tmp_path: Path) -> None:
    folder, store = tmp_path / "backups", tmp_path / "store"
    options = (str(folder), "--store-with", PUT.format(store), "--remove-with")
    source("backup", *options, "false", "--keep-last", "1")
    for keep in ("1", "1", "9"):
        assert "the command to remove" in source("backup", *options, "false", "--keep-last", keep, status=1)
    assert backups(folder) == backups(store)


def test_a_repeated_upload_is_read_back(source: Any, tmp_path: Path) -> None:
    """As with rclone and WebDAV, the command skips a file that the store seems to have."""
    folder, store = tmp_path / "backups", tmp_path / "store"
    options = ("backup", str(folder), "--keep-last=9", f"--fetch-with={GET.format(store)}", "--store-with")
    damages = f"{PUT.format(store)} && printf X | dd of=$(ls {store}/*/shard-00.rdb) conv=notrunc"
    source(*options, damages, "--test-restore", status=1)
    [first] = backups(folder)
    skips = f'test -e "{store}/$BACKUP_NAME" || {{ {PUT.format(store)}; }}'
    assert f"{first} stays here" in source(*options, skips)
    source(*options, PUT.format(store))
    assert backups(folder / first) == ["manifest.json", "record.json"]
    source("backup", "--verify", str(folder), "--fetch-with", GET.format(store))


@pytest.mark.slow
@pytest.mark.parametrize("name", ["before-the-upgrade", "2020-01-01T000000Z"])
def test_a_stored_backup_can_be_renamed(source: Any, tmp_path: Path, name: str) -> None:
    folder, store = tmp_path / "backups", tmp_path / "store"
    fetch = f"--fetch-with={GET.format(store)}"
    options = ("--keep-last=1", f"--store-with={PUT.format(store)}", f"--remove-with={REMOVE.format(store)}")
    (folder / take(source, folder, *options, fetch)).rename(folder / name)
    assert {take(source, folder, *options, fetch), name} == set(backups(folder))
    source("backup", "--verify", str(folder), "--test-restore", fetch)
    assert f"{KEYS} keys can be" in source("restore", str(folder / name), "--replace", "--dry-run", fetch)


@pytest.mark.parametrize(
    ("note", "risk"),
    [
        ("Transactions may be in the backup in part", "hold part of a transaction across shards"),
        (UNELECTED, "lack confirmed writes"),
    ],
)
def test_the_error_of_an_inexact_backup_names_its_cause(note: str, risk: str) -> None:
    with pytest.raises(CtlError) as raised:
        require_exact(Manifest("", 0, 0, 0, "c", 1, (), notes=(note,), is_inexact=True), as_json=False)
    assert raised.value.text == f"the backup may {risk}"
