"""The modules that a plain node and ctl's verbs do without, and those that they must import at once.

An installation may replace the files of a running process, so it cannot import ours later.
"""

import re
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.costly

REPORT = "import atexit, sys; atexit.register(lambda: print('modules:', *sys.modules))\n"
NODE = """
import os
from node.app import banner
from node.__main__ import start
banner.say_ready = lambda *_: (print("modules:", *sys.modules, flush=True), os._exit(0))
sys.exit(start({!r}))
"""
CTL = "from ctl.cli import cli; cli({!r}, standalone_mode=False)"

NODE_WITHOUT = """
    asyncio click ctl difflib email h11 http multiprocessing prometheus_client psutil rich
    unittest gossip.sentinel gossip.testing node.persistence.aof.check node.persistence.check_rdb
    node.sentinel node.net.worker_loops Stemmer
"""
CLUSTER_ONLY = """
    gossip.core gossip.member gossip.messages node.cluster.service node.slot_migration.target
    node.fanout.parts node.proxy.forwarding node.proxy.shared_state
"""
HELP_WITHOUT = "asyncio crcmod gossip hiredis node prompt_toolkit rich trio"
STATUS_WITHOUT = "asyncio dateutil msgpack node.app node.dispatch node.net node.formats"
TESTING_WITHOUT = "asyncio click ctl gossip node pytest trio shoal.testing.supervisor"
# The arguments or the configuration decide on these during the start.
ONLY_AT_START = """
    node.app.forkserver node.app.run_sentinel node.base.processors node.net.worker_loops node.sentinel.service
    node.observe.http_ports node.persistence.check_rdb
"""
OF_CLUSTERS = (
    "gossip.",
    "node.cluster.",
    "node.fanout.",
    "node.proxy.",
    "node.shared_settings.",
    "node.slot_migration.",
)


def not_yet_imported(found: set[str]) -> set[str]:
    """Our modules that are not among those `found`, although a function of one of them imports them."""
    files = [Path(__file__).parents[2] / f"{name.replace('.', '/')}.py" for name in found]
    text = "".join(file.read_text() for file in files if file.exists())
    text = re.sub(r"\nif TYPE_CHECKING:(\n+ .*)+", "", text)
    return set(re.findall(r"\n +(?:from|import) ((?:node|gossip|ctl)\.[\w.]+)", text)) - found


def imported(code: str) -> set[str]:
    """The names of all modules that are there after `code` was run in a new interpreter."""
    ran = subprocess.run([sys.executable, "-c", REPORT + code], capture_output=True, text=True, check=True)
    return set(ran.stdout.rpartition("modules:")[2].split())


@pytest.mark.parametrize(
    ("code", "needed", "unneeded"),
    [
        pytest.param(CTL.format(["--help"]), "click ctl.cli", HELP_WITHOUT, id="ctl-help"),
        pytest.param(
            CTL.format(["cluster", "status", "--help"]),
            "ctl.health.commands.status",
            STATUS_WITHOUT,
            id="ctl-status",
        ),
        pytest.param("import shoal.testing", "shoal.testing.link", TESTING_WITHOUT, id="testing"),
        pytest.param("import shoal.pytest_plugin", "pytest", "ctl node shoal.testing trio", id="plugin"),
    ],
)
def test_a_start_imports_only_what_it_uses(code: str, needed: str, unneeded: str) -> None:
    found = imported(code)
    assert set(needed.split()) <= found
    assert not set(unneeded.split()) & found


@pytest.mark.parametrize("in_cluster", ["no", "yes"])
def test_an_empty_node_imports_only_what_it_uses(in_cluster: str, free_port, tmp_path) -> None:
    options = f"--bind 127.0.0.1 --port {free_port()} --cluster-enabled {in_cluster} --worker-threads 1"
    found = imported(NODE.format([*options.split(), "--dir", str(tmp_path)]))
    assert "node.engine.strings.commands" in found
    assert not set(NODE_WITHOUT.split()) & found
    assert {name in found for name in CLUSTER_ONLY.split()} == {in_cluster == "yes"}
    late = not_yet_imported(found) - set(ONLY_AT_START.split())
    assert not {name for name in late if in_cluster == "yes" or not name.startswith(OF_CLUSTERS)}


@pytest.mark.slow
@pytest.mark.parametrize(
    "verb", ["archive", "autopilot", "backup", "dashboard", "import", "reshard", "upgrade", "watch"]
)
def test_a_verb_that_runs_for_long_imports_nothing_later(verb: str) -> None:
    assert not not_yet_imported(imported(CTL.format(["cluster", verb, "--help"])))
