"""Machines with a real sshd. Each has its own network, processes, and changes to /etc, /opt and /var.

The caller must be root, in a network of its own. The file `systemd` stands for that program.
"""

import json
import os
import socket
import subprocess
import sys
import time
from pathlib import Path

from failures.network import Network, address
from programs import program
from waiting import wait_until

HERE = Path(__file__).parent
PYTHON = os.path.realpath(sys.executable)
BOOT = """
mount -t tmpfs -o mode=755 run /run; mkdir -p /run/bin /run/sshd
for each in etc opt var; do
  mkdir -p /run/disk/$each /run/work/$each
  mount -t overlay -o lowerdir=/$each,upperdir=/run/disk/$each,workdir=/run/work/$each disk /$each
done
ln -s "$1" /run/bin/"$(basename "$1")"
(echo "#!$1 -IS"; cat "$2") > /run/bin/systemctl; chmod +x /run/bin/systemctl
ln -s systemctl /run/bin/journalctl
"$3" -D -f "$4" -E /run/sshd.log &
wait
"""


class Machines:
    """They are numbered from 1, and ssh knows them as m1, m2 and so on."""

    def __init__(self, count: int, home: Path) -> None:
        self.home, self.network = home, Network(count)
        for key in ("host", "user"):
            subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", home / key], check=True)
        (home / "sshd.conf").write_text(
            f"HostKey {home}/host\nAuthorizedKeysFile {home}/user.pub\nStrictModes no\nUsePAM no\n"
            "KexAlgorithms curve25519-sha256\nSetEnv PATH=/run/bin:/usr/bin:/bin HOME=/run\n"
        )
        (home / "known").write_text(f"192.0.2.* {(home / 'host.pub').read_text()}")
        hosts = "".join(f"Host m{each}\n HostName {address(each)}\n" for each in self.network.machines)
        (home / "ssh.conf").write_text(f"IdentityFile {home}/user\nUserKnownHostsFile {home}/known\n{hosts}")
        (home / "bin").mkdir()
        (home / "bin/ssh").write_text(
            f'#!/bin/sh\necho "$@" >> {home}/ssh.log\nexec {program("ssh")} -F {home}/ssh.conf "$@"\n'
        )
        (home / "bin/ssh").chmod(0o755)
        self.environment = {
            name: value for name, value in os.environ.items() if not name.startswith("SHOAL_")
        }
        self.environment |= {"PATH": f"{home}/bin:{os.environ['PATH']}"}
        self.environment |= {"XDG_CONFIG_HOME": f"{home}/config", "XDG_STATE_HOME": f"{home}/state"}
        self._running: dict[int, subprocess.Popen[bytes]] = {}
        for each in self.network.machines:
            self.boot(each)

    def boot(self, machine: int) -> None:
        """With an empty disk."""
        own = ["unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "sh", "-ec", BOOT]
        arguments = ["boot", PYTHON, HERE / "systemd", program("sshd"), self.home / "sshd.conf"]
        self._running[machine] = subprocess.Popen([*self.network.at(machine), *own, *arguments])
        wait_until(lambda: socket.create_connection((address(machine), 22)).close() or True, not_yet=OSError)

    def power_off(self, machine: int) -> None:
        """Nothing tells the others, and its floating address is not given up."""
        self.network.unplug([machine])
        self._running[machine].kill()
        self._running.pop(machine).wait()

    def close(self) -> None:
        for machine in list(self._running):
            self.power_off(machine)
        self.network.close()

    def run(self, machine: int, script: str) -> str:
        command = [self.home / "bin/ssh", f"m{machine}", script]
        return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()

    def ctl(self, line: str, status: int = 0, **variables: str) -> str:
        """Returns both outputs."""
        began_s = time.monotonic()
        done = subprocess.run(
            [Path(sys.executable).with_name("ctl"), *line.split()],
            env=self.environment | variables,
            cwd=self.home,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
        )
        print(f"$ ctl {line}  # {time.monotonic() - began_s:.1f} s")
        print("" if "--json" in line else done.stdout, flush=True)
        assert done.returncode == status, done.stdout
        return done.stdout

    def document(self, line: str) -> dict:
        return json.loads(self.ctl(f"{line} --json --yes"))
