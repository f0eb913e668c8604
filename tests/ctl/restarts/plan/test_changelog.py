import re
from pathlib import Path

import pytest

from ctl.core.plan.engines import LAST_RELEASE
from ctl.restarts.plan.changelog import FEATURES, SEARCH, between, notices, parse
from node.base.version import SHOAL_VERSION
from node.config.table import BY_NAME

TEXT = """# Changelog

## 0.10.0

Files open unchanged.

- Read [this](docs/a.md).
  Undo it before a downgrade.

## 0.9.0

Search: <!-- if: search -->

- Sorts fail.
- A limit is higher. <!-- if: minor -->

Other changes:

- Rewrite the AOF. <!-- if: appendonly modules -->
"""
NEWEST = "Changelog 0.10.0: Read this. Undo it before a downgrade."
OTHERS = "CHANGELOG.md also lists 2 changes, minor or of unused features."


@pytest.mark.parametrize(
    ("servers", "target", "holding", "expected"),
    [
        (["shoal 0.9.0"], "shoal 0.10.0", {SEARCH}, [NEWEST]),
        (
            ["shoal 0.8.0", "shoal 0.9.0"],
            "shoal 0.9.0",
            {SEARCH},
            ["Changelog 0.9.0: Search: Sorts fail.", OTHERS],
        ),
        (
            ["shoal 0.7.1"],
            "shoal 0.10.0",
            {"appendonly"},
            [NEWEST, "Changelog 0.9.0: Rewrite the AOF.", OTHERS],
        ),
        (["shoal 0.10.0"], "shoal 0.8.0", {SEARCH}, [NEWEST]),
        (["shoal 0.10.0", "redis 7.0.15"], "shoal 0.10.0", {SEARCH}, []),
        (["shoal 0.10.0"], "valkey 9.1.0", {SEARCH}, []),
    ],
)
def test_entries_are_picked_by_version_and_condition(servers, target, holding, expected):
    assert list(notices(between(parse(TEXT), servers, target), holding)) == expected


def test_the_changelog_is_well_formed():
    text = (Path(__file__).parents[4] / "CHANGELOG.md").read_text()
    entries = list(parse(text))
    assert text.split("\n## ")[1].startswith(f"{SHOAL_VERSION}\n")
    releases = [*dict.fromkeys(re.findall(r"\n## (\d+\.\d+)", text))]
    assert releases[1] == LAST_RELEASE
    assert len(entries) == len(re.findall(r"\n- ", text))
    for entry in entries:
        assert entry.is_in(f"shoal {SHOAL_VERSION}")
        assert "<!--" not in entry.text
        assert all(name.encode() in BY_NAME for name in entry.conditions - {*FEATURES}), entry


def test_an_ordinary_upgrade_fits_on_a_screen():
    text = (Path(__file__).parents[4] / "CHANGELOG.md").read_text()
    entries = between(parse(text), [f"shoal {LAST_RELEASE}.0"], f"shoal {SHOAL_VERSION}")
    assert len(" ".join(notices(entries, {"cluster-proxy-port", "maxmemory", "save"})).split()) < 250
