"""The container image, built on a base of the machine's own packages, and the chart's pods in it.

The containers of nodes and jobs run from the image, each as process 1 with its user, secrets and read-only
root. The test follows the manual's steps for installation, repair, recovery, restore and the log key, and
interrupts each job. A folder stands in for the object store.
"""

from __future__ import annotations

import os
import re
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.deploy.pods import operator_shell
from tests.deploy.test_chart import helm, programs  # noqa: F401
from tests.house.hosts import sections
from tests.house.tree import ROOT
from tests.ports import free_port
from tests.waiting import eventually

TOOLS = all(shutil.which(each, path="/usr/sbin:/usr/bin:/sbin:/bin") for each in ("buildah", "debootstrap"))
AUTHORITIES = Path("/etc/ssl/certs/ca-certificates.crt")

pytestmark = [
    pytest.mark.extended,
    pytest.mark.skipif(not TOOLS or os.geteuid() != 0, reason="needs root, buildah and debootstrap"),
    pytest.mark.timeout(1200),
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


JOBS = """
rotations: {audit: {args: [audit, --by, day], tokenSecret: job}}
sources:
  books:
    args: [postgres]
    tokenSecret: job
    compare: {args: [books, "postgresql://stele@bank-n0.default.svc:7400/books"], tokenSecret: job}
"""


@pytest.fixture
def image(container):
    buildah, name = container
    return Path(buildah("mount", name))


@pytest.fixture
def shell(image, helm, tmp_path):  # noqa: F811
    if not shutil.which("bwrap") or subprocess.call(["unshare", "-fpmn", "true"]):
        pytest.skip("needs bubblewrap and namespaces")
    # Of the sinks' image, the jobs need only this package. A second image would take a minute.
    (driver,) = re.findall(r"psycopg2-binary==\S+", (ROOT / "deploy/container/sinks.lock").read_text())
    options = ["--python-version=3.11", "--only-binary=:all:", f"--target={tmp_path}/shared/extras"]
    subprocess.run([sys.executable, "-m", "pip", "install", "-q", *options, driver], check=True)
    with operator_shell(tmp_path, image, helm) as opened:
        yield opened


def install(shell):
    guide = (ROOT / "docs/operate/kubernetes.md").read_text().partition("\n## ")[0]
    (values,) = re.findall("```yaml\n(.*?)```", guide, re.DOTALL)
    (shell.folder / "bank.yaml").write_text(values + JOBS)
    shell.follow(guide)
    shell.run("""
        stele ledger create books
        stele table create books notes
        stele document put books notes first '{"text": "survives"}'
        stele policy make books -o books.policy
    """)


def damage_a_node(shell):
    shell.run(f"pod signal {signal.SIGKILL} bank-n1-0; pod exit-code bank-n1-0")
    shell.run("truncate -s 10 volumes/bank-n1-0/store/MANIFEST-*; kubectl delete pod bank-n1-0")
    assert shell.run("pod exit-code bank-n1-0") == "70"


def interrupt_jobs(shell):
    """The nodes are frozen meanwhile, so no job can finish before its signal."""
    shell.run("kubectl create secret generic job --from-file={token=cluster/admin.token,policy=books.policy}")
    shell.run(f"pod signal {signal.SIGSTOP} bank-n{{0,1,2}}-0")
    steled = "bank-n0-0 steled keys rotate-log --config /etc/stele/n0.toml --http-host bank-n0.default.svc"
    jobs = (
        ("backup", "bank-backup", signal.SIGTERM),
        ("rotation", "bank-rotate-audit", signal.SIGTERM),
        ("comparison", "bank-source-books-compare", signal.SIGTERM),
        ("steled", steled, signal.SIGTERM),
        ("hangup", steled, signal.SIGHUP),
    )
    for name, template, number in jobs:
        shell.run(f"pod start-and-connect {name} {template}; pod signal {number} {name}")
    shell.run(f"pod signal {signal.SIGCONT} bank-n{{0,1,2}}-0")
    for name, _, number in jobs:
        assert int(shell.run(f"pod exit-code {name}")) == 128 + number, name


def test_the_runbooks_work_on_the_pods_of_the_chart(shell):
    runbooks = sections("runbooks/kubernetes")
    read = "stele document get books notes first"
    install(shell)
    shell.follow(runbooks["Before you start"])

    damage_a_node(shell)
    shell.follow(runbooks["Repair a node"])
    assert "survives" in shell.run(f"{read} --endpoints https://bank-n1.default.svc:7400")

    show_key = "kubectl exec bank-n2-0 -- cat /etc/stele/log-key.pem"
    former_key = shell.run(show_key)
    shell.follow(runbooks["Replace the log key"])
    shell.run("ready n0; ready n1; ready n2")
    assert former_key not in shell.run(show_key)
    shell.run("stele document put books notes second '{}'")
    assert "survives" in shell.run(f"{read} --policy books.policy")

    shell.follow(sections("operate/kubernetes")["Nightly backups"])
    assert shell.run("pod exit-code first-backup") == "0"
    interrupt_jobs(shell)

    shell.follow(runbooks["Recover from the loss of a majority"])
    assert "survives" in shell.run(read)

    shell.follow(runbooks["Restore a backup"])
    shell.run("export STELE_ENDPOINTS=https://bank-n3.default.svc:7400 STELE_CA_FILE=restored/ca.pem")
    shell.run("stele document put books notes third '{}'; stele policy make books -o restored.policy")
    assert "survives" in shell.run(f"{read} --policy restored.policy")
