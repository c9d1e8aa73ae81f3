"""The container image, built on a base of the machine's own packages, and a node that runs in it."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.house.tree import ROOT
from tests.ports import free_port
from tests.waiting import eventually

TOOLS = all(shutil.which(each, path="/usr/sbin:/usr/bin:/sbin:/bin") for each in ("buildah", "debootstrap"))
AUTHORITIES = Path("/etc/ssl/certs/ca-certificates.crt")

pytestmark = [
    pytest.mark.skipif(not TOOLS or os.geteuid() != 0, reason="needs root, buildah and debootstrap"),
    pytest.mark.timeout(600),
]


class Buildah:
    """Images and containers in a folder of their own, without a daemon."""

    def __init__(self, folder: Path) -> None:
        self._options = ["--root", str(folder / "images"), "--runroot", str(folder / "run")]

    def command(self, *arguments: str | Path) -> list[str]:
        return ["buildah", "--storage-driver", "vfs", *self._options, *map(str, arguments)]

    def __call__(self, *arguments: str | Path) -> str:
        done = subprocess.run(
            self.command(*arguments),
            cwd=ROOT,
            env={
                **os.environ,
                "BUILDAH_ISOLATION": "chroot",
                "PATH": f"{os.environ['PATH']}:/usr/sbin:/sbin",
            },
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == 0, done.stdout[-2000:] + done.stderr[-4000:]
        return done.stdout.strip()


def mirror() -> str:
    """Where this machine gets Debian's packages."""
    policy = subprocess.run(["apt-cache", "policy", "base-files"], capture_output=True, text=True, check=True)
    found = re.search(r"^ +[0-9]+ (https?://\S+) \S+/main", policy.stdout, re.MULTILINE)
    assert found is not None, policy.stdout
    return found[1]


@pytest.fixture(scope="module")
def container(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Buildah, str]]:
    folder = tmp_path_factory.mktemp("container")
    buildah, base = Buildah(folder), folder / "base"
    subprocess.run(
        ["/usr/sbin/debootstrap", "--variant=minbase", "bookworm", base, mirror()],
        check=True,
        capture_output=True,
    )
    empty = buildah("from", "scratch")
    buildah("copy", "-q", empty, base, "/")
    buildah("commit", "-q", "--rm", empty, "localhost/base")
    shutil.rmtree(base)
    # The build sees the index of packages, and whom to trust with it, as this machine does.
    options = ["--network", "host", "-v", "/etc/apt:/etc/apt:ro"]
    if AUTHORITIES.exists():
        settings = folder / "pip.conf"
        settings.write_text("[global]\ncert = /run/authorities.crt\n")
        options += ["-v", f"{AUTHORITIES}:/run/authorities.crt:ro", "-v", f"{settings}:/etc/pip.conf:ro"]
    file = "deploy/container/Containerfile"
    buildah("bud", "-q", *options, "--build-arg", "BASE=localhost/base", "-f", file, "-t", "stele", ".")
    yield buildah, buildah("from", "stele")
    shutil.rmtree(folder)  # Gigabytes, which pytest would keep for a while.


def test_a_node_serves_in_the_container(container: tuple[Buildah, str]) -> None:
    buildah, name = container
    assert buildah("run", name, "id", "-u") == "10001"
    assert "backup" in buildah("run", name, "stele", "--help")
    port = free_port()
    demo = ["steled", "demo", "--nodes", "1", "--no-sample", "--data", "/tmp/demo", "--port", str(port)]  # noqa: S108
    command = buildah.command("run", "--network", "host", name, *demo)
    running = subprocess.Popen(command, env={**os.environ, "BUILDAH_ISOLATION": "chroot"})
    try:
        look = f"curl -sf http://127.0.0.1:{port}/readyz"
        eventually(lambda: subprocess.run(look.split(), check=False).returncode == 0, "the node serves")
    finally:
        running.terminate()
        running.wait(60)
