"""The hosts that the documents for operators speak of, and their commands, run as they are written.

Each host is a network namespace with an address of docs/operate/install.md, and /etc and /var/lib of its own.
The operator's machine reaches it with ssh. `host_tools` has what stands there for ssh, systemd and chrony.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from chaos.lab import shim
from chaos.lab.clock import Clock
from tests.forks import SETUPS, STELE, Template, write_scripts
from tests.house.tree import ROOT

TOOLS = ROOT / "tests" / "house" / "host_tools"
ADDRESSES = {
    "n0": "10.0.1.11",
    "n1": "10.0.1.12",
    "n2": "10.0.1.13",
    "n3": "10.0.1.14",
    "n4": "10.0.1.15",
    "n5": "10.0.1.16",
    "n6": "10.0.1.17",
    "n7": "10.0.1.18",
    "n8": "10.0.1.19",
    "w1": "10.0.1.20",
}
COMMAND_TIMEOUT_S = 150.0
_BLOCK = re.compile(r"^```console\n(.*?)^```", re.DOTALL | re.MULTILINE)
_EXITS = re.compile(r"  # exits with (\d+)$")


def sections(page: str) -> dict[str, str]:
    """The text below each second-level heading of a page, such as `operate/install`."""
    text = (ROOT / "docs" / f"{page}.md").read_text(encoding="utf-8")
    parts = re.split(r"^## (.+)\n", text, flags=re.MULTILINE)
    return dict(zip(parts[1::2], parts[2::2], strict=True))


class NoHosts(Exception):
    """This machine makes no namespaces; the message says why."""


class Hosts:
    """The hosts, and a shell on the operator's machine."""

    def __init__(self, root: Path, first_process: int) -> None:
        self._root = root
        self._enter = ["nsenter", "-t", str(first_process), "-a"]
        self._exports: list[str] = []
        self.desk = root / "desk"
        """The operator's folder."""
        self.desk.mkdir()
        # The other hosts have other network namespaces, so the script starts Python there.
        self._template = Template(SETUPS[STELE], _environment(root), self._enter)
        (root / "bin").mkdir()
        write_scripts(root / "bin", stele=self._template.command(STELE))
        library = shim.build(root)
        self.clocks = {each: Clock(library, root / each / "clock") for each in ADDRESSES} if library else {}
        """Of the nodes; none without a compiler."""

    def close(self) -> None:
        self._template.close()

    def follow(self, text: str) -> None:
        """Give the commands that a document shows, in its order."""
        for block in _BLOCK.findall(text):
            for command in _commands(block):
                self.run(command)

    def run(self, command: str) -> str:
        """Give a command, and return what it prints. It must exit with 0, or as its comment says.

        What it exports stays.
        """
        if command.startswith("export "):
            self._exports.append(command)
        process = self.start(command)
        try:
            said, _ = process.communicate(timeout=COMMAND_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            process.kill()
            raise AssertionError(f"$ {command}\nstill runs after {COMMAND_TIMEOUT_S} s") from None
        exits = _EXITS.search(command)
        status = process.returncode
        assert status == (int(exits[1]) if exits else 0), f"$ {command}\nexit status {status}\n{said}"
        return said

    def start(self, command: str) -> subprocess.Popen[str]:
        """Give a command, and do not wait."""
        script = "\n".join([f"cd {self.desk}", *self._exports, command])
        return subprocess.Popen(
            [*self._enter, "bash", "-euc", script],
            env=_environment(self._root),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )

    def found(self) -> None:
        """Make the cluster of docs/operate/install.md."""
        for heading, text in sections("operate/install").items():
            if heading not in ("Install the packages", "Keep checkpoints elsewhere", "Check the cluster"):
                self.follow(text)

    def crash(self, node_id: str) -> None:
        """Take the power from a host; its disk keeps what it has."""
        supervisor = f"$(cat $HOST/steled@{node_id}.pid)"
        processes = f"{supervisor} $(cat /proc/{supervisor}/task/{supervisor}/children)"
        self.run(f"ssh {node_id} 'ip link set eth0 down; kill -KILL {processes}'")

    def boot(self, node_id: str) -> None:
        """Start a host again that crashed, and the node on it."""
        self.run(f"ssh {node_id} 'ip link set eth0 up; systemctl start steled@{node_id}'")

    def log(self, node_id: str) -> str:
        return (self._root / node_id / f"steled@{node_id}.log").read_text(errors="replace")


def _commands(block: str) -> list[str]:
    """What follows a prompt, with its further lines."""
    found: list[str] = []
    for line in block.splitlines():
        if line.startswith("$ "):
            found.append(line[2:])
        elif line.startswith("> "):
            found[-1] += f"\n{line[2:]}"
    return found


def _environment(root: Path) -> dict[str, str]:
    system = ["/usr/local/bin", "/usr/bin", "/bin", "/usr/sbin", "/sbin"]
    return {
        "PATH": os.pathsep.join([str(TOOLS), str(root / "bin"), str(Path(sys.executable).parent), *system]),
        "PYTHONPATH": f"{ROOT}:{ROOT / 'sdk'}",
        "HOME": str(root / "desk"),
        "HOSTS": str(root),
        **{name: os.environ[name] for name in ("SSL_CERT_FILE", "SSL_CERT_DIR")},
    }


@contextmanager
def running(root: Path) -> Iterator[Hosts]:
    """The hosts; they end with this process at the latest. Raises NoHosts."""
    # Real root keeps its rights; everybody else becomes root of a user namespace.
    options = "-nmp" if os.geteuid() == 0 else "-Urnmp"
    named = [f"{name}={address}" for name, address in ADDRESSES.items()]
    process = subprocess.Popen(
        [
            "unshare",
            options,
            "--fork",
            "--kill-child",
            "--mount-proc",
            str(TOOLS / "network"),
            str(root),
            *named,
        ],
        env=_environment(root),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )
    assert process.stdin is not None
    assert process.stdout is not None
    try:
        said = process.stdout.readline()
        if said != "ready\n":
            process.stdin.close()
            raise NoHosts(f"{said}{process.stdout.read()}")
        (first_process,) = Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split()
        with closing(Hosts(root, int(first_process))) as hosts:
            yield hosts
    finally:
        process.stdin.close()
        process.wait()
        process.stdout.close()
