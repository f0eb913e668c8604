"""deploy/logrotate: logrotate renames the file of a node, and the next line begins a new one."""

import subprocess
from pathlib import Path

from node.observe.log import Log
from programs import program

RULES = Path(__file__).parents[2] / "deploy" / "logrotate" / "shoal"


def test_a_log_is_renamed_and_the_node_continues_in_a_new_one(tmp_path: Path) -> None:
    rules, logs = tmp_path / "rules", tmp_path / "logs"
    logs.mkdir(mode=0o755)
    rules.write_text(RULES.read_text().replace("/var/log/shoal", str(logs)))
    rules.chmod(0o644)
    log = Log(path=str(logs / "7000.log"))
    log.warning("before")
    command = [program("logrotate"), "--force", "--state", str(tmp_path / "state"), str(rules)]
    subprocess.run(command, check=True, capture_output=True, text=True)
    log.warning("after")
    assert (logs / "7000.log").read_text().endswith("# after\n")
    assert (logs / "7000.log.1").read_text().endswith("# before\n")
