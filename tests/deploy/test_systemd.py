"""The systemd units of a node and of the autopilot: what they start, and how they are confined."""

import re
import subprocess
from pathlib import Path

import pytest
from click.testing import CliRunner

from ctl.cli import cli
from node.config import table as directives
from node.config.config import Config
from node.config.file import load, parse_arguments
from programs import program

EXPOSURE_MAX = 20  # tenths; systemd calls anything below 5.0 well protected


@pytest.fixture
def unit(root: Path) -> str:
    """The template as it is for port 7000."""
    return (root / "deploy/systemd/shoal-node@.service").read_text().replace("%i", "7000")


def values(unit: str, key: str) -> list[str]:
    return [line.partition("=")[2] for line in unit.splitlines() if line.startswith(f"{key}=")]


def started(root: Path, kind: str, text: str, home: Path) -> tuple[str, Config]:
    """The program that the unit for port 7000 runs with this configuration file, and what it then reads."""
    unit = (root / f"deploy/systemd/shoal-{kind}@.service").read_text().replace("%i", "7000")
    [line], [state] = values(unit.replace("\\\n", " "), "ExecStart"), values(unit, "StateDirectory")
    (home / f"{kind}.conf").write_text(text)
    (directory := home / "var/lib" / state).mkdir(parents=True)
    line = line.replace("/var/", f"{home}/var/").replace("${CREDENTIALS_DIRECTORY}", str(home))
    line = line.replace("exec /opt/shoal/", "echo /opt/shoal/")  # the shell's own echo
    program, *arguments = subprocess.check_output(["sh", "-c", line], cwd=directory, text=True).split()
    return program, load(parse_arguments(arguments)).config


@pytest.mark.parametrize("kind", ["node", "server", "sentinel"])
@pytest.mark.parametrize("line", ["port 0", "port 0  # only TLS", 'port "0"'])
def test_the_manuals_tls_settings_leave_no_plain_port(
    root: Path, tmp_path: Path, kind: str, line: str
) -> None:
    [text] = re.findall(r"^port 0\n[^`]*", (root / "docs/by-hand.md").read_text(), re.MULTILINE)
    _, config = started(root, kind, text.replace("port 0", line), tmp_path)
    assert (config[directives.PORT], config[directives.TLS_PORT]) == (0, 6379)


def test_the_node_understands_what_it_is_started_with(root: Path, unit: str, tmp_path: Path) -> None:
    """Arguments come after the file, and count more."""
    program, config = started(root, "node", "port 1\n# port 0\ncluster-enabled yes\ndir /\n", tmp_path)
    assert program == "/opt/shoal/bin/shoal-node"
    assert (config[directives.PORT], config[directives.CLUSTER_ENABLED]) == (7000, True)
    assert config[directives.DIR] == str(tmp_path / "var/lib/shoal/7000")
    assert (config[directives.SUPERVISED], values(unit, "Type")) == ("systemd", ["notify"])


def test_a_node_that_failed_restarts_after_a_second(unit: str) -> None:
    assert (values(unit, "Restart"), values(unit, "RestartSec")) == (["always"], ["1"])


def test_state_survives_and_the_configuration_is_private(unit: str) -> None:
    assert values(unit, "StateDirectory") == ["shoal/7000"]
    assert values(unit, "LoadCredential") == ["node.conf:/etc/shoal/7000.conf"]
    assert values(unit, "DynamicUser") == ["yes"]


@pytest.mark.parametrize("kind", ["node", "server", "sentinel"])
def test_the_manuals_logfile_is_in_a_writable_directory(root: Path, kind: str) -> None:
    [directory] = re.findall(r"`logfile /var/log/(\S+)/\S+`", (root / "docs/operations.md").read_text())
    assert values((root / f"deploy/systemd/shoal-{kind}@.service").read_text(), "LogsDirectory") == [
        directory
    ]


def test_ctl_accepts_the_autopilots_arguments(root: Path, tmp_path: Path) -> None:
    unit = (root / "deploy/systemd/shoal-autopilot.service").read_text()
    [line], [state] = values(unit, "ExecStart"), values(unit, "StateDirectory")
    assert values(unit, "Environment") == [f"XDG_STATE_HOME=/var/lib/{state}"]
    (tmp_path / "autopilot.toml").write_text("shards = 0\n")
    result = CliRunner().invoke(cli, line.replace("/etc/shoal", str(tmp_path)).split()[1:])
    assert result.exit_code != 0
    assert "shards" in result.stderr


@pytest.fixture(params=["shoal-node@.service", "shoal-autopilot.service"])
def installed(request: pytest.FixtureRequest, root: Path, tmp_path: Path) -> Path:
    """The unit with a program that is there; systemd-analyze looks for it."""
    program("systemd-analyze")
    name: str = request.param
    path = tmp_path / name.replace("@", "@7000")
    path.write_text(re.sub(r"/opt/shoal/bin/\S+", "/bin/true", (root / "deploy/systemd" / name).read_text()))
    return path


def test_systemd_finds_no_fault(installed: Path) -> None:
    result = subprocess.run(
        ["systemd-analyze", "verify", "--man=no", str(installed)], capture_output=True, text=True, check=False
    )
    assert (result.returncode, result.stderr) == (0, "")


def test_systemd_calls_it_well_protected(installed: Path) -> None:
    result = subprocess.run(
        ["systemd-analyze", "security", "--offline=yes", f"--threshold={EXPOSURE_MAX}", str(installed)],
        capture_output=True,
        text=True,
        check=False,
    )
    assert result.returncode == 0, result.stdout


@pytest.mark.parametrize("kind", ["node", "server", "sentinel"])
def test_the_umask_hides_files_but_lets_directories_be_entered(root: Path, kind: str) -> None:
    """systemd 247 applies it to the state directory's parent, which belongs to root."""
    assert values((root / f"deploy/systemd/shoal-{kind}@.service").read_text(), "UMask") == ["0066"]
