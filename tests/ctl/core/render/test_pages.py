"""Reports as pages of HTML: complete, without references, and with names as text."""

import re
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

from ctl.backup.plan.backup import Manifest, ShardFile
from ctl.backup.render.page import backup_page
from ctl.changes.plan.change import Change, Move, Roster
from ctl.changes.render.change_page import change_page
from ctl.core.render import html
from ctl.slots.plan.progress import MoveProgress

MARKUP = "<img src=x onerror=alert(1)>"


def well_formed(page: str) -> str:
    """The text of a page that stands for itself."""
    assert not re.search(r"""(src|href)=|url\(|@import|<script""", page.replace("&lt;img src=x", ""))
    body = page[page.index("<body>") : page.index("</html>")]
    return " ".join(ElementTree.fromstring(body).itertext())


def test_names_are_escaped() -> None:
    parts = [
        html.heading(MARKUP, MARKUP), html.paragraph(MARKUP), html.table((MARKUP,), [(MARKUP,)]),
        html.figures([(MARKUP, MARKUP)]), html.phases([(MARKUP, 0, 1, MARKUP)]), html.figure(MARKUP),
        html.scale(MARKUP),
    ]  # fmt: skip
    assert well_formed(html.page(MARKUP, parts)).count(MARKUP) == 11


def test_a_reshard_shows_the_slots_before_and_after(clusters: Any) -> None:
    specs = clusters.three_shards()
    before = clusters.build(*specs)
    move = Move(clusters.node_id("a"), clusters.node_id("b"), clusters.slots("0-99"), 5, 500)
    change = Change("reshard", "move 100 slots", Roster.of(before), (move,), ("Writes pause.",))
    specs[0].slots, specs[1].slots = "100-5460", "0-99 5461-10922"
    reports = [
        MoveProgress(50, 100, 2, 5, 200, 500, 1.0, 3.0),
        MoveProgress(100, 100, 5, 5, 500, 500, 2.0, 4.0),
    ]
    text = well_formed(change_page(change, "done", clusters.build(*specs), 2100, reports))
    for expected in (
        "5,461 slots",
        "5,361 slots",
        "5,562 slots",
        "longest pause of writes",
        "up to 50",
        "Writes pause.",
    ):
        assert expected in text


def test_a_change_without_moves_has_no_map(clusters: Any) -> None:
    snapshot = clusters.build(*clusters.three_shards())
    change = Change("set-config", "set a b", Roster.of(snapshot), ())
    assert "before" not in well_formed(change_page(change, "done", snapshot, 10, []))


def test_a_backup_shows_its_shards() -> None:
    shard = ShardFile(
        "shard-00.rdb", "a" * 40, "0-16383", "b" * 40, "10.0.0.1:7000", "replica", "shoal 0.1.0", "c" * 40, 7,
        11, 2_000_000, "d" * 64, 1234, 0, 0, {"0": 1234}, 0, 100, {},
    )  # fmt: skip
    manifest = Manifest("2026-01-01T00:00:00Z", 0, 3, 1000, "e", 1, (shard,), (MARKUP,))
    text = well_formed(backup_page(manifest, Path("/backups/monday")))
    for expected in ("Backup monday", "16,384 slots", "1.9M, 1,234 keys", "d" * 64, MARKUP):
        assert expected in text
