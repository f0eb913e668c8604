"""The pages in docs/reference are current and complete."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from node.commands import load_all, load_for_sentinels
from node.config.lines import FILE_ONLY
from node.config.table import TABLE
from node.registry.spec import DECLARED, FOR_SENTINELS
from shoal.testing import Cluster, Sentinels
from tools.docs import commands
from tools.docs.__main__ import FOLDER, PAGES, render
from tools.docs.markup import descriptions

ROOT = Path(__file__).parents[2]
load_all()
load_for_sentinels()
SPECS = {spec.name.decode(): spec for spec in (*FOR_SENTINELS, *DECLARED) if spec.handler}


@pytest.mark.parametrize("page", PAGES)
def test_the_page_is_current(page: str) -> None:
    is_current = (FOLDER / page).read_text(encoding="utf-8") == render(page)
    assert is_current, f"docs/reference/{page} is out of date. Run: .venv/bin/python -m tools.docs"


@pytest.mark.parametrize(
    "expected",
    [
        "MSET key value [key value ...]",
        "EXPIRE key seconds [NX | XX | GT | LT]",
        "LINSERT key <BEFORE | AFTER> pivot element",
        "LMPOP numkeys key [key ...] <LEFT | RIGHT> [COUNT count]",
    ],
)
def test_syntax_has_the_usual_notation(expected: str) -> None:
    assert commands.syntax(SPECS[expected.split()[0]]) == expected


def test_every_command_shows_its_required_arguments() -> None:
    short = {name for name, spec in SPECS.items() if len(commands.syntax(spec).split()) < abs(spec.arity)}
    assert short == set()


def test_described_commands_exist() -> None:
    assert {*commands.PROXY_TEXTS, *descriptions("commands")["syntax"]} - SPECS.keys() == set()


def test_every_directive_is_listed_once() -> None:
    listed = re.findall(r"(?m)^\| `([^` ]+)", render("directives.md"))
    names = [each.name for each in TABLE if not each.hidden]
    assert sorted(listed) == sorted([*names, *map(bytes.decode, FILE_ONLY)])


def test_every_finding_is_described() -> None:
    """Codes that are computed are not checked."""
    described = {code for table in descriptions("findings").values() for key in table for code in key.split()}
    sources = (path.read_bytes() for path in (ROOT / "ctl").rglob("*.py"))
    codes = {
        call.args[1].value
        for source in sources
        if b"Finding(" in source
        for call in ast.walk(ast.parse(source))
        if isinstance(call, ast.Call) and getattr(call.func, "id", "") == "Finding"
        if len(call.args) > 1 and isinstance(call.args[1], ast.Constant)
    }
    assert "uncovered-slots" in codes
    assert codes - described == set(), "Describe them in tools/docs/findings.toml"


def undescribed(info: bytes) -> Iterator[str]:
    described = descriptions("info")
    for section in f"\n{info.decode()}".split("\n# ")[1:]:
        title, *lines = section.strip().splitlines()
        name = title.lower().replace("cluster ", "cluster_").replace(" ", "")
        pattern = "|".join(" ".join(described[name]).split()).replace("<n>", r"\d+")
        pattern = re.sub(r"<\w+>", ".+", pattern)
        yield from (line for line in lines if not re.fullmatch(pattern, line.partition(":")[0]))


def test_every_field_of_info_is_described(shoal_sentinel: Sentinels) -> None:
    config = {"appendonly": "yes", "worker-threads": 2}
    with Cluster(shards=1, replicas=1, proxy=True, config=config) as cluster:
        primary = cluster.primaries[0]
        primary.call("HSET", "key", "field", "value")
        primary.call("FT.CREATE", "index", "SCHEMA", "field", "TEXT")
        primary.call("CONFIG", "SET", "min-replicas-to-write", 1, "min-replicas-to-acknowledge", 1)
        for server in (*cluster.nodes, shoal_sentinel.primary, shoal_sentinel.sentinels[0]):
            info = server.call("INFO", "everything", "keysizes", "search")
            assert list(undescribed(info)) == [], "Describe them in tools/docs/info.toml"
